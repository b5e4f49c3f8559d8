"""Builds of peers end in a working environment or a clear error, whatever state their cache is in.

The real script of kinship runs with the real pip. Its one requirement is a wheel that the test writes.
"""

import hashlib
import os
import shutil
import socket
import subprocess
import sys
import zipfile
from concurrent.futures import ThreadPoolExecutor

import pytest

from rapid._tools.bench.peers import PROGRAMS, Peer, build, named
from rapid._tools.bench.progress import Progress
from tests.support.processes import run_command

WHEEL = {
    "toy.py": "WORKS = True\n",
    "toy-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: toy\nVersion: 1\n",
    "toy-1.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    "toy-1.dist-info/RECORD": "",
}
SMALLEST_BUILD = f"""
set -eu
into=$1
. '{PROGRAMS}/common.sh'
create() {{
    echo begun >>"$into/../log"
    mkdir "$into/out"
    echo first >"$into/out/first"
    eval "${{MEANWHILE:-}}"
    echo second >"$into/out/second"
}}
lock_directory
build_unless_intact create "${{INPUTS:-}}" out
"""


class TestSharedFunctions:
    @pytest.fixture
    def run(self, tmp_path):
        def run(**variables):
            environment = os.environ | {"PYTHON": sys.executable} | variables
            command = "/bin/sh", "-c", SMALLEST_BUILD, "build", str(tmp_path / "cache")
            return run_command(*command, env=environment, check=False).returncode

        return run

    @staticmethod
    def check(tmp_path, builds):
        assert (tmp_path / "log").read_text() == "begun\n" * builds
        files = {file.name: file.read_text() for file in (tmp_path / "cache/out").glob("[fs]*")}
        assert files == {"first": "first\n", "second": "second\n"}

    def test_simultaneous_builds_do_the_work_once(self, run, tmp_path):
        with ThreadPoolExecutor() as pool:
            assert [each.result() for each in [pool.submit(run) for _ in range(4)]] == [0] * 4
        self.check(tmp_path, 1)

    def test_a_build_holds_the_lock_while_it_works(self, run):
        attempt = "import fcntl, sys; fcntl.flock(open(sys.argv[1]), fcntl.LOCK_EX | fcntl.LOCK_NB)"
        assert run(MEANWHILE=f'"$PYTHON" -c "{attempt}" "$into/lock" 2>&1 | grep -q BlockingIOError') == 0

    @pytest.mark.parametrize("interruption", ["kill -KILL $$", "false"])
    def test_an_interrupted_build_starts_again(self, run, tmp_path, interruption):
        assert run(MEANWHILE=interruption) != 0
        assert run() == 0
        self.check(tmp_path, 2)

    @pytest.mark.parametrize("damage", ["rm out/first", ": >out/second", "rm -r out", "echo >built-from"])
    def test_a_damaged_build_is_replaced_and_other_files_stay(self, run, tmp_path, damage):
        assert run() == 0
        run_command("/bin/sh", "-c", f"cd '{tmp_path}/cache'; touch mine; {damage}")
        assert run() == 0
        self.check(tmp_path, 2)
        assert (tmp_path / "cache/mine").exists()

    def test_new_inputs_cause_a_build_and_new_bytecode_does_not(self, run, tmp_path):
        assert run() == 0
        (tmp_path / "cache/out/module.pyc").touch()
        assert run() == 0
        self.check(tmp_path, 1)
        assert run(INPUTS="another version") == 0
        self.check(tmp_path, 2)


@pytest.fixture
def script(tmp_path, monkeypatch):
    """Return a copy of kinship's build script that requires only the wheel in ``tmp_path``."""
    bench = shutil.copytree(PROGRAMS.parent, tmp_path / "bench", ignore=shutil.ignore_patterns("*.pyc"))
    with zipfile.ZipFile(wheel := tmp_path / "toy-1-py3-none-any.whl", "w") as archive:
        for name, text in WHEEL.items():
            archive.writestr(name, text)
    digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
    (bench / "programs/kinship/requirements.txt").write_text(f"toy==1 --hash=sha256:{digest}\n")
    for name in [name for name in os.environ if name.startswith("PIP_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PYTHON", sys.executable)
    # at a low priority, pip would starve while other tests run
    (tmp_path / "nice").write_text('#!/bin/sh\nexec "$@"\n')
    (tmp_path / "nice").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    return bench / "programs/kinship/build"


@pytest.mark.slow
def test_pip_installs_only_into_the_cache(script, tmp_path, monkeypatch):
    into, outside = tmp_path / "cache", tmp_path / "outside"
    (tmp_path / "pip.conf").write_text(f"[global]\nno-index = 1\nfind-links = {tmp_path}\nroot = {outside}\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.setenv("PIP_TARGET", str(outside))
    # without pyvenv.cfg, this python is the base interpreter
    (into / "venv/bin").mkdir(parents=True)
    (into / "venv/bin/python").symlink_to(os.path.realpath(sys.executable))
    (into / "venv/bin/pip").touch(0o755)

    def build_and_import():
        subprocess.run(["/bin/sh", script, into], check=True, timeout=300)
        found = run_command(str(into / "venv/bin/python"), "-c", "import toy; print(toy.__file__, toy.WORKS)")
        assert found.stdout.startswith(str(into))
        assert not outside.exists()

    build_and_import()
    next(into.rglob("toy.py")).write_text("")  # pip would still count the package as installed
    build_and_import()
    (tmp_path / "toy-1-py3-none-any.whl").unlink()  # an intact cache needs no registry
    build_and_import()


@pytest.mark.slow
def test_a_registry_that_refuses_connections_is_named(script, tmp_path, monkeypatch):
    monkeypatch.setattr(Peer, "build_command", lambda _: ["/bin/sh", str(script), str(tmp_path / "cache")])
    with socket.socket() as closed, Progress(1) as progress:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{closed.getsockname()[1]}/simple")
        monkeypatch.setenv("PIP_RETRIES", "1")
        assert "cannot reach the package registry" in build([named("kinship")], progress)["kinship"]
