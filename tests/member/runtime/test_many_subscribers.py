"""Beginning and ending a subscription, an iteration or a wait costs the same beside any number of others."""

import asyncio
import gc
import sys
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager, suppress

import pytest

import rapid
from rapid.testing import virtual
from tests.support.waiting import until, wait_until


@contextmanager
def count_calls():
    """Yield a list that gets an item for each call of the library's code on this thread."""
    calls, earlier = [], sys.getprofile()

    def note(frame, event, _):
        if event == "call" and frame.f_globals.get("__name__", "").startswith("rapid."):
            calls.append(None)

    gc.disable()  # the collector could end the leftovers of other tests
    sys.setprofile(note)
    try:
        yield calls
    finally:
        sys.setprofile(earlier)
        gc.enable()


async def read_all(items):
    async for _ in items:
        pass


def iterate(items, close):
    task = asyncio.create_task(read_all(items))
    return lambda: (close(items), task.cancel())


BEGIN = {
    "subscribe": lambda member: member.subscribe(lambda _: None),
    "watch": lambda member: member.watch(joined=lambda _: None),
    "changes": lambda member: iterate(member.changes(), lambda changes: changes.close()),
    "views": lambda member: iterate(member.views(), lambda views: asyncio.ensure_future(views.aclose())),
    "ring_changes": lambda member: iterate(member.ring_changes(["key"]), lambda _: None),
    "wait_for": lambda member: asyncio.create_task(member.wait_for(2)).cancel,
    "priority": lambda member: iterate(member._services.changes(first=True), lambda one: one.close()),
}
"""Each begins to follow a member, and returns the function that ends it."""


async def drain():
    for _ in range(20):
        await asyncio.sleep(0)


@pytest.mark.parametrize("kind", BEGIN)
@virtual  # in real time, a timer could fire while the calls are counted
async def test_the_cost_does_not_depend_on_the_other_subscribers(network, kind):
    costs, others = [], [begin for name, begin in BEGIN.items() if name != "priority"]
    async with rapid.Cluster(network.address(), bootstrap_expect=1) as member, AsyncExitStack() as stack:
        await until(lambda: not member._feed.paused)  # which wakes all readers
        for more in (3, 30):
            for begin in others * more:
                stack.callback(begin(member))
            await drain()
            with count_calls() as calls:
                end = BEGIN[kind](member)
                await drain()
                end()
                await drain()
            costs.append(len(calls))
    await drain()
    assert 0 < costs[1] <= costs[0]


def read_one(items):
    with closing(items):
        next(items)


def wait_in_vain(member):
    with suppress(rapid.WaitTimeout):
        member.wait_for(2, timeout=0)


USE = {
    "subscribe": lambda member: member.subscribe(lambda _: None)(),
    "watch": lambda member: member.watch(joined=lambda _: None)(),
    "changes": lambda member: read_one(member.changes()),
    "views": lambda member: read_one(member.views()),
    "ring_changes": lambda member: read_one(member.ring_changes(["key"])),
    "wait_for": lambda member: member.wait_for(1),
    "timeout": wait_in_vain,
}


@pytest.mark.parametrize("kind", USE)
def test_a_thread_wakes_no_other_subscriber(kind):
    woken = []
    with rapid.blocking.Cluster("127.0.0.1:0") as member, ExitStack() as stack:
        wait_until(lambda: not member._cluster._feed.paused)
        for _ in range(20):
            other = stack.enter_context(closing(member.changes()))
            next(other)
            other.call_when_woken(lambda: woken.append(None))
        USE[kind](member)
        assert not woken
