"""Each test of a release runs or is listed with its reason, and a test that vanishes fails the check."""

import pytest

from . import behaviour, ledger, roll_call

RELEASE = {
    "pytest.ini": "[pytest]\naddopts = -m 'not verify'\nmarkers = verify",
    "rapid/__init__.py": "__all__ = []",
    "rapid/feed.py": "class Feed: pass",
    "tests/__init__.py": "",
    "tests/tools/test_tool.py": "def test_tool(): pass",
    "tests/test_optional.py": "import pytest\npytest.importorskip('no_such_extra')",
    "tests/test_a.py": """
import pytest
from rapid.feed import Feed

def test_public(): pass
@pytest.mark.parametrize("style", ["group", "task"])
def test_private(style): Feed()
class TestPrivate:
    def test_feed(self): Feed()
    def test_beside_it(self): pass
def test_wording(): assert False
def test_wording_of_more(): pass
@pytest.mark.verify
def test_long(): pass
def test_skipped(): pytest.skip("not here")
""",
}
EXCEPTED = {"tests/test_a.py::test_wording": "wording", "tests/tools": "a tool"}
LOSING = """
CASES = ["public"]
CASES.append(Feed)
@pytest.mark.parametrize("case", CASES)
def test_cases(case): pass
"""


@pytest.fixture
def judge(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # they take most of the time

    def judge(more=""):
        for tree in ("release", "main"):
            for name, text in RELEASE.items():
                (tmp_path / tree / name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / tree / name).write_text(text + more * (name == "tests/test_a.py"))
        return behaviour.judge(tmp_path / "release", tmp_path / "main", ["tests"], EXCEPTED)

    return judge


@pytest.mark.slow
def test_the_tests_that_run_and_those_that_are_listed_are_all(judge, tmp_path, capfd):
    assert judge()
    assert "of 11 tests, 1 run, 4 use private names, 3 are in behaviour.toml, 3 are" in capfd.readouterr().out
    lines = (tmp_path / "release" / "left-out.txt").read_text().splitlines()
    listed = dict(line.removeprefix("tests/test_a.py::").split(": ", 1) for line in lines)
    private = (
        "test_private[group]",
        "test_private[task]",
        "TestPrivate::test_feed",
        "TestPrivate::test_beside_it",
    )
    assert "no_such_extra" in listed.pop("tests/test_optional.py")
    assert "marker verify" in listed.pop("test_long")
    assert listed == dict.fromkeys(private, "uses rapid.feed.Feed") | {
        "test_wording": "wording",
        "test_wording_of_more": "wording",
        "tests/tools/test_tool.py::test_tool": "a tool",
        "test_skipped": "skips itself: not here",
    }


@pytest.mark.slow
def test_a_case_that_the_pruning_takes_unnoticed_fails_the_check(judge, capfd):
    assert not judge(LOSING)
    assert "lost: tests/test_a.py::test_cases[Feed] " in capfd.readouterr().out


@pytest.mark.parametrize("own", [None, roll_call.BROKEN])
def test_a_test_without_a_reason_and_a_file_that_cannot_be_counted_are_lost(own):
    assert ledger.account({"tests/a.py": own}, {}, {}, {"tests/a": "another folder"}).lost == ["tests/a.py"]
