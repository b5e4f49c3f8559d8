"""A test is skipped only where its system or a wheel is missing, and in CI only for a listed reason."""

import pytest

from .processes import ROOT, run_python

FILES = {
    "test_import.py": "import uvloop",
    "test_calls.py": """
import pytest

@pytest.fixture
def made():
    import uvloop

def test_fixture(made): pass
def test_call(): import uvloop
def test_other(): import forgotten

@pytest.mark.linux
def test_linux(): assert False
""",
}
PROGRAM = """
import sys, pytest
from tests.support import requirements

sys.modules["uvloop"] = None
requirements.name_system = lambda: sys.argv[2]
pytest.main(["-rsf", "-c", "/dev/null", *sys.argv[3:], "--rootdir", sys.argv[1], sys.argv[1]], [requirements])
"""


@pytest.mark.slow
def test_only_the_known_absences_skip(tmp_path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    output = run_python("-c", PROGRAM, tmp_path, "Windows", cwd=ROOT).stdout
    assert "1 failed, 4 skipped" in output
    assert "no wheel for Windows" in output
    assert "needs Linux" in output
    assert "::test_other" in output


@pytest.mark.parametrize(("ci", "summary"), [("", "4 skipped"), ("true", "1 failed, 1 skipped, 2 errors")])
def test_a_missing_dependency_fails_in_ci(tmp_path, monkeypatch, ci, summary):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("CI", ci)
    (tmp_path / "test_file.py").write_text("import pytest; pytest.importorskip('forgotten')")
    (tmp_path / "test_cases.py").write_text("""
import pytest
@pytest.mark.skipif(True, reason="needs nginx")
def test_marked(): pass
def test_called(): pytest.skip("needs nginx")
def test_listed(): pytest.skip("needs Windows")
""")
    options = tmp_path, "Linux", "--continue-on-collection-errors"
    assert f"= {summary} in" in run_python("-c", PROGRAM, *options, cwd=ROOT).stdout
