"""The barrier opens when its parties have arrived, and no sooner, whatever happens to them meanwhile."""

import asyncio

import pytest

import rapid
from examples.barrier import Barrier, Record
from rapid.testing import virtual


def arrive(network, cluster, parties, step=1):
    return network.spawn(cluster, Barrier(cluster, "test", parties).wait(step))


async def assert_waiting(*waits):
    await asyncio.sleep(20)
    assert not any(wait.done() for wait in waits)


async def assert_open(*waits):
    await asyncio.wait_for(asyncio.gather(*waits), 60)


@virtual
async def test_no_member_gets_a_step_ahead(network):
    members, log = await network.start(4), []

    async def work(cluster):
        barrier = Barrier(cluster, "test", 4)
        for step in range(1, 6):
            await asyncio.sleep(network.random.choice([0, 0, 3]))
            log.append(step)
            await barrier.wait(step)

    await assert_open(*(network.spawn(cluster, work(cluster)) for cluster in members))
    assert log == [step for step in range(1, 6) for _ in members]


@virtual
async def test_a_crashed_member_does_not_count(network):
    a, b, c, d = await network.start(4)
    first = arrive(network, a, 3)
    await assert_waiting(first, arrive(network, b, 3))
    await network.crash(b)
    await network.until(lambda: a.view.size == c.view.size == 3)
    await assert_waiting(first, second := arrive(network, c, 3))
    await assert_open(first, second, arrive(network, d, 3))


async def evict(network, member, other):
    before = member.node_id
    network.isolate(member)
    await network.until(lambda: member.endpoint not in other.view)
    network.heal()
    await network.until(lambda: member.me is not None and member.me.node_id != before, timeout=120)


@virtual
async def test_an_evicted_member_counts_once_when_it_is_back(network):
    a, b, c = await network.start(3)
    await assert_waiting(first := arrive(network, a, 2))
    await evict(network, a, b)
    await assert_waiting(first)
    await assert_open(first, arrive(network, c, 2))


@virtual
async def test_a_member_that_was_out_when_the_barrier_opened_passes_on_its_return(network):
    a, b, c = await network.start(3)
    network.isolate(a)
    late = arrive(network, a, 2)
    await assert_open(arrive(network, b, 2), arrive(network, c, 2))
    await assert_waiting(late)
    network.heal()
    await assert_open(late)


async def restart_a_waiting_member(network):
    a, b, _ = await network.start(3)
    await assert_waiting(arrive(network, a, 2))
    a = await network.restart(a)
    await assert_waiting(again := arrive(network, a, 2))
    await assert_open(again, arrive(network, b, 2))
    await assert_open(arrive(network, await network.restart(a), 2))


@virtual
async def test_a_restarted_member_counts_once_and_passes_the_open_steps(network):
    await restart_a_waiting_member(network)


@virtual
async def test_the_check_finds_an_arrival_that_outlives_its_member(network, monkeypatch):
    def keep_all(self, view, me, step, parties):
        arrivals = self.arrivals | {me.node_id.hex(): step}
        return Record(step, {}) if len(arrivals) >= parties else Record(self.opened, arrivals)

    monkeypatch.setattr(Record, "add_arrival", keep_all)
    with pytest.raises(AssertionError):
        await restart_a_waiting_member(network)


@virtual
async def test_the_status_shows_missing_parties_until_the_wait_ends_with_its_member(network):
    (a,) = await network.start(1)

    async def wait_in_vain():
        with pytest.raises(rapid.StateError, match="closed"):
            await Barrier(a, "test", 2).wait(1)

    await assert_waiting(wait := network.spawn(a, wait_in_vain()))
    assert a.status.reason == "barrier/test needs 2 members, and the view has 1"
    await network.spawn(a, a.close())
    await assert_open(wait)
    assert not a.status.reason
