"""Each fault ends by itself, links lose packets as TCP does, and programs stop and restart."""

import asyncio
from itertools import combinations
from math import inf

import pytest

import rapid
from rapid.testing import Network, virtual


class Log:
    """A remote service that notes when each entry arrives."""

    def __init__(self, network):
        self.network, self.entries = network, []

    def append(self, entry):
        self.entries.append((entry, self.network.now))
        return self.entries

    async def refuse(self):
        raise PermissionError("no")


async def reaches(network, member, remote):
    task = network.spawn(member, remote.append(None))
    return bool((await asyncio.wait([task], timeout=0.1))[0])


@virtual
async def test_the_end_of_one_cut_leaves_the_others(network) -> None:
    log, a, b = network.remote(Log(network)), network.address(), network.address()
    first, second, third = network.isolate(a), network.cut(a, None), network.isolate(b)
    first.end()
    assert not await reaches(network, a, log)
    second.end()
    second.end()
    assert await reaches(network, a, log)
    assert not await reaches(network, b, log)
    network.heal()
    assert await reaches(network, b, log)
    assert third.began < second.ended < third.ended < inf
    with network.partition(b):
        third.end()
        assert not await reaches(network, b, log)
    assert await reaches(network, b, log)


@virtual
async def test_links_and_clocks_return_to_what_the_other_faults_have_set(network) -> None:
    log, a = network.remote(Log(network)), network.address()

    async def measure(action):
        began = network.now
        await network.spawn(a, action)
        return pytest.approx(network.now - began, abs=0.003)

    slow, slower = network.link(latency=0.1), network.link(a, latency=0.5, both=True)
    assert await measure(log.append(1)) == 1.0
    slow.end()
    assert await measure(log.append(1)) == 1.0
    slower.end()
    assert await measure(log.append(1)) == 0.0
    with network.drift(a, 2), network.jump(a, 60):
        with network.drift(a, 4):
            assert await measure(asyncio.sleep(4)) == 1.0
        assert await measure(asyncio.sleep(4)) == 2.0
    assert await measure(asyncio.sleep(4)) == 4.0
    assert (network.wall_clock(a) - network.wall_clock()).total_seconds() == pytest.approx(5, abs=0.01)


@virtual
async def test_a_process_goes_on_when_its_last_pause_has_ended(network) -> None:
    a = network.address()
    pauses = [network.suspend(a), network.block(a, 100), network.suspend(a, sleep=True)]
    task = network.spawn(a, asyncio.sleep(0))
    for pause in pauses:
        await asyncio.sleep(1)
        assert not task.done()
        pause.end()
    await asyncio.wait_for(task, 0.001)


@virtual
async def test_the_end_of_a_crash_starts_the_program_and_an_old_pause_spares_it(network) -> None:
    a, _, c = await network.start(3)
    old_pause, crash = network.suspend(c), await network.crash(c, silent=True)
    await network.until(lambda: a.view.size == 2)
    crash.end()
    await network.until(lambda: a.view.size == 3)
    network.suspend(c)
    old_pause.end()
    await network.until(lambda: a.view.size == 2)


@virtual
async def test_a_lost_packet_delays_its_connection_and_loses_nothing(network) -> None:
    log = Log(network)
    remote, a, sent = network.remote(log), network.address(), []
    network.link(a, loss=0.2)
    for number in range(300):
        sent.append(network.now)
        await network.spawn(a, remote.append(number))
    assert [entry for entry, _ in log.entries] == list(range(300))
    timeouts = [round((at - began) / 0.204) for (_, at), began in zip(log.entries, sent, strict=True)]
    assert 220 < timeouts.count(0) < 260
    assert {0, 1, 3} <= set(timeouts) <= {0, 1, 3, 7, 15, 31}


@virtual
async def test_calls_survive_some_loss_and_total_loss_gets_a_member_evicted(network) -> None:
    a, b, c = await network.start(3)

    async def handle(shard, payload, token):
        return payload

    async with rapid.shards(a, 1, name="", handle=handle), rapid.shards(b, 1, name="") as block:
        with network.link(loss=0.05):
            for size in 20 * [10, 200_000]:
                assert len(await block.call(0, bytes(size))) == size
        assert a.view.size == 3
    with network.link(c, loss=1, both=True):
        await network.until(lambda: a.view.size == 2)
        await asyncio.sleep(40)
    await network.until(lambda: a.view.size == 3, 20)


@pytest.mark.parametrize(("fate", "arrives"), [("cancel", True), ("crash", True), ("power", False)])
@virtual
async def test_a_held_write_arrives_after_its_caller_has_gone(network, fate, arrives) -> None:
    log = Log(network)
    remote, a = network.remote(log), network.address()
    with pytest.raises(PermissionError):
        await network.spawn(a, remote.refuse())
    with network.isolate(a):
        write = network.spawn(a, remote.append(entry := ["late"]))
        await asyncio.sleep(5)
        entry.clear()
        write.cancel() if fate == "cancel" else await network.crash(a, silent=fate == "power")
        assert not log.entries
    await asyncio.sleep(1)
    assert [entry for entry, _ in log.entries] == arrives * [["late"]]


@pytest.mark.parametrize("which", [one for size in (1, 2, 3) for one in combinations((2, 1, 0), size)])
@virtual
async def test_members_that_restart_together_end_in_one_cluster(network, which) -> None:
    members = list(await network.start(3, cluster_name="shop", metadata={"role": "x"}))
    await asyncio.sleep(1)
    await network.crash(*(members[index] for index in which))
    await asyncio.gather(*(network.restart(members[index]) for index in which))
    await network.until(lambda: all(one.view.size == 3 and one.status.is_ready for one in network.members))
    await network.until(lambda: len({one.view.digest for one in network.members}) == 1, 1)
    assert [one.me.metadata["role"] for one in network.members] == 3 * ["x"]


@virtual
async def test_members_restart_although_the_founder_stays_down(network) -> None:
    a, b, c = await network.start(3)
    d = await network.add(votes=False)
    await network.crash(a, b, c, d)
    d, c, b = await asyncio.gather(*map(network.restart, (d, c, b)))
    await network.until(lambda: b.view.size == c.view.size == d.view.size == 3)


@pytest.mark.first_case
@pytest.mark.parametrize("way", ["app", "launch"])
@virtual
async def test_a_stop_hands_the_state_off_and_leaves(network, way) -> None:
    restored, seeds = [], [network.address() for _ in range(3)]

    async def save(shard):
        return b"state"

    async def restore(shard, state):
        restored.append(state)

    async def app(cluster):
        async with rapid.shards(
            cluster, 9, lambda *_: asyncio.Event().wait(), name="", save=save, restore=restore
        ):
            await asyncio.Event().wait()

    async def main(address):
        async with rapid.Cluster(address, seeds=seeds) as cluster:
            await app(cluster)

    for address in seeds:
        await network.add(address, app=app) if way == "app" else network.launch(main, address)
    await asyncio.sleep(10)
    restored.clear()
    for address in seeds:
        await network.stop(address)
        assert network.status(address) is None
        await network.restart(address)
        await asyncio.sleep(3)
    assert len(restored) >= 9
    assert set(restored) == {b"state"}
    assert "failed=" not in network.timeline()


async def test_a_partition_in_real_time_ends_by_itself() -> None:
    async with Network() as network:
        a, b = await network.start(2)
        with network.partition(b):
            update = asyncio.create_task(b.update(metadata={"x": "y"}))
            assert not (await asyncio.wait([update], timeout=0.1))[0]
        await update
        await network.until(lambda: a.view.member(b.endpoint).metadata.get("x"))
