"""What the make targets may install, and which failures stop them."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def write_program(path, line):
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)


@pytest.mark.parametrize("asked", ["", "0", "1"])
def test_a_missing_system_package_is_installed_only_on_request(tmp_path, asked):
    write_program(tmp_path / "id", "echo 0")
    write_program(tmp_path / "apt-get", 'echo "$@"')
    variables = {"PATH": str(tmp_path), "INSTALL_SYSTEM_PACKAGES": asked}
    command = [ROOT / ".ci/need", "id:present", "no-such-program:absent"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, bool(done.stdout)) == ((0, True) if asked == "1" else (1, False))
    assert "absent" in done.stdout + done.stderr
    assert "present" not in done.stdout + done.stderr


@pytest.mark.parametrize(("failing", "passes"), [("kinship", True), ("rapid-embedded", False)])
def test_only_a_failure_of_this_library_fails_the_smoke_test(tmp_path, failing, passes):
    write_program(tmp_path / "rapid", f'case "$*" in *{failing}*) exit 1;; esac')
    command = ["make", "-sf", ROOT / "Makefile", "-o", ".venv/.installed-bench", "BIN=.", "bench-smoke"]
    variables = {"PATH": os.environ["PATH"]}
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode == 0, "kinship" in done.stderr) == (passes, passes)


@pytest.mark.parametrize(
    "failing", ["nothing", "lint", "demo", "types", "test", "test-rest", "check-package"]
)
@pytest.mark.parametrize("choice", [{}, {"IN_TURN": "1"}], ids=["overlapping", "in turn"])
def test_ci_fails_when_a_step_fails_in_the_foreground_or_the_background(tmp_path, failing, choice):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    write_program(tmp_path / ".ci/as-user", '"$@"')
    write_program(tmp_path / "make", f'echo "output of $1"; [ "$1" != {failing} ]')
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", "HOME": str(tmp_path), "PYTHON": sys.executable}
    done = subprocess.run(
        tmp_path / ".ci/run", env=variables | choice, capture_output=True, text=True, timeout=100, check=False
    )
    fails = failing != "nothing"
    assert (done.returncode, f"output of {failing}\n" in done.stdout) == (fails, fails)
    if choice and not fails:
        assert done.stdout.count("output of hosts") == 1
        assert done.stdout.index("output of hosts") < done.stdout.index("output of test-rest")


def test_a_newcomer_gets_a_copy_of_the_checkout_and_only_the_variables_of_the_index(tmp_path):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / ".venv").mkdir()
    (tmp_path / ".venv" / "old").touch()
    given = {"PYTHONUNBUFFERED": "1", "CI": "true", "PIP_INDEX_URL": "http://127.0.0.1:1/simple"}
    variables = {"PATH": os.environ["PATH"], "PYTHON": sys.executable} | given
    script = 'test -x .ci/run -a ! -e .venv && touch made "$HOME/made" && env && pwd && id -u; exit 7'
    command = [tmp_path / ".ci/as-user", "sh", "-c", script]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)
    heading, *lines, folder, user = done.stdout.splitlines()
    seen = dict(line.split("=", 1) for line in lines)
    assert (done.returncode, given.keys() & seen.keys()) == (7, {"PIP_INDEX_URL"})
    assert (user == "0") == heading.startswith("user: root")
    assert seen["PYTHON"] in heading
    assert not Path(folder).exists()
    assert not (tmp_path / "made").exists()


def plan(folder, *variables):
    """Return the commands that `make test` would run with an environment in the folder."""
    command = ["make", "--dry-run", "test", f"VENV={folder}", *variables]
    options = {"cwd": ROOT, "env": {"PATH": os.environ["PATH"]}, "text": True, "timeout": 60}
    return subprocess.check_output(command, **options)


def test_an_environment_is_made_anew_only_for_another_python(tmp_path):
    venv = tmp_path / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True, timeout=60)
    for stamp in (".made", ".uv", ".installed-dev"):
        (venv / stamp).touch()
    write_program(tmp_path / "other", "echo /elsewhere 3.99")
    assert "install" not in plan(venv) + plan(venv, f"PYTHON={sys.executable}")
    assert re.search(
        r"other -m venv --clear .*--group dev", plan(venv, f"PYTHON={tmp_path}/other"), re.DOTALL
    )


def test_the_help_fits_a_screen_and_leads_to_every_other_target():
    def describe(target):
        return subprocess.check_output(["make", "--silent", target], cwd=ROOT, text=True, timeout=60)

    everyday, rare = describe("help"), describe("help-rare")
    assert len(everyday.splitlines()) < 24
    assert "make help-rare" in everyday
    assert "make compat" in rare
