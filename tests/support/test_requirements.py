"""A test is skipped, with the reason, only where its system or its package's wheel is missing."""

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
requirements.name_system = lambda: "Windows"
pytest.main(["-rsf", "-c", "/dev/null", "--rootdir", sys.argv[1], sys.argv[1]], [requirements])
"""


def test_only_the_known_absences_skip(tmp_path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    output = run_python("-c", PROGRAM, tmp_path, cwd=ROOT).stdout
    assert "1 failed, 4 skipped" in output
    assert "no wheel for Windows" in output
    assert "needs Linux" in output
    assert "::test_other" in output
