"""The first program ends with one line, and not a traceback, in the ways that a newcomer meets first."""

import signal
import socket
import sys
from subprocess import PIPE

import pytest

from tests.support.processes import run_python, started

from .blocks import ROOT, python


@pytest.fixture(params=["README.md", "docs/tutorial.md"])
def program(request):
    return next(block.code for block in python(ROOT / request.param) if "def main" in block.code)


@pytest.mark.first_case
def test_a_port_that_is_taken(program):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        done = run_python("-c", program, address, check=False, timeout=60)
    (line,) = done.stderr.splitlines()
    assert address in line
    assert done.returncode == 1


@pytest.mark.first_case
@pytest.mark.skipif(sys.platform == "win32", reason="SIGINT cannot be sent")
def test_ctrl_c(program):
    # a shell's background job inherits an ignored SIGINT
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n" + program
    with started(sys.executable, "-c", program, "127.0.0.1:0", stdout=PIPE, stderr=PIPE) as process:
        assert process.stdout.readline()
        process.send_signal(signal.SIGINT)
        assert len(process.communicate(timeout=60)[1].splitlines()) == 1
    assert process.returncode == 1
