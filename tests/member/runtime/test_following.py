"""``views()`` and ``watch()`` arrive at the member's view, whatever happened on the way."""

import asyncio
import queue
import threading
from collections import Counter
from contextlib import aclosing
from random import Random

import pytest

import rapid
from rapid import Settings, blocking
from rapid.testing import VirtualNetwork, virtual


class Replay:
    """Applies the callbacks strictly: a call that does not fit the earlier ones is a fault."""

    def __init__(self, cluster, pause=lambda: 0):
        self.members, self.batched, self.faults, self.calls = {}, {}, [], []
        self._pause = pause
        self.stop = cluster.watch(
            joined=self.joined, removed=self.removed, updated=self.updated, batch=self.batch
        )

    async def joined(self, member):
        self._note("joined", member, member.endpoint not in self.members)
        self.members[member.endpoint] = member
        await asyncio.sleep(self._pause())

    def removed(self, member):
        self._note("removed", member, self.members.pop(member.endpoint, None) == member)

    def updated(self, member):
        known = self.members.get(member.endpoint)
        self._note("updated", member, known and known.node_id == member.node_id and known != member)
        self.members[member.endpoint] = member

    async def batch(self, change):
        for removal in change.removed:
            del self.batched[removal.endpoint]
        self.batched |= {member.endpoint: member for member in (*change.joined, *change.updated)}
        if not self.members == self.batched == by_endpoint(change.view):
            self.faults.append(change)
        await asyncio.sleep(self._pause())

    def _note(self, kind, member, fits):
        self.calls.append((kind, member.endpoint))
        if not fits:
            self.faults.append((kind, member))


def by_endpoint(view):
    return {member.endpoint: member for member in view.members}


def replay_random_faults(seed):
    """Run one world, check all its readers, and return how often the hard cases occurred."""
    random, seen, readers = Random(seed), Counter(), {}

    async def collect(cluster, views, newest_only):
        async for view in cluster.views(newest_only=newest_only):
            views.append(view)
            await asyncio.sleep(random.choice([0, 0, 3]))

    async def app(cluster):
        cluster._feed.buffer = random.choice([1, 2, 1024])
        replay, all_views, newest = Replay(cluster, lambda: random.choice([0, 0, 2])), [], []
        readers[cluster] = replay, all_views, newest
        cluster.subscribe(lambda change: seen.update([type(change).__name__]))
        await asyncio.gather(collect(cluster, all_views, False), collect(cluster, newest, True))

    async def update(network):
        while True:
            await asyncio.sleep(random.uniform(0, 4))
            member = random.choice(network.members)
            network.spawn(member, update_quietly(member, {"n": str(random.random())}))

    async def main(network):
        for _ in range(5):
            await network.add(app=app, cluster_name="world")
        updating = asyncio.create_task(update(network))
        first, *_, evicted = network.members
        with network.isolate(evicted):
            await network.until(lambda: first.view.size == 4, timeout=120)
        await network.until(lambda: evicted.view.size == 5 and evicted.view == first.view, timeout=120)
        await network.inject_faults(20, kinds=["crash", "restart", "suspend", "partition"], longest=15)
        updating.cancel()
        survivors = random.sample(network.members, 2)
        await network.crash(*(member for member in network.members if member not in survivors))
        await network.spawn(survivors[0], survivors[0].force_new_cluster())
        await asyncio.sleep(40)
        for cluster in survivors:
            replay, all_views, newest = readers[cluster]
            assert cluster.view.size == 2
            assert replay.members == replay.batched == by_endpoint(cluster.view)
            assert all_views[-1] == newest[-1] == cluster.view
        for cluster, (replay, *lists) in readers.items():
            assert (replay.faults, cluster.stats["callbacks_failed"]) == ([], 0)
            assert all(len({view.digest for view in views}) == len(views) for views in lists)
            seen.update(kind for kind, _ in replay.calls)

    VirtualNetwork(seed=seed).run(main)
    return seen


async def update_quietly(member, metadata):
    await asyncio.gather(member.update(metadata=metadata), return_exceptions=True)


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 15), marks=pytest.mark.verify)], ids=str)
def test_callbacks_and_views_add_up_through_faults_overflows_and_new_clusters(seeds):
    seen = sum(map(replay_random_faults, seeds), Counter())
    assert seen.keys() >= {"ViewGap", "Evicted", "joined", "removed", "updated"}


@virtual
async def test_a_process_that_restarts_during_a_gap_is_removed_before_it_joins(network):
    first, restarted, _, _, watcher = await network.start(5)
    replay = Replay(watcher)
    await asyncio.sleep(5)
    assert replay.calls == [("joined", endpoint) for endpoint in watcher.view.endpoints]
    replay.calls.clear()
    with network.isolate(watcher):
        await network.until(lambda: first.view.size == 4)
        await network.crash(restarted)
        await network.restart(restarted)
    await network.until(lambda: len(replay.calls) == 4, timeout=60)
    assert [kind for kind, _ in replay.calls] == ["removed", "removed", "joined", "joined"]
    assert {endpoint for _, endpoint in replay.calls} == {restarted.endpoint, watcher.endpoint}


@virtual
async def test_a_batch_has_a_whole_cut_and_tells_a_leave_from_a_failure(network):
    watcher, leaver, *others = await network.start(7)
    batches = []
    watcher.watch(batch=batches.append)
    await asyncio.sleep(5)
    await leaver.leave()
    await network.crash(*others[:2], silent=True)
    await asyncio.sleep(15)
    assert len(batches[0].joined) == 7
    assert [[gone.left for gone in batch.removed] for batch in batches] == [[], [True], [False, False]]


@virtual
async def test_without_updated_a_removal_names_the_member_as_it_joined(network):
    watcher, other = await network.start(2, metadata={"url": "old"})
    members = set()
    watcher.watch(joined=members.add, removed=members.remove)
    await other.update(metadata={"url": "new"})
    await other.leave()
    await asyncio.sleep(1)
    assert members == {watcher.me}


@virtual
async def test_an_offer_of_work_is_no_update_of_the_member(network):
    [member] = await network.start(1)
    updated = []
    member.watch(updated=updated.append)
    async with rapid.shards(member, 1, lambda *_: asyncio.Event().wait(), name=""):
        await asyncio.sleep(1)
        assert (bool(member.view.offers), updated) == (True, [])


@virtual
async def test_a_watch_may_begin_before_the_start_and_end_within_a_view(network):
    first, _ = await network.start(2)
    member, joined = rapid.Cluster(network.address(), seeds=[first.endpoint]), []
    stop = member.watch(joined=lambda one: (joined.append(one), stop()))
    async with member:
        await asyncio.sleep(1)
        assert joined == [member.view.members[0]]


@virtual
async def test_a_slow_reader_gets_every_view_or_only_the_newest(network):
    [member] = await network.start(1)
    every, newest = member.views(), member.views(newest_only=True)
    for number in range(3):
        await member.update(metadata={"n": str(number)})
    assert (await anext(newest)).version == 4
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(newest), 1)
    await member.update(metadata={})
    async with aclosing(newest):
        assert (await anext(newest)).version == 5
    await member.close()
    assert [view.version async for view in every] == [1, 2, 3, 4, 5]


def test_threads_get_the_same_views_and_calls():
    calls, threads = queue.SimpleQueue(), set()

    def note(kind):
        return lambda member: (threads.add(threading.current_thread()), calls.put((kind, member.endpoint)))

    with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as first:
        first.watch(joined=note("joined"), removed=note("removed"), updated=note("updated"))
        every, newest = first.views(), first.views("10ms", newest_only=True)
        with blocking.Cluster("127.0.0.1:0", seeds=[first.endpoint], settings=Settings.local()) as second:
            second.update(metadata={"a": "b"})
        last = first.wait_for(predicate=lambda view: view.version == 4, timeout=30)
        assert next(newest) == last
        with pytest.raises(rapid.WaitTimeout):
            next(newest)
        assert first.update(metadata={"a": "b"}) == next(newest)
    assert [view.size for view in every] == [1, 2, 2, 1, 1]
    assert [calls.get(timeout=30) for _ in range(5)] == [
        ("joined", first.endpoint),
        *((kind, second.endpoint) for kind in ("joined", "updated", "removed")),
        ("updated", first.endpoint),
    ]
    assert len(threads - {threading.current_thread()}) == 1
