"""In a move in which neither side fails the state arrives, and a failure delays no other shard."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual

from .counters import SHARDS, Client, Held, counters, forever, start_service


def events(network, text):
    return [entry for entry in network.events if entry.event == text]


@virtual(seeds=3)
async def test_state_moves_back_to_a_member_that_was_evicted(network):
    held, client = await start_service(network)
    victim = list(held)[-1]
    network.partition(victim)
    await network.until(lambda: victim.endpoint not in client.member.view, timeout=30)
    lost, _ = await client.add()
    assert lost > 0, "the victim had shards"
    network.heal()
    await network.until(lambda: victim.endpoint in client.member.view, timeout=60)
    await client.expect_all(within=3.0)
    assert held[victim].block.running


@pytest.mark.parametrize("pause", [0.0, 0.1, 0.3, 0.6, 1.2])
@virtual
async def test_state_survives_a_block_that_is_entered_twice(network, pause):
    _, client = await start_service(network, 2)
    member = await network.add()
    async with counters(member):
        pass
    await asyncio.sleep(pause)
    again = Held(network, member, counters(member))
    await asyncio.sleep(0.3)
    await client.expect_all()
    await network.until(lambda: again.block.running)
    await client.expect_all()


@virtual(settings=rapid.Settings(lease=10))
async def test_further_views_during_a_slow_hand_off_lose_nothing(network):
    async def drain(shard, token):
        await asyncio.sleep(1.9)

    a, b = await network.start(2)
    held = [Held(network, m, counters(m, drain=drain, saving=1.9, handoff_timeout=2)) for m in (a, b)]
    client = await Client.start(network)
    await asyncio.sleep(20)
    await client.expect_all()
    ending = asyncio.create_task(held[0].end())
    for number in range(8):
        await client.member.update(metadata={"n": str(number)})
    await client.expect_all(within=5.0)
    await ending


@virtual(seeds=3)
async def test_state_follows_a_shard_that_moves_again_while_it_is_saved(network):
    held, client = await start_service(network, 4, saving=2.0)
    first, second, *_ = held.values()
    ending = asyncio.create_task(first.end())
    await asyncio.sleep(1)
    await asyncio.gather(second.end(), ending)
    await client.expect_all()


@virtual
async def test_the_last_owner_waits_for_a_successor(network):
    (member,) = await network.start(1)
    held = Held(network, member, counters(member, successor_timeout="30s"))
    client = await Client.start(network)
    await client.expect_all(within=10)
    ending = asyncio.create_task(held.end())
    await asyncio.sleep(25)
    successor = await network.add()
    Held(network, successor, counters(successor))
    await client.expect_all()
    await ending


@virtual
async def test_without_a_successor_the_wait_ends_and_the_loss_is_reported(network):
    held, _ = await start_service(network, 1, successor_timeout=5)
    ((member, block),) = held.items()
    began = network.now
    await block.end()
    assert 5 <= network.now - began < 6
    assert events(network, "state was not handed off")
    await network.until(lambda: member.stats["handoffs_failed"] == SHARDS)


@virtual(seeds=5)
async def test_a_successor_that_has_only_just_entered_gets_the_state(network):
    held, client = await start_service(network, 1)
    successor = await network.add()
    ending = asyncio.create_task(next(iter(held.values())).end())
    await asyncio.sleep(network.random.uniform(0, 0.3))
    Held(network, successor, counters(successor))
    await ending
    await client.expect_all()


@virtual
async def test_many_small_states_do_not_wait_for_each_other_on_a_slow_link(network):
    held, client = await start_service(network, 2, shards=800)
    network.link(latency=0.05)
    began = network.now
    await next(iter(held.values())).end()
    assert network.now - began < 1.5
    await client.expect_all()


@virtual
async def test_a_large_state_fills_a_slow_link(network):
    held, client = await start_service(network, 2, shards=4, padding=12 << 20)
    network.link(latency=0.015)
    began = network.now
    await max(held.values(), key=lambda one: len(one.block.running)).end()
    assert network.now - began < 1.5
    await client.expect_all()


@pytest.mark.first_case
@pytest.mark.parametrize("silent", [True, False])
@virtual(seeds=2)
async def test_a_failover_does_not_wait_for_the_drain_of_another_block(network, silent):
    held, client = await start_service(network)
    first, _, victim = held
    export = Held(network, first, rapid.singleton(first, forever, name="", drain=forever))
    await network.until(lambda: export.block.token)
    ending = asyncio.create_task(export.end())
    await asyncio.sleep(1)
    await network.crash(victim, silent=silent)
    await network.until(lambda: victim.endpoint not in client.member.view)
    lost, seconds = await client.add()
    assert lost > 0
    assert seconds < 1.25 * network.settings.lease
    assert not ending.done(), "the drain lasts"


@virtual(seeds=3)
async def test_a_failover_does_not_wait_for_a_former_owner_that_has_handed_off(network):
    """The survivors have just lost shards to the victim, and no view has been settled since."""
    held, client = await start_service(network, 2)
    first = next(iter(held))
    export = rapid.singleton(first, forever, name="", drain=forever, handoff_timeout=60)
    export = Held(network, first, export)
    await network.until(lambda: export.block.token)
    ending = asyncio.create_task(export.end())
    victim = await network.add()
    block = Held(network, victim, counters(victim)).block
    await network.until(lambda: block.running)
    await client.expect_all()
    await network.crash(victim)
    await network.until(lambda: victim.endpoint not in client.member.view)
    assert (await client.add())[1] < 1.25 * network.settings.lease
    assert not ending.done()


@pytest.mark.parametrize("side", ["sender", "receiver"])
@virtual
async def test_a_crash_during_a_hand_off_costs_one_lease(network, side):
    held, client = await start_service(network, 4, saving=1.0)
    sender, other, *_ = held
    victim = sender if side == "sender" else other
    ending = asyncio.create_task(held[sender].end())
    await asyncio.sleep(0.9)
    await network.crash(victim, silent=True)
    await network.until(lambda: victim.endpoint not in client.member.view)
    assert (await client.add())[1] < 1.25 * network.settings.lease
    ending.cancel()


@virtual
async def test_a_slow_save_is_not_overtaken_by_the_next_owner(network):
    held, client = await start_service(network, saving=8.0)
    ending = asyncio.create_task(next(iter(held.values())).end())
    await asyncio.sleep(0.5)
    await client.expect_all(within=8.5)
    await ending


@virtual(settings=rapid.Settings(lease=33))
async def test_a_drain_has_a_long_lease_by_default(network):
    drained = []

    async def drain(shard, token):
        await asyncio.sleep(24)
        drained.append(shard)

    (member,) = await network.start(1)
    async with rapid.shards(member, ["a"], forever, name="", drain=drain) as block:
        await network.until(lambda: block.running, timeout=100)
    assert drained == ["a"]


@virtual(settings=rapid.Settings(lease=4))
async def test_a_voter_that_is_back_in_its_seat_after_a_suspension_delays_no_failover(network):
    members = await network.start(3, durable=True)
    for member in members:
        Held(network, member, counters(member))
    client = await Client.start(network)
    await client.expect_all(within=10)
    _, stopped, victim = members
    network.suspend(stopped)
    await network.until(lambda: stopped.endpoint not in client.member.view)
    await asyncio.sleep(4)
    network.resume(stopped)
    await network.until(lambda: stopped.endpoint in client.member.view)
    await asyncio.sleep(1)
    await network.crash(victim)
    await network.until(lambda: victim.endpoint not in client.member.view)
    assert (await client.add())[1] < 4.6


@virtual(seeds=3)
async def test_a_save_that_uses_all_its_time_arrives_although_views_pass(network):
    """So little time is left that no owner could be skipped, but the shard has had only one next owner."""
    held, client = await start_service(network, 2, saving=6.0, handoff_timeout=2)
    ending = asyncio.create_task(next(iter(held.values())).end())
    await asyncio.sleep(1)
    await client.member.update(metadata={"a": "later view"})
    await client.expect_all(within=6.0)
    await ending


@virtual(settings=rapid.Settings(lease=2))
async def test_a_voter_may_leave_just_after_another_was_suspended(network):
    held, client = await start_service(network)
    _, stopped, leaver = held
    network.suspend(stopped)
    await asyncio.sleep(3.0)
    network.resume(stopped)
    await asyncio.sleep(0.5)
    assert stopped.stats["suspensions"] == 1
    await leaver.leave()
    for _ in range(8):
        await client.expect_all()
        await asyncio.sleep(0.5)


@pytest.mark.parametrize(("old_drains", "new_drains"), [(True, False), (False, True), (True, True)])
@virtual
async def test_a_deploy_that_adds_or_removes_a_drain_leaves_no_shard_idle(network, old_drains, new_drains):
    async def drain(shard, token):
        pass

    async def start(drains):
        member = await network.add()
        return Held(
            network, member, rapid.shards(member, SHARDS, forever, name="", drain=drain if drains else None)
        )

    old = await start(old_drains)
    await network.until(lambda: old.block and len(old.block.running) == SHARDS)
    new = await start(new_drains)
    await network.until(lambda: len(old.block.running) < SHARDS)
    await network.until(lambda: len(old.block.running) + len(new.block.running) == SHARDS, timeout=1.0)
