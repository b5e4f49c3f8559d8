"""A lock covers the clean-up of its holder."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings


async def in_finally(flush):
    try:
        await asyncio.Future()
    finally:
        await flush()


async def shielded(flush):
    await in_finally(lambda: asyncio.shield(flush()))


async def after_catching(flush):
    with suppress(asyncio.CancelledError):
        await asyncio.Future()
    await flush()


@pytest.mark.parametrize(
    ("helper", "seconds", "options", "count"),
    [
        (in_finally, 40, {}, 2),
        (shielded, 15, {"cancel_tasks": True}, 2),
        (after_catching, 15, {"cleanup_timeout": "1m"}, 2),
        (in_finally, 15, {"cleanup_timeout": 10}, 1),
    ],
)
@virtual
async def test_no_update_of_a_clean_up_is_lost_within_its_timeout(network, helper, seconds, options, count):
    store = {"count": 0}

    async def flush():
        store["count"] = await asyncio.sleep(seconds, store["count"] + 1)

    async def increment():
        async with locks.hold("x", **options):
            task = asyncio.create_task(helper(flush))
            await asyncio.sleep(1)
            task.cancel()
        await asyncio.wait([task])

    async with rapid.locks(await network.add()) as locks:
        await asyncio.gather(increment(), increment())
    assert store["count"] == count
    if helper is not after_catching:
        assert "cleanup_timeout" in find_warnings(network, "cancelled task")[0]["remedy"]


@virtual
async def test_a_clean_up_that_waits_for_its_own_lock_does_not_prolong_the_release(network):
    async def flush():
        async with locks.hold("x"):
            waits.append(network.now - began)

    waits = []
    async with rapid.locks(await network.add()) as locks:
        async with locks.hold("x"):
            task, began = asyncio.create_task(in_finally(flush)), network.now
            await asyncio.sleep(0)
            task.cancel()
        await asyncio.wait([task])
    assert waits == [pytest.approx(10, abs=0.1)]


@virtual
async def test_a_body_learns_of_its_loss_after_a_swallowed_cancellation_and_a_long_clean_up(network):
    entered, valid = asyncio.Event(), []

    async def hold():
        async with locks.hold("x", cleanup_timeout=60) as held:
            asyncio.get_running_loop().call_later(0.1, asyncio.current_task().cancel)
            with suppress(asyncio.CancelledError):  # as a library's own timeout does, without uncancel()
                await asyncio.Future()
            entered.set()
            try:
                await in_finally(lambda: asyncio.sleep(50))
            finally:
                valid.append(held.valid)

    async with rapid.locks(await network.add()) as locks:
        holding = asyncio.create_task(hold())
        await entered.wait()
    await asyncio.wait([holding])
    assert (type(holding.exception()), valid) == (rapid.LeaseLost, [True])


@pytest.mark.parametrize("value", [-1, "soon", float("inf")])
@virtual
async def test_a_bad_timeout_is_refused(network, value):
    async with rapid.locks(await network.add()) as locks:
        with pytest.raises(rapid.SettingsError, match="cleanup_timeout"):
            await locks.try_hold("x", cleanup_timeout=value).__aenter__()
