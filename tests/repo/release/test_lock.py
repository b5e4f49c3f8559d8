"""The lock fixes a version of every dependency, names no index, and is noticed when it is stale."""

import shutil

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from scripts.release import lock
from tests.support.processes import ROOT

LINES = [line for line in (ROOT / lock.LOCK).read_text().splitlines() if not line.startswith("#")]


def test_the_lock_is_current_and_has_only_versions():
    lock.check()
    assert [line for line in LINES if not lock.PIN.fullmatch(line)] == []
    assert "://" not in (ROOT / lock.LOCK).read_text()


def test_each_dependency_of_each_group_and_extra_is_locked():
    project = lock.read_project(ROOT)
    lists = [*project["dependency-groups"].values(), *project["project"]["optional-dependencies"].values()]
    names = {
        canonicalize_name(Requirement(one).name) for each in lists for one in each if isinstance(one, str)
    }
    assert names - {Requirement(line).name for line in LINES} == {"rapid-membership"}


def test_only_a_changed_dependency_makes_the_lock_stale(tmp_path):
    shutil.copy(ROOT / lock.LOCK, tmp_path)
    text = (ROOT / "pyproject.toml").read_text()
    (tmp_path / "pyproject.toml").write_text(f"# a comment\n{text}\n[tool.other]\n")
    lock.check(tmp_path)
    (tmp_path / "pyproject.toml").write_text(text.replace("\nlint = [", '\nlint = ["another", '))
    with pytest.raises(SystemExit, match="make lock"):
        lock.check(tmp_path)
