"""Commands whose output has no reader, or no room, and Ctrl-C: they end, and make no fuss."""

import os
import select
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.markers import SLOW
from tests.support.processes import run_python
from tests.support.waiting import wait_until

FULL = Path("/dev/full")
pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="there are other streams there")
SOME = [["overlay"], ["--version"]]


def rapid(*arguments: str, **options: Any) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "rapid", *arguments]
    return subprocess.Popen(command, **{"stdin": subprocess.DEVNULL, "stderr": subprocess.PIPE, **options})


@pytest.mark.parametrize("arguments", SOME, ids=" ".join)
def test_output_that_nobody_reads_any_more(arguments: list[str]) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    process = rapid(*arguments, stdout=writing)
    os.close(writing)
    assert process.communicate()[1] == b""
    assert process.returncode == 1


def test_output_and_errors_that_nobody_reads_any_more() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    process = rapid("dance", stdout=writing, stderr=writing)
    os.close(writing)
    assert process.wait() in (1, 2)


def test_errors_that_nobody_reads_leave_the_status_and_the_output_alone() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    warn = "import sys, warnings, rapid.cli; warnings.warn('unread'); sys.exit(rapid.cli.main(['--version']))"
    done = subprocess.run([sys.executable, "-c", warn], stdout=subprocess.PIPE, stderr=writing, check=False)
    os.close(writing)
    assert (done.returncode, done.stdout[:6]) == (0, b"rapid ")


@pytest.mark.slow
def test_a_demo_that_is_looked_at_for_a_moment() -> None:
    process = rapid("demo", "--nodes", "3", "--kill", "1", stdout=subprocess.PIPE)
    assert process.stdout is not None
    assert b"starting 3 processes" in process.stdout.readline()
    process.stdout.close()
    assert process.communicate()[1] == b""
    assert process.returncode == 1


@pytest.mark.skipif(not FULL.exists(), reason="there is no /dev/full here")
@pytest.mark.parametrize("arguments", SOME, ids=" ".join)
def test_a_full_disk_is_said_in_one_line(arguments: list[str]) -> None:
    with FULL.open("wb") as full:
        process = rapid(*arguments, stdout=full)
        assert process.communicate()[1] == b"rapid: cannot write: No space left on device\n"
    assert process.returncode == 1


@pytest.mark.parametrize(
    "closed", [[0], [1], pytest.param([2], marks=SLOW), pytest.param([0, 1, 2], marks=SLOW)], ids=str
)
def test_streams_that_are_closed_from_the_start(closed: list[int]) -> None:
    program = (
        f"import os, sys\nfor one in {closed}: os.close(one)\n"
        f"os.execv(sys.executable, [sys.executable, '-m', 'rapid', '--version'])"
    )
    done = run_python("-c", program, text=False, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    assert done.stdout.startswith(b"rapid ") == (1 not in closed)


def test_what_the_encoding_of_the_output_has_not_is_an_escape() -> None:
    environment = {**os.environ, "PYTHONIOENCODING": "ascii"}
    process = rapid("overlay", stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    said, complaints = process.communicate("müller:1\n".encode())
    assert (process.returncode, complaints) == (0, b"")
    assert rb"m\xfcller:1" in said


@pytest.mark.slow
@pytest.mark.parametrize("jobs", ["1", "2"])
def test_ctrl_c(jobs: str) -> None:
    # a study tells on standard error, now and then, how far it is; this one has many small clusters
    process = rapid(
        "simulate",
        "--jobs",
        jobs,
        "spectrum",
        "--nodes",
        "50",
        "--clusters",
        "20000",
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )
    assert process.stderr is not None
    assert process.stderr.readline().startswith(b"spectrum: ")
    os.killpg(process.pid, signal.SIGINT)
    rest = process.communicate()[1].splitlines()
    assert [line for line in rest if not line.startswith(b"spectrum: ")] == []
    assert process.returncode == 130


def full_pipe() -> tuple[int, int]:
    """Its ends. It takes nothing until it is read."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with suppress(BlockingIOError):
        while os.write(writing, bytes(4096)):
            pass
    os.set_blocking(writing, True)
    return reading, writing


@pytest.mark.slow
def test_output_that_nobody_reads_does_not_hold_up_ctrl_c() -> None:
    reading, writing = os.pipe()
    process = rapid("overlay", stdin=subprocess.PIPE, stdout=writing)
    assert process.stdin is not None
    process.stdin.write(b"\n".join(b"10.0.0.1:%d" % port for port in range(1, 2000)))
    process.stdin.close()
    # more than the pipe takes
    wait_until(lambda: not select.select([], [writing], [], 0)[1])
    process.send_signal(signal.SIGINT)
    assert process.stderr is not None
    assert process.stderr.read() == b""
    assert process.wait() == 130
    process.stderr.close()
    os.close(reading)
    os.close(writing)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_demo_that_nobody_reads_ends_at_a_signal(number: signal.Signals) -> None:
    reading, writing = full_pipe()
    process = rapid("demo", "--nodes", "3", "--kill", "1", stdout=writing)
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    if not children.exists():
        process.kill()
        pytest.skip("the system does not tell which processes there are")
    # it has its handlers before it starts the first
    wait_until(lambda: children.read_text().strip())
    process.send_signal(number)
    assert process.communicate()[1] == b""
    assert process.returncode == 128 + number
    os.close(reading)
    os.close(writing)
