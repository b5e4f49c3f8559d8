"""Command lines and limits, by the rules of each system."""

import errno
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from rapid import cli
from rapid._base.system import processes
from rapid._tools.bench.progress import show
from tests.support.processes import started


@pytest.mark.parametrize(
    ("platform", "line", "words"),
    [
        ("win32", r"C:\tools\seeds.exe .\new", [r"C:\tools\seeds.exe", r".\new"]),
        ("win32", r'"C:\Program Files\a.exe" "\\host\a b"', [r"C:\Program Files\a.exe", r"\\host\a b"]),
        ("win32", r'a C:\ --in="C:\a b\\"', ["a", "C:\\", "--in=C:\\a b\\"]),
        ("win32", r'''a 'C:\a b' "say \"x\""''', ["a", r"C:\a b", 'say "x"']),
        ("linux", r"a\ b c\\d", ["a b", r"c\d"]),
    ],
)
def test_a_command_line_is_split(platform, line, words, monkeypatch):
    monkeypatch.setattr(processes, "sys", SimpleNamespace(platform=platform))
    assert processes.split_command(line) == words


def test_a_closed_pipe_is_recognized():
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb", buffering=0) as pipe, pytest.raises(OSError) as caught:  # noqa: PT011 - it differs
        pipe.write(b"line")
    assert processes.is_broken_pipe(caught.value)


@pytest.mark.parametrize(("platform", "path"), [("win32", "a?b"), ("linux", None)])
def test_another_invalid_argument_is_no_closed_pipe(platform, path, monkeypatch):
    monkeypatch.setattr(processes, "sys", SimpleNamespace(platform=platform))
    assert not processes.is_broken_pipe(OSError(errno.EINVAL, "Invalid argument", path))


def test_the_commands_survive_the_closed_pipe_of_windows(tmp_path, monkeypatch, capsys):
    def refuse(_):
        raise OSError(errno.EINVAL, "Invalid argument")

    with (tmp_path / "output").open("w") as file, monkeypatch.context() as patch:
        patch.setattr(processes, "sys", SimpleNamespace(platform="win32"))
        patch.setattr(file, "write", refuse)
        patch.setattr(sys, "stdout", file)
        show("a run has ended", sys.stdout)
        assert "the runs go on" in capsys.readouterr().err
        assert cli.main(["--version"]) == 1
        assert capsys.readouterr().err == ""


def test_an_infinite_hard_limit_is_not_asked_for(monkeypatch):
    resource, asked = pytest.importorskip("resource", reason="needs limits of descriptors"), []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", lambda _, limits: asked.append(limits))
    processes.allow_all_descriptors()
    assert asked == [(10240, resource.RLIM_INFINITY)]


def test_a_group_is_killed_with_its_children():
    parent = (sys.executable, "-c", "import subprocess, sys; subprocess.run(sys.argv[1:])")
    child = (sys.executable, "-c", "import time; print(1, flush=True); time.sleep(1000)")
    with started(*parent, *child, stdout=subprocess.PIPE, process_group=0) as process:
        assert process.stdout.readline().strip() == b"1"
        processes.kill_group(process.pid)
        assert process.stdout.read() == b""  # the child has the pipe too
        processes.kill_group(process.pid)
