"""What the make targets may install, and which failures stop them."""

import os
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


@pytest.mark.parametrize("failing", ["nothing", "lint", "types", "test", "test-rest", "check-package"])
def test_ci_fails_when_a_step_fails_in_the_foreground_or_the_background(tmp_path, failing):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    write_program(tmp_path / "make", f'echo "output of $1"; [ "$1" != {failing} ]')
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", "HOME": str(tmp_path), "PYTHON": sys.executable}
    done = subprocess.run(
        tmp_path / ".ci/run", env=variables, capture_output=True, text=True, timeout=100, check=False
    )
    fails = failing != "nothing"
    assert (done.returncode, f"output of {failing}\n" in done.stdout) == (fails, fails)
