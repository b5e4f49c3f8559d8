"""Results name the code that was measured, also when no checkout is there."""

import json
from importlib.metadata import PathDistribution
from pathlib import Path

import pytest

from rapid import __version__
from rapid._tools.bench import origin
from tests.support.processes import run_command

pytestmark = pytest.mark.linux


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A package that is installed below the repository of another project."""
    author = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
    run_command("git", "init", "-q", tmp_path)
    run_command("git", "-C", tmp_path, *author, "commit", "-q", "--allow-empty", "-m", "x")
    site = tmp_path / "site-packages"
    (site / "rapid").mkdir(parents=True)
    (site / "rapid" / "cluster.py").write_text("one")
    monkeypatch.setattr(origin, "ROOT", site)
    monkeypatch.setattr(origin, "is_checkout", lambda: False)
    monkeypatch.setattr(origin, "distribution", lambda name: PathDistribution(site))
    return site


def test_two_wheels_of_one_version_are_told_apart(installed: Path) -> None:
    before = origin.origin("own").code
    (installed / "rapid" / "cluster.py").write_text("two")
    assert before.startswith(f"{__version__}+")
    assert origin.origin("own").code != before


def test_a_package_from_a_git_url_has_its_commit(installed: Path) -> None:
    recorded = {"url": "file:///rapid", "vcs_info": {"vcs": "git", "commit_id": "ab" * 20}}
    (installed / "direct_url.json").write_text(json.dumps(recorded))
    assert origin.origin("own").code == "ab" * 6
