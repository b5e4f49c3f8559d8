"""The programs of a member, which report to the process that has forked them.

Each imports its library only when it is prepared, because no environment has both.
"""

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

SHARDS_PER_MEMBER = 4
UPDATE = {"updated": "yes"}
"""The metadata that a member sets at SIGUSR1."""
LISTING_PAUSE = 0.1
"""Seconds between two listings of kinship's members. A listing for each event would be charged to kinship."""


class Setup(NamedTuple):
    """What all members share. ``workload`` is ``views``, ``shards`` or ``messages``."""

    addresses: Sequence[str]
    workload: str
    secret_file: Path

    @property
    def shards(self) -> int:
        return SHARDS_PER_MEMBER * len(self.addresses) * (self.workload == "shards")


class Context(NamedTuple):
    """One member's address and its means to follow the benchmark."""

    address: str
    report: Callable[..., None]
    await_release: Callable[[], None]
    """Blocks until all members of the start are ready."""


type Program = Callable[[Context], Awaitable[None]]


async def _serve(update: Callable[[], Awaitable[object]], context: Context) -> None:
    """Update the metadata at each SIGUSR1, and return at SIGTERM."""
    if sys.platform != "linux":
        raise OSError("this benchmark needs Linux")
    signals = asyncio.Queue[int]()
    for number in (signal.SIGUSR1, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, signals.put_nowait, number)
    context.report("serves")
    while await signals.get() == signal.SIGUSR1:
        await update()


def prepare_rapid(setup: Setup) -> Program:
    """Import this library, and return the program of a member."""
    import rapid

    rapid.preload()
    shards, messages = rapid.shards, rapid.messages
    tls = rapid.TLS.from_secret(setup.secret_file.read_text())

    async def run(context: Context) -> None:
        async def work(shard: int, token: object) -> None:
            context.report("starts", shard)
            try:
                await asyncio.Future()
            finally:
                context.report("stops", shard)

        def show(change: rapid.Change) -> None:
            members = cluster.view.members
            context.report("sees", len(members), sum(one.metadata == UPDATE for one in members))

        async with rapid.Cluster("127.0.0.1:0", tls=tls):  # so that no phase includes the start of gRPC
            pass
        context.await_release()
        cluster = rapid.Cluster(context.address, seeds=setup.addresses, tls=tls)
        async with cluster, AsyncExitStack() as stack:
            cluster.subscribe(show)
            if setup.shards:
                await stack.enter_async_context(shards(cluster, setup.shards, work, name=""))
            elif setup.workload == "messages":
                await stack.enter_async_context(messages(cluster, "life", lambda sender, payload: None))
            await _serve(lambda: cluster.update(metadata=UPDATE, timeout=None), context)

    return run


def prepare_kinship(setup: Setup) -> Program:
    """Import kinship, and return the program of a member."""
    import kinship

    from rapid._tools.bench.programs.kinship.agent import configuration

    async def run(context: Context) -> None:
        async def follow() -> None:
            async for _ in cluster.events():
                changed.set()

        async def show() -> None:
            while await changed.wait():
                changed.clear()
                members = cluster.members()
                context.report("sees", len(members), sum(dict(one.meta) == UPDATE for one in members))
                await asyncio.sleep(LISTING_PAUSE)

        async def update() -> None:
            await cluster.set_meta(UPDATE)
            changed.set()  # events never mention the local member

        context.await_release()
        cluster = kinship.Cluster(configuration(context.address, True, str(setup.secret_file)))
        changed = asyncio.Event()
        await cluster.start()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(follow()), group.create_task(show())]
            while len(cluster.members()) < 2:
                try:
                    await cluster.join([seed for seed in setup.addresses if seed != context.address])
                except kinship.JoinError:
                    await asyncio.sleep(LISTING_PAUSE)
            changed.set()
            await _serve(update, context)
            await cluster.leave()
            for task in tasks:
                task.cancel()

    return run
