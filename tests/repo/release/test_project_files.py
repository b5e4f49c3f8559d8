"""The configuration of services around the repository is valid, and the commands in it exist."""

import re
import shutil
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.repo.docs.test_commands import check

ROOT = Path(__file__).parents[3]
GITHUB = ROOT / ".github"
CONFIGURATION = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
WORKFLOWS = sorted((GITHUB / "workflows").iterdir())
FILES = [
    *WORKFLOWS,
    *(GITHUB / "ISSUE_TEMPLATE").iterdir(),
    GITHUB / "dependabot.yml",
    ROOT / ".pre-commit-config.yaml",
    ROOT / ".readthedocs.yaml",
    ROOT / "CITATION.cff",
]

Table = dict[str, Any]
EXTRAS = CONFIGURATION["project"]["optional-dependencies"]


def read(file: Path) -> Table:
    # as text alone: YAML takes the key `on` for a truth value, and 3.10 for a number
    found = yaml.load(file.read_text(encoding="utf-8"), Loader=yaml.BaseLoader)
    assert isinstance(found, dict)
    return found


def jobs() -> Iterator[tuple[str, Table]]:
    for file in WORKFLOWS:
        for name, job in read(file)["jobs"].items():
            yield f"{file.name}:{name}", job


def steps() -> Iterator[tuple[str, Table]]:
    for where, job in jobs():
        for step in job.get("steps", []):
            yield where, step


def lines() -> Iterator[tuple[str, str]]:
    """Each command line, and where it stands."""
    for where, step in steps():
        for line in step.get("run", "").splitlines():
            yield where, line
    for job, commands in _of_pages().items():
        for line in commands:
            yield f".readthedocs.yaml:{job}", line
    for repository in read(ROOT / ".pre-commit-config.yaml")["repos"]:
        for hook in repository["hooks"]:
            if repository["repo"] == "local":
                yield f".pre-commit-config.yaml:{hook['id']}", hook["entry"]


def _of_pages() -> dict[str, list[str]]:
    build = read(ROOT / ".readthedocs.yaml")["build"]["jobs"]
    return {"install": build["install"], "build": build["build"]["html"]}


def wrong_pin(line: str) -> bool:
    """Whether a line uses what somebody else can change: a tag or a branch in place of a commit."""
    if (found := re.search(r"uses:\s*(\S+)(.*)", line)) is None or found[1].startswith("./"):
        return False
    return not (re.search(r"@[0-9a-f]{40}$", found[1]) and re.search(r"# v\d+\.\d+\.\d+$", found[2]))


@pytest.mark.parametrize("file", FILES, ids=lambda file: str(file.relative_to(ROOT)))
def test_a_configuration_file_parses(file: Path) -> None:
    assert read(file)


@pytest.mark.skipif(shutil.which("make") is None, reason="the files are about make, which is not here")
@pytest.mark.parametrize(("where", "line"), list(lines()), ids=[where for where, _ in lines()])
def test_a_command_in_a_workflow_exists(where: str, line: str) -> None:
    check(line)


def test_the_checks_are_those_of_ci_run_and_have_the_earlier_releases() -> None:
    checkout, _, run, upload = read(GITHUB / "workflows" / "checks.yml")["jobs"]["all"]["steps"]
    assert (checkout["with"]["fetch-depth"], run["run"], upload["with"]["path"]) == (
        "0",
        'sudo PYTHON="$pythonLocation/bin/python" .ci/run',
        "dist/",
    )


def test_a_scheduled_workflow_runs_the_nightly_checks() -> None:
    nightly = read(GITHUB / "workflows" / "nightly.yml")
    checkout, _, run = nightly["jobs"]["all"]["steps"]
    assert nightly["on"]["schedule"]
    assert (checkout["with"]["fetch-depth"], run["run"]) == (
        "0",
        'sudo PYTHON="$pythonLocation/bin/python" .ci/nightly',
    )


def test_a_scheduled_workflow_tries_the_newest_dependencies() -> None:
    assert read(GITHUB / "workflows" / "newest.yml")["on"]["schedule"]
    first, *_, last = (line for where, line in lines() if where == "newest.yml:tests")
    assert first.startswith("make lock OPTIONS=--upgrade")
    assert "test" in last.split()


@pytest.mark.parametrize("file", WORKFLOWS, ids=lambda file: file.name)
def test_actions_are_pinned_to_a_commit_with_its_version(file: Path) -> None:
    found = file.read_text(encoding="utf-8").splitlines()
    assert any("uses:" in line for line in found)
    assert [line for line in found if wrong_pin(line)] == []


@pytest.mark.parametrize(
    "line",
    ["- uses: a/b@v4", "- uses: a/b@main # v4.0.0", "- uses: a/b", f"- uses: a/b@{'0' * 40}"],
)
def test_the_check_finds_a_wrong_pin(line: str) -> None:
    assert wrong_pin(line)


def test_only_the_publishing_job_has_write_permissions() -> None:
    assert [read(file)["permissions"] for file in WORKFLOWS] == [{"contents": "read"}] * len(WORKFLOWS)
    more = {where: job["permissions"] for where, job in jobs() if "permissions" in job}
    assert more == {"release.yml:publish": {"id-token": "write"}}
    assert [file.name for file in WORKFLOWS if "secrets." in file.read_text(encoding="utf-8")] == []
    kept = [where for where, step in steps() if "checkout" in step.get("uses", "")]
    dropped = [where for where, step in steps() if step.get("with", {}).get("persist-credentials") == "false"]
    assert kept == dropped


def test_no_command_contains_an_expression_from_outside() -> None:
    assert [(where, line) for where, line in lines() if "${{" in line] == []


def test_every_job_has_a_timeout() -> None:
    assert [where for where, job in jobs() if "steps" in job and "timeout-minutes" not in job] == []


def test_a_release_is_checked_and_publishes_what_was_built() -> None:
    release = read(GITHUB / "workflows" / "release.yml")
    assert release["on"] == {"push": {"tags": ["v*"]}}
    publish = release["jobs"]["publish"]
    assert publish["needs"] == ["checks", "nightly"]
    assert publish["environment"]["name"] == "pypi"
    for checks in map(release["jobs"].get, publish["needs"]):
        assert checks["needs"] == "version"
        assert "workflow_call" in read(ROOT / checks["uses"])["on"]
    (taken,) = (step["with"] for step in publish["steps"] if "download-artifact" in step["uses"])
    (left,) = (step["with"] for _, step in steps() if "upload-artifact" in step.get("uses", ""))
    assert (taken["name"], taken["path"]) == (left["name"], left["path"])


def test_all_files_name_the_same_python() -> None:
    version = (ROOT / ".python-version").read_text().strip()
    assert CONFIGURATION["project"]["requires-python"] == f">={version}"
    assert f"Programming Language :: Python :: {version}" in CONFIGURATION["project"]["classifiers"]
    assert read(ROOT / ".readthedocs.yaml")["build"]["tools"]["python"] == version
    assert set(re.findall(r"FROM python:([\d.]+)", (ROOT / "deploy/Containerfile").read_text())) == {version}
    running = {where for where, step in steps() if "run" in step}
    assert running == {where for where, step in steps() if "python-version-file" in step.get("with", {})}


def test_dependency_updates_are_configured_for_existing_folders() -> None:
    updates = read(GITHUB / "dependabot.yml")["updates"]
    assert [update for update in updates if not (ROOT / update["directory"].lstrip("/")).is_dir()] == []


def test_groups_are_for_the_project_and_extras_for_users() -> None:
    groups, extras = CONFIGURATION["dependency-groups"], EXTRAS
    assert not set(groups) & set(extras)
    (every,) = extras["all"]
    named = re.fullmatch(r"rapid-membership\[(.+)\]", every)
    assert named is not None
    assert named[1].split(",") == sorted(set(extras) - {"all"})
    # an index may have something else under that name, or nothing
    wanted = [entry for group in groups.values() for entry in group if isinstance(entry, str)]
    assert [entry for entry in wanted if entry.startswith("rapid-membership")] == []


def test_the_page_on_installing_names_every_extra() -> None:
    page = (ROOT / "docs" / "tutorial.md").read_text(encoding="utf-8")
    rows = " ".join(re.findall(r"^\| (`.+?) \|", page, re.MULTILINE))
    assert sorted(re.findall(r"`(\w+)`", rows)) == sorted(EXTRAS)
