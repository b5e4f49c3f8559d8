"""What the make targets may install, and which failures stop them."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.real.neighbours.__main__ import ISOLATED, can_isolate

ROOT = Path(__file__).parents[3]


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
    ("failing", "arguments", "passes"),
    [("win32", [], False), ("darwin", [], False), ("--platform", ["OTHER_PLATFORMS="], True)],
)
def test_the_types_of_other_systems_are_checked_by_default(tmp_path, failing, arguments, passes):
    write_program(tmp_path / "mypy", f'case "$*" in *{failing}*) exit 1;; esac')
    write_program(tmp_path / "python", "true")
    command = ["make", "-sf", ROOT / "Makefile", "-o", ".venv/.installed-dev", "BIN=.", "types", *arguments]
    done = subprocess.run(command, cwd=tmp_path, env={"PATH": os.environ["PATH"]}, timeout=60, check=False)
    assert (done.returncode == 0) == passes


def run_ci(folder, script, *arguments, make='echo "output of $1"'):
    """Run a script of .ci in the folder, with this line in place of make."""
    shutil.copytree(ROOT / ".ci", folder / ".ci")
    write_program(folder / ".ci/as-user", '"$@"')
    write_program(folder / "make", make)
    variables = {"PATH": f"{folder}:/usr/bin:/bin", "HOME": str(folder), "PYTHON": sys.executable}
    command = ["bash", folder / ".ci" / script, *arguments]
    return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=100, check=False)


@pytest.mark.parametrize(
    ("script", "failing"),
    [
        *(("run", one) for one in ("nothing", "lint", "demo", "types", "test", "docs", "check-wheel")),
        *(("run", one) for one in ("REST=library project", "verify tests/release")),
        *(("nightly", one) for one in ("network", "types", "check-package", "compat", "linearizability")),
        *(("nightly", one) for one in ("nothing", "install", "REST=slow", "bench-smoke")),
    ],
)
def test_ci_fails_when_a_step_fails_in_the_foreground_or_the_background(tmp_path, script, failing):
    done = run_ci(tmp_path, script, make=f'case " $* " in *" {failing} "*) echo broken; exit 1;; esac')
    fails = failing != "nothing"
    assert (done.returncode, "broken\n" in done.stdout, "FAILED" in done.stdout) == (fails, fails, fails)


def test_the_nightly_checks_run_only_the_named_steps(tmp_path):
    done = run_ci(tmp_path, "nightly", "slow", "bench")
    ran = re.findall(r"output of (.+)", done.stdout)
    assert (done.returncode, sorted(ran)) == (0, ["bench-smoke", "install", "test-programs", "test-rest"])


@pytest.mark.parametrize("script", ["run", "nightly"])
def test_an_unknown_step_is_refused_before_anything_runs(tmp_path, script):
    done = run_ci(tmp_path, script, "bench", "benhc")
    assert (done.returncode, done.stdout, "unknown" in done.stderr) == (2, "", True)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_can_use_git_and_namespaces_in_the_checkout_of_another_user(tmp_path):
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    os.chown(tmp_path, 1001, 1001)
    tmp_path.chmod(0o750)
    listing = shlex.join([*ISOLATED * can_isolate(), "ls", str(tmp_path)])
    done = run_ci(tmp_path, "nightly", "bench", make=f"git status && {listing}")
    assert done.returncode == 0, done.stderr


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
    for stamp in (".made", ".uv", ".installed-test"):
        (venv / stamp).touch()
    write_program(tmp_path / "other", "echo /elsewhere 3.99")
    assert "install" not in plan(venv) + plan(venv, f"PYTHON={sys.executable}")
    assert re.search(
        r"other -m venv --clear .*--group test", plan(venv, f"PYTHON={tmp_path}/other"), re.DOTALL
    )


def read_variable(name, *arguments, **variables):
    """Return the value that the recipes see, with these arguments of make and these environment variables."""
    command = ["make", "-f", "Makefile", "-f", "-", "show", *arguments]
    variables = {"PATH": os.environ["PATH"]} | variables
    rule = f"show: ; @printf %s '$({name})'"
    return subprocess.check_output(command, input=rule, cwd=ROOT, env=variables, text=True, timeout=60)


@pytest.mark.parametrize("name", ["CLEAR", "CONDA", "JOBS", "KIND", "KUBERNETES_VERSION", "SEEDS", "VENV"])
def test_a_name_that_other_tools_export_counts_only_on_the_command_line(name):
    assert read_variable(name, **{name: "foreign"}) == read_variable(name)
    assert read_variable(name, f"{name}=ours") == "ours"


def test_the_help_fits_a_screen_and_leads_to_every_other_target():
    def describe(target):
        return subprocess.check_output(["make", "--silent", target], cwd=ROOT, text=True, timeout=60)

    everyday, rare = describe("help"), describe("help-rare")
    assert len(everyday.splitlines()) < 24
    assert "make help-rare" in everyday
    assert "make compat" in rare
