"""``make long-checks`` runs each check, fails if one fails, resumes, and forgets no attempt."""

import os
import re
import shutil
import sys

import pytest

from scripts.release import long_checks
from scripts.release.checks import CHECKS, Check
from tests.repo.docs.test_commands import check
from tests.support.processes import ROOT, run_command

TEST = """
import pytest
from rapid.consensus.quorum import classic_quorum

@pytest.mark.verify
def test_two_quorums_share_a_voter():
    assert all(2 * classic_quorum(voters) > voters for voters in range(1, 10))
"""


@pytest.fixture
def checkout(tmp_path):
    """The Makefile, the scripts and the library, with one test for the check ``cases``."""
    for folder in ("rapid", "scripts"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    for folder in (".venv/bin", "docs", "tests/consensus"):
        (tmp_path / folder).mkdir(parents=True)
    for file in ("Makefile", "docs/upgrading.md"):
        shutil.copy(ROOT / file, tmp_path / file)
    (tmp_path / "tests/consensus/test_quorum.py").write_text(TEST)
    (python := tmp_path / ".venv/bin/python").write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)
    # in this order, make finds nothing to install
    for file in ("pyproject.toml", "requirements.lock", ".venv/.made", ".venv/.uv", ".venv/.installed-dev"):
        (tmp_path / file).touch()
    return tmp_path


def read_outcomes(printed, name):
    return re.findall(rf"^{name} +(\w+) +build/", printed, re.MULTILINE)


@pytest.mark.slow
def test_a_planted_bug_fails_the_command_and_stays_in_the_table_after_its_fix(checkout):
    def attempt():
        command = ("make", "long-checks", "--old-file=long-checks-install", "OPTIONS=cases", "WORKERS=0")
        return run_command(*command, cwd=checkout, env={"PATH": os.environ["PATH"]}, check=False, timeout=140)

    source = (module := checkout / "rapid/consensus/quorum.py").read_text()
    module.write_text(f"{source}\ndef classic_quorum(voters): return voters // 2\n")
    broken = attempt()
    module.write_text(source)
    fixed = attempt()
    assert (broken.returncode, read_outcomes(broken.stdout, "cases")) == (2, ["FAILED"])
    assert (fixed.returncode, read_outcomes(fixed.stdout, "cases")) == (0, ["FAILED", "passed"])
    first, second = (log.read_text() for log in sorted(checkout.glob("build/long-checks/cases/*")))
    assert ("1 failed" in first, "1 passed" in second) == (True, True)


@pytest.fixture
def call(tmp_path, monkeypatch):
    """Return a function that calls the script with three tiny checks, in an empty folder."""
    checks = {"bad": "false", "good": "sh -c 'echo $PYTEST_FLAGS >> runs'", "absent": "./no-such-program"}
    monkeypatch.setattr(long_checks, "CHECKS", {name: Check(command, 1) for name, command in checks.items()})
    monkeypatch.setattr(long_checks, "ROOT", tmp_path)
    monkeypatch.setattr(long_checks, "LOGS", tmp_path / "build/long-checks")

    def call(*arguments):
        monkeypatch.setattr(sys, "argv", ["long_checks", *arguments])
        long_checks.main()

    return call


def test_a_check_runs_whole_after_a_failure_of_another_and_after_its_own_pass(call, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_FLAGS", "-k nothing")
    with pytest.raises(SystemExit, match="bad"):
        call("bad", "good")
    call("good")
    call("--list")
    assert (tmp_path / "runs").read_text() == "\n\n"


def test_the_table_shows_an_interrupted_attempt_and_a_check_that_never_ran(call, capsys):
    with pytest.raises(FileNotFoundError):
        call("absent", "good")
    printed = capsys.readouterr().out
    assert read_outcomes(printed, "absent") == ["unfinished"]
    assert re.search("^good +not run", printed, re.MULTILINE)


@pytest.mark.parametrize("changed", ["rapid/page/page.js", "requirements.lock"])
def test_a_second_call_omits_what_has_passed_until_the_library_changes(call, tmp_path, changed):
    def count_runs():
        with pytest.raises(FileNotFoundError):  # the last check interrupts each call
            call()
        return [len(long_checks.list_attempts(name)) for name in ("bad", "good")]

    (tmp_path / "rapid/page").mkdir(parents=True)
    (tmp_path / changed).write_text("1")
    assert (count_runs(), count_runs()) == ([1, 1], [2, 1])
    (tmp_path / changed).write_text("2")
    assert count_runs() == [3, 2]


def test_a_virtual_check_runs_beside_the_others_at_a_low_priority(call, tmp_path):
    os.mkfifo(tmp_path / "pipe")  # each end waits for the other
    long_checks.CHECKS["reads"] = Check("timeout 60 grep -qx 19 pipe", 1)
    long_checks.CHECKS["writes"] = Check("timeout 60 sh -c 'nice > pipe; false'", 1, is_virtual=True)
    with pytest.raises(SystemExit, match="failed: writes$"):
        call("reads", "writes")


def test_the_manual_describes_each_check():
    page = (ROOT / "docs/internals/verification.md").read_text()
    assert [name for name in CHECKS if f"`{name}`" not in page] == []


@pytest.mark.parametrize("name", CHECKS)
def test_each_command_exists(name):
    check(CHECKS[name].command)
