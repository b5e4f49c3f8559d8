"""Replicas of the gRPC example, as processes, find each other and go on when one stops."""

import signal
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.processes import Programs
from tests.support.waiting import until

EXAMPLE = Path(__file__).parents[3] / "examples/grpc_replicas.py"


@pytest.mark.slow
@pytest.mark.linux
async def test_replicas_call_each_other_and_outlast_one_that_stops(tmp_path):
    async def start(*seeds):
        program = programs.start(sys.executable, EXAMPLE, "127.0.0.1:0", *seeds)
        await until(lambda: "joined" in program.output, programs.describe)
        return program, program.output.split()[0]

    with closing(Programs(tmp_path)) as programs:
        first, a = await start()
        second, b = await start(a)
        await until(lambda: f"{b} greets {a}" in first.output and f"{a} greets {b}" in second.output)
        second.send_signal(signal.SIGINT)
        assert (await second.status(), second.log) == (0, "")
        _, c = await start(a)
        await until(lambda: f"{c} greets {a}" in first.output, programs.describe)
        assert f"{a} greets {a}" not in first.output
