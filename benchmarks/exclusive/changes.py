"""Measures how long moving shards have no worker when members join, leave, drain and crash.

python -m benchmarks.exclusive.changes

Everything is on this machine's loopback device.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from benchmarks.exclusive.intervals import handovers, overlaps
from benchmarks.exclusive.record import JOB
from benchmarks.exclusive.workers import MEMBER, Workers
from benchmarks.output import Result, record, summarize_times
from rapid._base.system.unix import signal
from rapid._member.parsing import duration
from rapid._member.runtime.services.clock import clock
from rapid._tools.bench.addresses import free_addresses

WITHIN = 60.0
STEP = 0.1
"""Seconds between two record entries for an item."""


class Changes:
    """Applies one change after another, and records when each began."""

    def __init__(self, workers: Workers, options: argparse.Namespace) -> None:
        self.made: list[tuple[str, float, str]] = []
        """The kind of each change, when it began, and the member."""
        self._workers = workers
        self._settle = options.settle
        self._items = [JOB, *(f"shard{number}" for number in range(options.shards))]

    async def make(self, kind: str, number: int, change: Callable[[int], Awaitable[None]]) -> None:
        """Make a change of one member, and wait until all items have a worker again."""
        self.made.append((kind, clock(), self._workers.addresses[number]))
        await change(number)
        await self._workers.until(
            lambda: self._workers.is_whole and self._workers.are_at_work(self._items),
            WITHIN,
            f"{kind} of {self._workers.addresses[number]}: an item has no worker",
        )
        await asyncio.sleep(self._settle)

    async def drain(self, number: int) -> None:
        """Make a member hand off all its items."""
        self._workers.agents[number].send(signal.SIGUSR1)
        await self._workers.until(
            lambda: self._workers.are_at_work(self._items, [number]), WITHIN, "it has not drained"
        )

    async def kill(self, number: int) -> None:
        """Kill a member."""
        await self._workers.end(number, signal.SIGKILL)

    async def replace(self, number: int, kills: bool) -> None:
        """Have a member leave and return, then drain, leave and return; at last kill it, if asked to."""
        workers = self._workers
        await self.make("leave", number, workers.end)
        await self.make("join", number, workers.start)
        await self.make("drain", number, self.drain)
        await self.make("leave when drained", number, workers.end)
        await self.make("join", number, workers.start)
        if kills:
            await self.make("kill", number, self.kill)
            await self.make("join", number, workers.start)


def removal(workers: Workers, address: str, since: float) -> float:
    """Return the seconds until any member had a view without this one."""
    views = [view for agent in workers.agents.values() for view in agent.views]
    times: list[float] = [view["clock"] for view in views if address in view["removed"]]
    return min(at for at in times if at > since) - since


async def measure(options: argparse.Namespace) -> tuple[dict[str, list[float]], float]:
    """Apply all changes. Return the periods without a worker by kind of change, and the seconds with two."""
    rng = random.Random(options.seed)
    command = (*MEMBER, "--shards", str(options.shards), "--step", str(STEP))
    with tempfile.TemporaryDirectory() as data:
        workers = Workers(
            free_addresses(options.members),
            Path(data, "record"),
            command,
            place=lambda number, command: command if number < options.voters else (*command, "--no-vote"),
        )
        async with workers:
            await workers.start(*range(options.members))
            changes = Changes(workers, options)
            await asyncio.sleep(options.settle)
            for turn in range(options.turns):
                await changes.replace(rng.randrange(options.members), kills=turn % 2 == 1)
            ended = clock()
            removed = {
                since: removal(workers, address, since)
                for kind, since, address in changes.made
                if kind == "kill"
            }
    moves = handovers(workers.reader.entries)
    ends = [since for _, since, _ in changes.made[1:]] + [ended]
    periods: dict[str, list[float]] = {"planned": [], "kill, from the removal": []}
    for (kind, since, _), until in zip(changes.made, ends, strict=True):
        # a killed member worked until the kill
        idle = [begin - max(end, since) for begin, end in moves if since <= begin < until]
        periods.setdefault(kind, []).extend(idle)
        if kind == "kill":
            periods["kill, from the removal"] += [seconds - removed[since] for seconds in idle]
        else:
            periods["planned"] += idle
    return periods, sum(overlaps(workers.reader.entries).values())


def summarize(options: argparse.Namespace) -> Iterator[Result]:
    periods, overlap = asyncio.run(measure(options))
    for kind, times in periods.items():
        values = summarize_times(times) | {"two_seconds": overlap}
        yield Result("owner-changes", "rapid", options.members, values, kind)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--members", type=int, default=30)
    parser.add_argument("--voters", type=int, metavar="COUNT", help="how many members vote; all by default")
    parser.add_argument("--shards", type=int, default=90)
    parser.add_argument("--turns", type=int, default=20, help="each has five changes, every other two more")
    parser.add_argument("--settle", type=duration, default=0.5, metavar="SECONDS", help="after each change")
    parser.add_argument("--seed", type=int, default=1, help="chooses the members")
    options = parser.parse_args()
    options.voters = options.members if options.voters is None else options.voters
    record(summarize(options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
