"""The version is defined in one place, and everything that names it agrees."""

import re
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.version import Version

import rapid
from rapid.cli import main
from scripts.release import tag
from scripts.releases import COMMITS
from tests.release.records import find_records
from tests.support.processes import run_command

ROOT = Path(__file__).parents[3]


def test_the_build_reads_the_version_from_the_package() -> None:
    configuration = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    assert "version" not in configuration["project"]
    assert "version" in configuration["project"]["dynamic"]
    assert ROOT / configuration["tool"]["hatch"]["version"]["path"] == ROOT / "rapid" / "__init__.py"
    assert tag.version() == rapid.__version__


def test_the_installed_package_has_the_same_version() -> None:
    assert version("rapid-membership") == rapid.__version__, "install again: pip install --editable ."


def test_the_command_prints_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"rapid {rapid.__version__}\n"


def test_the_version_is_the_newest_release_or_a_development_version_after_it() -> None:
    first, newest, *_ = tag.headings()
    assert first == "Unreleased"
    mine = Version(rapid.__version__)
    assert mine > Version(newest) if mine.is_devrelease else mine == Version(newest)


def test_the_citation_has_the_newest_release() -> None:
    assert tag.cited() == list(tag.headings())[1]


def test_the_manifests_and_the_manual_tag_the_image_with_the_version() -> None:
    files = [*ROOT.glob("deploy/**/*.y*ml"), *ROOT.glob("deploy/**/*.md"), *ROOT.glob("docs/**/*.md")]
    text = "".join(file.read_text(encoding="utf-8") for file in files)
    assert set(re.findall(r"/rapid-agent:([\w.]+)", text)) == {rapid.__version__}


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A tree that is ready for the tag v1.2.0."""
    (tmp_path / "rapid").mkdir()
    (tmp_path / "rapid" / "__init__.py").write_text('__version__ = "1.2.0"\n')
    (tmp_path / "CHANGELOG.md").write_text("## [Unreleased]\n\n## [1.2.0] - 2031-01-02\n")
    (tmp_path / "CITATION.cff").write_text("cff-version: 1.2.0\nversion: 1.2.0\n")
    return tmp_path


def test_a_matching_tag_has_no_problems(tree: Path) -> None:
    assert tag.problems("v1.2.0", tree) == []


def test_the_release_script_needs_nothing_installed() -> None:
    done = run_command(sys.executable, "-S", "-m", "scripts.release.tag", "--help", cwd=ROOT)
    assert "--write" in done.stdout


def test_the_exit_status_shows_whether_a_tag_can_be_released(
    tree: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert tag.main("v1.2.0", tree) == 0
    assert capsys.readouterr() == ("", "")
    assert tag.main("v1.2.1", tree) == 1
    assert "the tag is 'v1.2.1'" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["v1.2.1", "1.2.0", "v1.2.0rc1"])
def test_another_tag_is_rejected(name: str, tree: Path) -> None:
    (problem,) = tag.problems(name, tree)
    assert repr(name) in problem


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("CHANGELOG.md", "## [Unreleased]\n"),
        ("CHANGELOG.md", "## [Unreleased]\n\n## [1.2.0]\n"),
        ("CITATION.cff", "cff-version: 1.2.0\nversion: 1.1.0\n"),
    ],
)
def test_a_file_that_does_not_name_the_version_is_rejected(file: str, text: str, tree: Path) -> None:
    (tree / file).write_text(text)
    (problem,) = tag.problems("v1.2.0", tree)
    assert problem.startswith(file)


def test_a_release_and_the_next_version_are_written_everywhere(tree: Path) -> None:
    (tree / "docs").mkdir()
    page, text = tree / "docs" / "a.md", "rapid-agent:{0} rapid_membership-{0}-py3, from 1.2.0"
    page.write_text(text.format("1.2.0"))
    for new in ("1.3.0.dev0", "1.3.0", "1.3.0"):
        tag.write(new, tree)
        assert (tag.version(tree), page.read_text()) == (new, text.format(new))
    assert tag.problems("v1.3.0", tree) == []
    tag.write("1.4.0.dev0", tree)
    assert (list(tag.headings(tree)), tag.cited(tree)) == (["Unreleased", "1.3.0", "1.2.0"], "1.3.0")


def test_each_release_has_a_commit_and_stored_files_and_the_last_two_have_their_changes() -> None:
    # a release cannot name its own commit: the next version records it
    sections = list(tag.headings())[:0:-1]
    earlier = [version for version in sections if version != tag.version()]
    assert len(sections) >= 2
    assert list(COMMITS)[-len(earlier) :] == earlier
    assert set(COMMITS) <= set(find_records("stored.json"))
