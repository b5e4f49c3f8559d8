"""A member that runs shards and one singleton job, and records its work.

SIGTERM makes it leave, and SIGUSR1 makes it hand off all its items.
"""

import argparse
import asyncio
import sys
from collections.abc import Iterable
from contextlib import AsyncExitStack
from pathlib import Path

import structlog

import rapid
from benchmarks.exclusive.record import JOB, STEP, Writer
from benchmarks.peers.contract import exit_with_stdin, report
from rapid._base.system.unix import signal
from rapid._member.configuration.values import BASES
from rapid._member.process.clock import clock
from rapid.views.hashing import RingKey

DRAINING = {"weight": "0"}
"""The metadata of a member that owns nothing."""


def eligible(member: rapid.Member) -> bool:
    """Whether a member may have the job."""
    return member.metadata != DRAINING


def tell(change: rapid.Change) -> None:
    """Report a new view, with the time by the clock of the record."""
    if isinstance(change, rapid.ViewChange | rapid.ViewGap):
        tell_view(change.view, getattr(change, "removed", ()))


def tell_view(view: rapid.View, removed: Iterable[rapid.Member] = ()) -> None:
    gone = [str(member.endpoint) for member in removed]
    report("view", size=view.size, version=view.version, removed=gone, clock=clock())


async def run(options: argparse.Namespace) -> None:
    writer = Writer(options.record, clock)

    async def work(item: RingKey, _: rapid.FencingToken) -> None:
        with writer.work(str(item)):
            while True:
                await asyncio.sleep(options.step)
                writer.write(str(item), STEP)

    async def lead(token: rapid.FencingToken) -> None:
        await work(JOB, token)

    leaves = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, leaves.set)
    settings = BASES[options.settings]()
    cluster = rapid.Cluster(
        options.listen,
        seeds=options.seed,
        bootstrap_expect=1,
        votes=not options.no_vote,
        settings=settings,
        tls=False,
    )
    await cluster.bind()
    report("listening", endpoint=options.listen)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(cluster)
        tell_view(cluster.view)
        cluster.subscribe(tell)
        if options.shards:
            names = [f"shard{number}" for number in range(options.shards)]
            await stack.enter_async_context(rapid.shards(cluster, names, work, name=""))
        await stack.enter_async_context(
            rapid.singleton(cluster, lead, where=eligible, name=JOB, exclusive=not options.plain)
        )
        updates: list[asyncio.Task[rapid.View]] = []
        loop.add_signal_handler(
            signal.SIGUSR1,
            lambda: updates.append(loop.create_task(cluster.update(metadata=DRAINING))),
        )
        await leaves.wait()


def main() -> None:
    options = argparse.ArgumentParser(description="A member that records its exclusive work.")
    options.add_argument("--listen", required=True, metavar="HOST:PORT")
    options.add_argument("--seed", action="append", default=[], metavar="HOST:PORT")
    options.add_argument("--record", required=True, type=Path, metavar="FILE")
    options.add_argument("--shards", type=int, default=0, metavar="COUNT")
    options.add_argument("--step", type=float, default=0.02, metavar="SECONDS")
    options.add_argument("--settings", choices=list(BASES), default="lan")
    options.add_argument("--no-vote", action="store_true", help="a member that does not vote")
    options.add_argument("--plain", action="store_true", help="a singleton that is not exclusive")
    # standard output is for the reports
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    exit_with_stdin()
    asyncio.run(run(options.parse_args()))


if __name__ == "__main__":
    main()
