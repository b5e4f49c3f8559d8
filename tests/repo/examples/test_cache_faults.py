"""The cache example loses no acknowledged write, unless all its holders are killed. In virtual time."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count

import pytest

import rapid
from examples import cache
from rapid.testing import VirtualNetwork, virtual
from rapid.testing.nemesis import KINDS
from tests.support.markers import verify_except

from .cache_service import Service


@asynccontextmanager
async def under_load(service, keys):
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(service.keep_writing(keys)), group.create_task(service.keep_checking())]
        yield
        for task in tasks:
            task.cancel()


async def replace_all(network, service):
    """Roll out as a Deployment does: the next replica starts while the last one still drains."""
    async with asyncio.TaskGroup() as stops:
        for old in list(service.programs):
            new = str(service.launch().endpoint)
            await network.until(lambda new=new: any(replica.address == new for replica in service.running))
            await asyncio.sleep(network.random.uniform(0, 0.3))
            stops.create_task(network.stop(old))
            service.programs.remove(old)


async def survive_random_faults(network):
    service = Service(network)
    network.link(latency=(0.001, 0.02))
    await service.start(5)
    keys = await service.fill(60)

    async def sickness(address, seconds):
        service.sick.add(address)
        await asyncio.sleep(seconds)
        service.sick.discard(address)

    async with under_load(service, keys[:30]):
        await network.inject_faults(60, kinds=KINDS | {sickness: 2})
        await network.until(lambda: len(cache.ring_of(service.running[0].cache.view).members) == 5)
        errors = len(service.errors)
        await replace_all(network, service)
    await service.check_at_rest()
    assert not service.misdated or any(fault.kind in ("jump", "drift") for fault in network.faults)
    assert len(service.errors) == errors, "without faults, each drain finishes"
    return service


@pytest.mark.parametrize("seed", verify_except(range(200), 0, 1, 2))
def test_keys_and_values_survive_random_faults_and_a_rollout(seed):
    VirtualNetwork(seed=seed, patch_time=True, shrink=False).run(survive_random_faults)


@virtual(patch_time=True)
async def test_a_sickness_of_all_costs_no_copy(network):
    service = Service(network)
    await service.start(3)
    keys = await service.fill(30)
    for replica in service.running:
        service.sick.add(replica.address)
        await asyncio.sleep(5)
        assert all(sum(key in one.cache.entries for one in service.running) >= 2 for key in keys)
    assert not cache.ring_of(replica.cache.view).members
    assert not await service.write("refused")
    service.sick.clear()
    await network.until(lambda: len(cache.ring_of(replica.cache.view).members) == 3)
    await service.check_at_rest()


@virtual(patch_time=True)
async def test_a_healed_partition_brings_back_its_keys_and_the_later_writes_of_each_side(network):
    service = Service(network)
    programs = await service.start(5)
    keys = await service.fill(60)
    inside, *_, outside = service.running
    with network.isolate(*programs[:2]):
        await network.until(lambda: outside.cache.view.size == 3)
        assert any(service.find_winner(key) not in outside.cache.entries.values() for key in keys)
        assert all([await service.write(key, outside) for key in keys[:40]])
        assert any(await asyncio.gather(*(service.write(key, inside) for key in keys[20:40])))
    await network.until(
        lambda: all(len(cache.ring_of(one.cache.view).members) == 5 for one in service.running)
    )
    await service.check_at_rest()
    assert not service.excused


@pytest.mark.slow
@virtual(patch_time=True)
async def test_a_slow_rollout_with_overlapping_drains_writes_and_steady_updates_loses_nothing(network):
    async def update_steadily(member):
        for number in count():
            await member.update(set={"number": str(number)})
            await asyncio.sleep(0.5)

    service = Service(network)
    await service.start(4)
    keys = await service.fill(100, padding=20_000)
    network.link(latency=0.02, bandwidth=1e6)
    await network.add(seeds=[service.running[0].address], app=update_steadily)
    async with under_load(service, keys[:30]):
        await replace_all(network, service)
    assert not service.errors
    await service.check_at_rest()


@pytest.mark.slow
@virtual(patch_time=True)
async def test_single_crashes_just_after_joins_lose_nothing(network):
    service = Service(network)
    programs = await service.start(4)
    await service.fill(30)
    for program in programs:
        service.launch()
        await asyncio.sleep(network.random.uniform(0, 0.3))
        await network.crash(program)
        await service.check_at_rest()
    assert not service.excused


@virtual(patch_time=True)
async def test_a_write_replaces_one_from_a_clock_that_is_ahead(network):
    service = Service(network)
    ahead, _ = await service.start(2)
    network.jump(ahead, 3600)
    for replica in service.running:
        assert await service.write("key", replica)
    await service.check_at_rest()


@virtual(patch_time=True)
async def test_a_write_waits_for_the_owner_that_alone_has_the_previous_one(network):
    service = Service(network)
    _, holder = await service.start(2)
    network.jump(holder, 3600)
    assert await service.write("key", service.running[1])
    writer = service.running[0]
    writer.cache.entries["key"] = cache.MISSING  # as on a new owner
    network.block(holder, cache.CALL_TIMEOUT + 1)
    assert await service.write("key", writer)
    await service.check_at_rest()
    assert not service.misdated


@virtual(patch_time=True)
async def test_a_write_returns_only_when_both_owners_hold_it(network):
    service = Service(network)
    await service.start(2)
    writer, behind = service.running
    behind.cache.view = replace(behind.cache.view, version=1)  # so it answers reads, and refuses copies
    assert not await service.write("key", writer)


@pytest.mark.parametrize("obstacle", ["last replica", "sick successor", "cut off"])
@virtual(patch_time=True)
async def test_a_drain_that_cannot_finish_raises(network, obstacle):
    service = Service(network)
    stopping, *others = await service.start({"last replica": 1, "sick successor": 2, "cut off": 3}[obstacle])
    await service.fill(10)
    if obstacle == "cut off":
        network.isolate(stopping)
    else:
        service.sick.update(str(other.endpoint) for other in others)
    await asyncio.sleep(15)
    await network.stop(stopping)
    assert len(service.errors) == 1


@virtual(patch_time=True)
async def test_the_last_replica_hands_off_to_a_successor_that_starts_during_its_drain(network):
    service = Service(network)
    (last,) = await service.start(1)
    await service.fill(10)
    stopping = asyncio.create_task(network.stop(last))
    await asyncio.sleep(5)
    service.launch()
    assert not (await stopping).killed
    assert not service.errors
    service.check()


@virtual(patch_time=True)
async def test_an_evicted_replica_that_returns_during_its_drain_hands_off(network):
    service = Service(network)
    stopping, *_ = await service.start(3)
    await service.fill(10)
    with network.cut(stopping, None):
        await network.until(lambda: network.status(stopping).state is rapid.MemberState.EVICTED)
        stop = asyncio.create_task(network.stop(stopping))
        await asyncio.sleep(1)
    assert not (await stop).killed
    assert not service.errors
    await service.check_at_rest()


@virtual(patch_time=True)
async def test_the_oracle_notices_a_replica_that_drops_unconfirmed_keys(network, monkeypatch):
    async def send_nothing(self, view, owner, keys):
        for key in keys:
            self.confirmed[key].add(owner.node_id)

    monkeypatch.setattr(cache.Cache, "send", send_nothing)
    service = Service(network)
    await service.start(3)
    await service.fill(10)
    await replace_all(network, service)
    with pytest.raises(AssertionError):
        service.check()


@asynccontextmanager
async def by_hand(network):
    """Yield three replicas without their tasks, and a key that the first holds but does not own."""
    members = await network.start(3, metadata={"role": "cache"})
    replicas = [cache.Cache(member) for member in members]
    ring = cache.ring_of(members[0].view)
    key = next(key for key in map(str, count()) if members[0].me not in ring.owners(key))
    async with replicas[0].peers, replicas[1].peers, replicas[2].peers:
        replicas[0].entries[key], replicas[0].confirmed[key] = cache.Entry(1, "old"), set()
        yield replicas, key


@virtual
async def test_an_owner_confirms_only_in_the_senders_view(network):
    async with by_hand(network) as ((sender, owner, _), key):
        owner.view = await owner.cluster.update(remove=["role"])
        await sender.send(sender.view, owner.cluster.me, [key])
        assert not sender.confirmed[key]


@pytest.mark.parametrize("change", [None, "value", "view"])
@virtual
async def test_a_confirmation_does_not_count_after_a_change_during_its_call(network, change):
    async with by_hand(network) as ((sender, owner, _), key):
        later = await sender.cluster.update(set={"any": "thing"})
        sending = asyncio.create_task(sender.send(sender.view, owner.cluster.me, [key]))
        await asyncio.sleep(0)
        if change == "value":
            sender.entries[key] = cache.Entry(2, "new")
        elif change == "view":
            sender.view = later
        await sending
        assert bool(sender.confirmed[key]) is (change is None)


@pytest.mark.parametrize("skips", [False, True])
@virtual
async def test_a_confirmation_lapses_if_its_owner_has_lost_the_key_in_any_view(network, skips):
    async with by_hand(network) as ((sender, owner, _), key):
        await sender.send(sender.view, owner.cluster.me, [key])
        async with asyncio.TaskGroup() as tasks:
            following = None if skips else tasks.create_task(sender.follow())
            await owner.cluster.update(remove=["role"])
            await owner.cluster.update(set={"role": "cache"})
            await asyncio.sleep(1)
            following = following or tasks.create_task(sender.follow())
            await network.until(lambda: sender.view == owner.cluster.view)
            following.cancel()
        assert not sender.confirmed[key]
