"""Runs the steps as processes, and records each with the share of the CPU that other programs took."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path

from benchmarks.paper.plan import Batch, Step
from benchmarks.paper.records import Conditions, Record, has_outcomes, write_record
from rapid.bench.checkout import ROOT
from rapid.bench.meter import machine_busy
from rapid.bench.progress import Progress

_PATIENCE = 10
"""A step is ended after this many times its estimate, plus ``_SETUP`` seconds."""
_SETUP = 600.0
_GRACE = 60.0
"""Seconds in which an interrupted step must clean up."""
_PROGRESS_INTERVAL = 10.0


def run_batch(batch: Batch, out: Path, conditions: Conditions, progress: Progress) -> list[Record]:
    """Run the steps of a batch and return their records. Ctrl-C ends the steps that are running."""
    folder = out / batch.part
    folder.mkdir(parents=True, exist_ok=True)
    began, foreign = time.monotonic(), _foreign_cpu()

    async def run_step(step: Step, slots: asyncio.Semaphore) -> Record:
        async with slots:
            started = time.monotonic()
            # some benchmarks add to the results that an interrupted attempt has left
            shutil.rmtree(folder / step.name, ignore_errors=True)
            output, problem = await _run_command(step, folder / f"{step.name}.log")
        if step.runs and has_outcomes(folder, step):
            problem = None  # a failed run is a result, and the report shows it
        now = time.monotonic()
        others = max(0.0, 100 * (_foreign_cpu() - foreign) / (now - began) / (os.cpu_count() or 1))
        record = Record(step.name, list(step.command), conditions, now - started, others, output, problem)
        write_record(folder, record)
        return record

    async def run_all() -> list[Record]:
        slots = asyncio.Semaphore(batch.jobs)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run_step(step, slots)) for step in batch.steps]
            while (await asyncio.wait(tasks, timeout=_PROGRESS_INTERVAL))[1]:
                progress.step("seconds", time.monotonic() - began, batch.seconds)
        return [task.result() for task in tasks]

    return asyncio.run(run_all())


def _foreign_cpu() -> float:
    """Return the machine's CPU seconds without those of this process and its descendants that have ended."""
    return machine_busy() - sum(os.times()[:4])


async def _run_command(step: Step, log: Path) -> tuple[str, str | None]:
    """Return the command's standard output, and the reason if it failed."""
    timeout = _PATIENCE * step.seconds + _SETUP
    with log.open("wb") as errors:
        # in its own session, so that it receives one signal, from this process
        process = await asyncio.create_subprocess_exec(
            *step.command, stdin=DEVNULL, stdout=PIPE, stderr=errors, cwd=ROOT, start_new_session=True
        )
    reading = asyncio.create_task(process.communicate())
    try:
        if (await asyncio.wait([reading], timeout=timeout))[1]:
            return "", f"timed out after {timeout:.0f} s; see {log}"
    finally:
        if not reading.done():
            with suppress(ProcessLookupError):
                process.terminate()
                await asyncio.wait([reading], timeout=_GRACE)
                process.kill()
    output = reading.result()[0].decode(errors="replace")
    if process.returncode == 0:
        return output, None
    return output, f"exit status {process.returncode}: {_read_last_line(log)}; see {log}"


def _read_last_line(log: Path) -> str:
    return log.read_text(encoding="utf-8", errors="replace").strip().rpartition("\n")[2]
