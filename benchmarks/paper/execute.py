"""Runs the steps as processes, and stores a run for each beside the runs that it has stored."""

import asyncio
import os
import shlex
import time
from asyncio.subprocess import DEVNULL
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from benchmarks.output import DB
from benchmarks.paper.plan import RESULTS, Batch, Setup, Step
from benchmarks.paper.results import STEP, has_outcomes, read_runs
from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.origin import Origin
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.store import FAILED, MISSING, OK, Plan, Store

_TIMEOUT_FACTOR = 10
"""A step is ended after this many times its estimate, plus ``_SETUP`` seconds."""
_SETUP = 600.0
_GRACE = 60.0
"""Seconds in which an interrupted step must clean up."""
_PROGRESS_INTERVAL = 10.0


def run_batch(batch: Batch, setup: Setup, here: Origin, progress: Progress) -> list[str | None]:
    """Run the steps of a batch and return the problem of each. Ctrl-C ends the steps that are running."""
    folder, began = setup.out / batch.part, time.monotonic()
    folder.mkdir(parents=True, exist_ok=True)

    async def run_step(step: Step, slots: asyncio.Semaphore) -> str | None:
        async with slots:
            started = time.time()
            problem = await _run_command(step, folder / f"{step.name}.log")
        if problem and step.runs and has_outcomes(read_runs(folder), step, OK, FAILED, MISSING):
            problem = None  # a failed run is a result, and the report shows it
        with Store(folder / RESULTS) as store:
            session = store.session(replace(here, begun=started, command=shlex.join(step.command[1:])))
            run = store.begin(session, Plan(STEP, step.name, "", 0, 1, variant=setup.describe()))
            store.end(
                run, FAILED if problem else OK, problem, measurements={"seconds": time.time() - started}
            )
        return problem

    async def run_all() -> list[str | None]:
        slots = asyncio.Semaphore(batch.jobs)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run_step(step, slots)) for step in batch.steps]
            while (await asyncio.wait(tasks, timeout=_PROGRESS_INTERVAL))[1]:
                progress.step("seconds", time.monotonic() - began, batch.seconds)
        return [task.result() for task in tasks]

    return asyncio.run(run_all())


async def _run_command(step: Step, log: Path) -> str | None:
    """Return the reason if the command failed."""
    timeout = _TIMEOUT_FACTOR * step.seconds + _SETUP
    # rapid bench has the file among its options, and would warn that its members do not get the variable
    environment = None if step.runs else os.environ | {DB: str(log.with_name(RESULTS))}
    with log.open("wb") as file:
        # in its own session, so that it receives one signal, from this process
        process = await asyncio.create_subprocess_exec(
            *step.command,
            stdin=DEVNULL,
            stdout=file,
            stderr=file,
            cwd=ROOT,
            env=environment,
            start_new_session=True,
        )
    ending = asyncio.create_task(process.wait())
    try:
        if (await asyncio.wait([ending], timeout=timeout))[1]:
            return f"timed out after {timeout:.0f} s; see {log}"
    finally:
        if not ending.done():
            with suppress(ProcessLookupError):
                process.terminate()
                await asyncio.wait([ending], timeout=_GRACE)
                process.kill()
    if process.returncode == 0:
        return None
    return f"exit status {process.returncode}: {_read_last_line(log)}; see {log}"


def _read_last_line(log: Path) -> str:
    return log.read_text(encoding="utf-8", errors="replace").strip().rpartition("\n")[2]
