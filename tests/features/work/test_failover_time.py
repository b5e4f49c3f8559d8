"""The next owner starts once the failed one is removed and its lease has expired, and not a lease later."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import VirtualNetwork
from tests.support.markers import SLOW


async def run_shards(cluster, work):
    async with rapid.shards(cluster, 1, lambda *_: work(), name="work"):
        await asyncio.Event().wait()


async def run_singleton(cluster, work):
    async with rapid.singleton(cluster, lambda _: work(), name="work"):
        await asyncio.Event().wait()


async def run_schedule(cluster, work):
    async with rapid.schedule(cluster, lambda *_: work(steps=1), every="1s", name="work"):
        await asyncio.Event().wait()


async def run_lock(cluster, work):
    with suppress(rapid.LeaseLost):
        async with rapid.locks(cluster) as locks, locks.hold("work"):
            await work()


async def power_off(network, owner):
    await network.crash(owner, silent=True)


async def kill(network, owner):
    await network.crash(owner)


async def freeze(network, owner):
    network.suspend(owner)


async def cut_off(network, owner):
    network.partition(owner)


def fail_over(run, fault, *, lease=4.0, seed=1, **options):
    """Return the seconds from a fault to the removal, the old owner's last step and the next's first."""

    async def main(network):
        steps_by_member = {}

        async def app(cluster):
            async def work(steps=10**9):
                for _ in range(steps):
                    steps_by_member.setdefault(cluster, []).append(network.now)
                    await asyncio.sleep(0.05)

            await run(cluster, work)

        members = await network.start(3, app=app, **options)
        await network.until(lambda: steps_by_member)
        await asyncio.sleep(1.2 * lease + network.random.random())
        owner = max(steps_by_member, key=lambda one: steps_by_member[one][-1])
        old, survivors = steps_by_member[owner], [one for one in members if one is not owner]
        struck = network.now
        steps_by_member.clear()
        steps_by_member[owner] = old
        await fault(network, owner)
        await network.until(lambda: all(one.view.size == 2 for one in survivors))
        removed = network.now
        await network.until(lambda: len(steps_by_member) > 1)
        await asyncio.sleep(1)
        began = min(steps[0] for one, steps in steps_by_member.items() if one is not owner)
        return removed - struck, old[-1] - struck, began - struck

    return VirtualNetwork(rapid.Settings(lease=lease), seed=seed).run(main)


@pytest.mark.parametrize(
    "fault", [power_off, *(pytest.param(fault, marks=SLOW) for fault in (kill, freeze, cut_off))]
)
@pytest.mark.parametrize("run", [run_shards, run_singleton, run_schedule, run_lock])
def test_the_lease_runs_out_while_the_failure_is_detected(run, fault):
    removed, stopped, began = fail_over(run, fault)
    assert stopped < began < max(removed, 4.4) + 0.3


@pytest.mark.parametrize("durable", [False, pytest.param(True, marks=SLOW)])
@pytest.mark.parametrize("run", [run_singleton, run_lock])
def test_a_lease_that_outlasts_the_removal_is_waited_for_once(run, durable):
    removed, stopped, began = fail_over(run, cut_off, lease=12.0, durable=durable)
    assert removed < stopped < began < 1.1 * 12.0 + 0.3
