"""The entry point of the command: how an agent's process begins and ends, and which status it has."""

import signal
import socket
import subprocess
import sys

import pytest

from tests.support.markers import SLOW
from tests.support.processes import started

WATCHED = """
import atexit, gc, sys

class Kept:
    def __del__(self):
        print("taken apart", flush=True)

kept = Kept()
atexit.register(lambda: print("collecting", gc.isenabled(), gc.get_freeze_count() > 1000))
sys.argv[0] = "rapid"
from rapid.cli import entry
entry()
"""
"""Says what happens at the end of the process."""


def watched(*arguments: str):
    pipe = subprocess.PIPE
    return started(sys.executable, "-c", WATCHED, *arguments, stdout=pipe, stderr=pipe, text=True)


def finished(*arguments: str) -> tuple[int, str, str]:
    with watched(*arguments) as process:
        out, err = process.communicate(timeout=50)
        return process.returncode, out, err


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGINT, marks=SLOW)])
def test_an_agent_that_leaves_runs_the_exit_functions(number: signal.Signals) -> None:
    with watched("agent", "--listen", "127.0.0.1:0", "--settings", "local") as process:
        assert process.stdout is not None
        lines = iter(process.stdout.readline, "")
        assert any(" 1 " in line or "size" in line for line in lines)
        process.send_signal(number)
        out, err = process.communicate(timeout=50)
    assert (process.returncode, err) == (0, "")
    assert out.splitlines()[-1] == "collecting True True"


def test_an_agent_that_cannot_listen_says_so_and_has_status_1() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        status, out, err = finished("agent", "--listen", f"127.0.0.1:{port}")
    assert status == 1
    [line] = err.splitlines()
    assert line.startswith(f"rapid agent: cannot listen on 127.0.0.1:{port}: Address already in use")
    assert out == "collecting True True\n"


@pytest.mark.parametrize(
    "arguments", [pytest.param(["agent", "--listen", "nowhere"], marks=SLOW), ["agent", "--settings", "moon"]]
)
def test_bad_arguments_of_an_agent_have_status_2(arguments: list[str]) -> None:
    status, _, err = finished(*arguments)
    assert status == 2
    assert err


def test_members_ends_without_a_collection() -> None:
    status, out, _ = finished("members", "nowhere")
    assert (status, out.splitlines()[0]) == (2, "collecting False True")


def test_other_commands_end_as_programs_do() -> None:
    status, out, err = finished("--version")
    assert (status, err) == (0, "")
    version, collecting, end = out.splitlines()
    assert version.startswith("rapid ")
    assert (collecting, end) == ("collecting True False", "taken apart")
