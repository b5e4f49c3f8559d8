"""The selection of a release's tests, and the oracle of the rolling upgrade, find what they must."""

import re
import runpy

import pytest

from scripts.release import tag
from scripts.releases import COMMITS
from scripts.uv import ROOT

from . import behaviour, counting_oracle, pruning, rewording

LIBRARY = {
    "rapid/__init__.py": '__all__ = ["View"]',
    "rapid/view.py": "import time\ndef hidden(): pass",
    "rapid/blocking.py": "",
    "rapid/runtime/__init__.py": "",
    "rapid/runtime/feed.py": "",
    "tests/__init__.py": "",
    "tests/helpers.py": "from rapid.runtime.feed import Feed\ndef fed(): Feed()\ndef plain(): pass",
    "tests/conftest.py": "import pytest\nfrom .helpers import fed\n@pytest.fixture\ndef stage(): fed()",
}
TESTS = """
import rapid
from rapid import blocking, runtime
from rapid.view import View, hidden
from . import helpers as aids
from .helpers import fed, plain

def test_public(tmp_path): plain(), aids.plain(), blocking.Cluster, rapid.Cluster, View.__name__
def test_metric(): return "rapid.view.version"
def test_name(): hidden()
def test_path(): return "rapid.view.hidden"
def test_imported(): return "rapid.view.time.sleep"
def test_back_door(): rapid.Cluster().lease_client.member.calls
def test_module(): runtime.feed
def test_helper(): fed()
def test_module_of_helpers(): aids.fed()
def test_fixture(stage): pass
def test_attribute(): View()._values
def test_program(): return "cluster._run.close()"
def test_patch(monkeypatch): monkeypatch.setattr("rapid.runtime.feed.Feed", None)
"""


def test_only_the_tests_of_the_public_interface_remain(tmp_path):
    for name, text in (LIBRARY | {"tests/test_a.py": TESTS}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    removed = {test.partition("::test_")[2]: cause for test, cause in pruning.prune(tmp_path).items()}
    assert removed == {
        "name": "rapid.view.hidden",
        "path": "rapid.view.hidden",
        "imported": "rapid.view.time.sleep",
        "back_door": ".lease_client.member",
        "module": "rapid.runtime",
        "attribute": "._values",
        "program": "._run",
        "patch": "rapid.runtime.feed",
    } | dict.fromkeys(("helper", "module_of_helpers", "fixture"), "rapid.runtime.feed.Feed")
    rest = (tmp_path / "tests/test_a.py").read_text()
    assert re.findall(r"def (\w+)", rest) == ["test_public", "test_metric"]
    assert "from rapid import View\n" in rest


def test_rewording_replaces_only_whole_literals(tmp_path):
    (tmp_path / "tests").mkdir()
    file = tmp_path / "tests/test_a.py"
    file.write_text("x = 5\nfound = ['old', 'older', b'old', f'{x!r} is bad', f'old{x}']")
    rewording.reword(tmp_path, {"old": "new", "{x!r} is bad": "got {x!r}"})
    assert runpy.run_path(str(file))["found"] == ["new", "older", b"old", "got 5", "old5"]


def test_each_release_has_a_commit_a_section_of_the_changelog_and_fixtures():
    # a release cannot name its own commit: the next version records it
    assert list(COMMITS) == [version for version in list(tag.headings())[:0:-1] if version != tag.version()]
    assert set(COMMITS) == {folder.name for folder in (ROOT / "tests/release/recorded").iterdir()}


def test_only_the_table_of_releases_names_their_commits():
    files = [
        ROOT / "README.md",
        ROOT / "CHANGELOG.md",
        *ROOT.glob("docs/**/*.md"),
        *ROOT.glob("rapid/**/*.py"),
    ]
    found = [file.name for file in files for _ in re.findall("|".join(COMMITS.values()), file.read_text())]
    assert found == ["upgrading.md"] * len(COMMITS)


def test_each_exception_has_a_reason_and_a_known_release():
    for entry in behaviour.LISTS["left_out"]:
        assert entry["reason"]
        assert set(entry["releases"]) <= COMMITS.keys()


def log(*changes):
    """Return a faultless log of two members, with some entries replaced."""
    entries = [
        {"kind": "bound", "process": "a", "pid": 1},
        {"kind": "handled", "process": "a", "item": "s", "count": 1, "caller": "1"},
        {"kind": "answered", "process": "a", "item": "s", "count": 1},
        {"kind": "handled", "process": "b", "item": "s", "count": 2, "caller": "1"},
        {"kind": "tick", "process": "a", "tick": 10},
        {"kind": "tick", "process": "b", "tick": 12},
    ]
    for at, change in changes:
        entries[at] |= change
    return entries


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ((3, {"count": 1}), "s went from 1 at a to 1 at b"),
        ((2, {"count": 5}), "s answered 5 without counting it"),
        ((2, {"kind": "failed", "text": "timeout"}), "a call of a failed: timeout"),
        ((5, {"tick": 10}), "the tick 10 at b followed the tick 10 at a"),
        ((5, {"tick": 14}), "the tick 14 at b followed the tick 10 at a"),
    ],
)
def test_lost_state_a_failed_call_and_a_repeated_or_skipped_tick_are_found(change, problem):
    assert counting_oracle.find_problems(log()) == []
    assert counting_oracle.find_problems(log(change)) == [problem]


def test_an_upgrade_in_which_the_versions_never_met_is_found():
    untried = counting_oracle.find_untried(log(), {"a": "old", "b": "new"})
    assert "no state went from new to old" in untried
    assert not any("from old to new" in line or "tick" in line for line in untried)
