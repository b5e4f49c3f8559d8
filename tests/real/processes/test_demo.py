"""``rapid demo`` as a user runs it: it leaves no process behind."""

import asyncio
import json
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.markers import SLOW
from tests.support.waiting import until

MARK = "RAPID_TEST_RUN"

PROC = Path("/proc")

pytestmark = pytest.mark.skipif(not (PROC / "self/environ").exists(), reason="looks for processes in /proc")


class Run:
    """The demo as a process; it and all that it starts carry a mark in their environment."""

    def __init__(self) -> None:
        self.mark = f"{MARK}={uuid4()}"
        self.process: Process | None = None

    async def start(self, *options: str) -> Process:
        name, _, value = self.mark.partition("=")
        self.process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "rapid",
            "demo",
            *options,
            stdout=PIPE,
            stderr=PIPE,
            env={**os.environ, name: value},
            start_new_session=True,
        )
        return self.process

    def alive(self) -> list[int]:
        """The processes of this run that have not ended."""
        found = []
        for entry in PROC.glob("[0-9]*"):
            try:
                if self.mark.encode() in (entry / "environ").read_bytes().split(b"\0"):
                    found.append(int(entry.name))
            except OSError:
                continue  # it has ended meanwhile, or is not ours
        return found

    def clear(self) -> None:
        """After a failed test."""
        for process in self.alive():
            os.kill(process, signal.SIGKILL)


@pytest.fixture
async def demo() -> AsyncIterator[Run]:
    run = Run()
    yield run
    run.clear()
    if run.process is not None:
        await run.process.communicate()


@pytest.mark.slow
async def test_the_demo_prints_one_json_summary_and_leaves_no_process(demo: Run) -> None:
    process = await demo.start("--nodes", "5", "--kill", "1", "--settings", "local", "--json")
    out, errors = await process.communicate()
    assert errors.decode() == ""
    outcome = json.loads(out)
    assert outcome["agreed"], outcome
    assert outcome["nodes"] == 5
    assert len(outcome["killed"]) == 1
    assert process.returncode == 0
    assert demo.alive() == []


@pytest.mark.slow
async def test_the_demo_prints_a_line_for_each_step(demo: Run) -> None:
    process = await demo.start("--nodes", "3", "--kill", "1", "--settings", "local")
    out, _ = await process.communicate()
    text = out.decode()
    assert process.returncode == 0, text
    assert "starting 3 processes" in text
    assert "size 3: seen by all" in text
    assert "size 2: seen by all" in text
    assert "all survivors have the same view" in text


@pytest.mark.slow
async def test_most_members_can_be_killed_where_only_a_few_vote(demo: Run) -> None:
    process = await demo.start(
        "--voters", "2", "--nodes", "7", "--kill", "5", "--settings", "local", "--json"
    )
    outcome = json.loads((await process.communicate())[0])
    assert outcome["agreed"], outcome
    assert len(outcome["killed"]) == 5


async def test_a_step_of_the_demo_that_times_out_names_what_is_missing(demo: Run) -> None:
    process = await demo.start("--nodes", "3", "--kill", "1", "--limit", "0.001")
    _, errors = await process.communicate()
    assert process.returncode == 1
    assert b"rapid demo: timed out after 0.001 s: process " in errors
    assert b" has not bootstrapped a cluster" in errors
    assert demo.alive() == []


async def starting(demo: Run, _: Process) -> None:
    await until(lambda: len(demo.alive()) >= 3)


async def released(_: Run, process: Process) -> None:
    assert process.stdout is not None
    async for line in process.stdout:
        if b"join through the first" in line:
            return


@pytest.mark.parametrize("phase", [starting, pytest.param(released, marks=SLOW)])
@pytest.mark.parametrize(
    ("number", "status"),
    [
        (signal.SIGINT, 130),
        pytest.param(signal.SIGTERM, 143, marks=SLOW),
        pytest.param(signal.SIGHUP, 129, marks=SLOW),
        pytest.param(signal.SIGKILL, -9, marks=SLOW),
    ],
)
async def test_the_demo_leaves_no_process_however_it_ends(
    demo: Run, phase: Callable[[Run, Process], Awaitable[None]], number: signal.Signals, status: int
) -> None:
    process = await demo.start("--nodes", "6", "--kill", "2")
    await phase(demo, process)
    process.send_signal(number)
    await process.communicate()
    assert process.returncode == status
    if number != signal.SIGKILL:
        assert demo.alive() == []
    # its children notice by themselves
    await until(lambda: not demo.alive())


@pytest.mark.slow
async def test_the_demo_leaves_no_process_when_nobody_reads_its_output(demo: Run) -> None:
    process = await demo.start("--nodes", "4", "--kill", "1")
    assert process.stdout is not None
    await process.stdout.readline()
    transport = process._transport.get_pipe_transport(1)  # type: ignore[attr-defined]  # no public way
    transport.close()
    assert process.stderr is not None
    errors = await process.stderr.read()
    assert (await process.wait(), errors) == (1, b"")
    assert demo.alive() == []
