"""Saturate one member with calls. Report its memory, and fail if the view changes. Needs Linux."""

from __future__ import annotations

import argparse
import asyncio
import mmap
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from benchmarks.calls.launch import launch
from benchmarks.output import Result, record
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import AgentProcess, Fleet

SAMPLES = 10


def resident_megabytes(member: AgentProcess) -> float:
    pages = int(Path(f"/proc/{member.process.pid}/statm").read_text().split()[1])
    return pages * mmap.PAGESIZE / 1e6


def outcomes(callers: list[AgentProcess]) -> Counter[str]:
    newest = (Counter[str](last["counts"]) for caller in callers for last in caller.events("outcomes")[-1:])
    return sum(newest, Counter())


async def run(options: argparse.Namespace) -> list[Result]:
    async with Fleet() as fleet:
        (owner,) = await launch(fleet, 1)
        flood = f"--seed={owner}", f"--flood={options.in_flight}", f"--size={options.size}"
        callers = await launch(fleet, options.callers, *flood)
        results = []
        for sample in range(1, SAMPLES + 1):
            await asyncio.sleep(options.seconds / SAMPLES)
            memory = {
                "owner_mb": resident_megabytes(owner),
                "caller_mb": max(map(resident_megabytes, callers)),
            }
            variant = f"after {sample * options.seconds / SAMPLES:g} s"
            results.append(
                Result("saturation", "rapid", 1 + len(callers), memory | outcomes(callers), variant)
            )
        disturbed = 0
        for member in fleet.agents:
            changes = member.events("change")
            sizes = [change["size"] for change in changes]
            disturbed += sizes != sorted(sizes) or any(change["kind"] != "ViewChange" for change in changes)
        if disturbed or not outcomes(callers)["answered"]:
            raise SystemExit(f"no answer, or {disturbed} members saw a removal, an eviction or a lost quorum")
        return results


def measure(options: argparse.Namespace) -> Iterator[Result]:
    yield from asyncio.run(run(options))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=duration, default=300.0)
    parser.add_argument("--callers", type=int, default=4, help="processes that call (default: 4)")
    parser.add_argument(
        "--in-flight", type=int, default=1500, help="calls of each (default: 1500, over the limit)"
    )
    parser.add_argument("--size", type=int, default=1024, help="bytes of each request (default: 1024)")
    record(measure(parser.parse_args()))


if __name__ == "__main__":
    main()
