"""The story: join, watch, lock, schedule, kill a peer, leave. The file ``told`` gets the outcome."""

import asyncio
import os
import signal
import time
import traceback
from contextlib import contextmanager, nullcontext
from pathlib import Path

from state import list_changes, read_state

import rapid
from rapid import blocking

SEEDS, PEER = [os.environ["SEED"]], int(os.environ["PEER"])
PAUSE, PAUSES = 0.05, 900
"""Waits count their pauses, because the clock may be frozen."""


def pauses(condition, describe):
    for _ in range(PAUSES):
        if condition():
            return
        yield PAUSE
    raise AssertionError(describe())


def wait(condition, describe=str):
    for seconds in pauses(condition, describe):
        time.sleep(seconds)


async def until(condition, describe=str):
    for seconds in pauses(condition, describe):
        await asyncio.sleep(seconds)


@contextmanager
def reporting():
    outcome = "ok"
    try:
        yield
    except BaseException:
        outcome = traceback.format_exc()
    Path("telling").write_text(outcome)
    Path("telling").rename("told")


def tell(meanwhile=nullcontext):
    """``meanwhile`` surrounds the middle part."""
    with reporting():
        before, members, ticks = read_state(), {}, []
        with (
            blocking.Cluster("127.0.0.1:0", seeds=SEEDS, votes=False) as cluster,
            blocking.locks(cluster) as locks,
            blocking.schedule(cluster, lambda tick, _: ticks.append(tick), every=1, name="job"),
        ):
            follow(cluster, members)
            with meanwhile():
                with locks.hold("order", timeout=45) as held:
                    held.check()
                wait(lambda: len(members) == 3)
                os.kill(PEER, signal.SIGKILL)
                wait(lambda: len(members) == 2)
            ticks.clear()
            wait(lambda: ticks)
            with locks.hold("order", timeout=45) as again:
                assert again.token > held.token
        wait(lambda: not list_changes(before), lambda: list_changes(before))


async def tell_async():
    async def job(tick, token):
        ticks.append(tick)

    with reporting():
        before, members, ticks = read_state(), {}, []
        async with (
            rapid.Cluster("127.0.0.1:0", seeds=SEEDS, votes=False) as cluster,
            rapid.locks(cluster) as locks,
            rapid.schedule(cluster, job, every=1, name="job"),
        ):
            follow(cluster, members)
            async with locks.hold("order", timeout=45) as held:
                held.check()
            await until(lambda: len(members) == 3)
            assert list_changes(before), "the comparison must see an open member"
            os.kill(PEER, signal.SIGKILL)
            await until(lambda: len(members) == 2)
            ticks.clear()
            await until(lambda: ticks)
        await until(lambda: not list_changes(before), lambda: list_changes(before))


def follow(cluster, members):
    cluster.watch(
        joined=lambda one: members.update({one.node_id: one}), removed=lambda one: members.pop(one.node_id)
    )
