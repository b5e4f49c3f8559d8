"""However long the work of its callbacks takes, ``watch`` keeps it in order and stays close to the view."""

import asyncio
import itertools
import random
import threading
from collections import defaultdict
from operator import itemgetter

import pytest

import rapid
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings
from tests.support.markers import SLOW, slow_except
from tests.support.waiting import wait_until

SHORT = (0.0, 0.3, 1.0, 2.0, 2.9)
LONG = (3.5, 8.0, 1000.0)


def list_events(change):
    kinds = "removed", "joined"
    return [(one.endpoint, kind, one.node_id) for kind in kinds for one in getattr(change, kind)]


def count_late_warnings(network):
    return sum("futures end" in one["remedy"] for one in find_warnings(network, "has fallen behind"))


@pytest.mark.parametrize("has_batch", [pytest.param(False, marks=SLOW), True])
@virtual
async def test_slow_futures_hide_no_short_lived_member(network, has_batch):
    (watcher, *_), calls, expected = await network.start(3), [], []

    def write(*events):
        calls.extend(events)
        return asyncio.gather(asyncio.sleep(2))

    watcher.watch(
        joined=lambda one: write(("joined", one.node_id)),
        removed=lambda one: write(("removed", one.node_id)),
        batch=(lambda _: write()) if has_batch else None,
    )
    for _ in range(12):
        worker = await network.add()
        expected += [("joined", worker.node_id), ("removed", worker.node_id)]
        await worker.leave()
    await asyncio.sleep(60)
    assert calls[3:] == expected
    assert count_late_warnings(network) == 1


@pytest.mark.slow
@pytest.mark.parametrize("durations", [SHORT, SHORT * 3 + LONG, LONG], ids=["short", "mixed", "long"])
@pytest.mark.parametrize("churn", ["rare", "new addresses", "same addresses"])
@virtual(seeds=2)
async def test_futures_of_any_duration_keep_order_and_pace(network, durations, churn):
    (watcher, *others), chance = await network.start(4), random.Random(network.seed)
    arrivals, calls, pool, begun = {}, [], {}, defaultdict(list)

    def write(key):
        loop, seconds = asyncio.get_running_loop(), chance.choice(durations) * chance.uniform(0.9, 1)
        begun[key].append((network.now, seconds))
        loop.call_later(seconds, (future := loop.create_future()).set_result, None)
        return future

    def store(member):
        pool[member.endpoint] = member
        return write(member.node_id)

    def remove(member):
        del pool[member.endpoint]
        return write(member.node_id)

    def batch(change):  # the last call of its view, and so the latest
        assert set(pool.values()) == set(change.view.members)
        reported.extend(list_events(change))
        calls.append((change.view.version, network.now))
        return write(None)

    happened, reported = [], []
    watcher.subscribe(lambda change: happened.extend(list_events(change)))
    watcher.subscribe(lambda change: arrivals.setdefault(change.view.version, network.now) and None)
    watcher.watch(joined=store, updated=store, removed=remove, batch=batch)
    for step in range(30):
        if step == 15 if churn == "rare" else chance.random() < 0.3:
            await (leaver := others.pop(chance.randrange(3))).leave()
            others.append(await network.add(leaver.endpoint if churn != "new addresses" else None))
        else:
            await chance.choice(others).update(metadata={"step": str(step)})
        await asyncio.sleep(chance.choice((0, 0, 0.1, 0.5, 2)))
    await asyncio.sleep(60)

    assert sorted(reported, key=itemgetter(0)) == sorted(happened, key=itemgetter(0))  # a stable sort
    assert (set(pool.values()), watcher.stats["callbacks_failed"]) == (set(watcher.view.members), 0)
    delay = max(next(at for seen, at in calls if seen >= view) - since for view, since in arrivals.items())
    assert delay < 10 or churn != "rare"
    assert count_late_warnings(network) == (delay >= 10)
    for futures in begun.values():
        for (start, seconds), (following, _) in itertools.pairwise(futures):
            assert following - start > min(seconds, 3) - 0.001


@pytest.mark.parametrize(
    "callbacks", slow_except(["batch", "joined removed", "joined removed batch"], "joined removed")
)
@pytest.mark.parametrize("keeps_address", [False, True])
@virtual
async def test_slow_futures_keep_up_with_a_rolling_restart(network, callbacks, keeps_address):
    (watcher, *replicas), left_at, delays = await network.start(11), {}, {}

    def write(*removed):
        delays.update((one.node_id, network.now - left_at[one.node_id]) for one in removed)
        return asyncio.gather(asyncio.sleep(2))

    known = {"joined": lambda _: write(), "removed": write, "batch": lambda change: write(*change.removed)}
    watcher.watch(**{name: known[name] for name in callbacks.split()})
    for replica in replicas:
        left_at[replica.node_id] = network.now
        await replica.leave()
        await network.add(replica.endpoint if keeps_address else None)
        await asyncio.sleep(0.3)
    await asyncio.sleep(30)
    assert delays.keys() == left_at.keys()
    assert max(delays.values()) < 10


@pytest.mark.parametrize("wrap", [asyncio.gather, lambda coroutine: coroutine], ids=["future", "coroutine"])
@pytest.mark.parametrize(("seconds", "keeps_up"), [(0.25, True), (1, False)])
@virtual
async def test_only_a_watcher_whose_futures_fall_behind_skips_views(network, wrap, seconds, keeps_up):
    (watcher, leaver), changes = await network.start(2), []
    first = watcher.view.version
    watcher.watch(batch=lambda change: changes.append(change) or wrap(asyncio.sleep(seconds)))
    for step in range(9):
        await watcher.update(metadata={"step": str(step)})
    await leaver.leave()
    keeps_up |= wrap is not asyncio.gather  # only the waits for futures merge views
    await network.until(lambda: changes[-1].view.size == 1, timeout=12 if keeps_up else 6)
    assert (len(changes) == watcher.view.version - first + 1) == keeps_up
    assert [gone.left for gone in changes[-1].removed] == [True]
    assert len(find_warnings(network, "has fallen behind")) == (not keeps_up)


@virtual
async def test_a_restart_waits_for_the_future_of_its_removal(network):
    (watcher, other, _), steps = await network.start(3), []

    async def write(step):
        steps.append(await asyncio.sleep(2.9 if step == "removed" else 0, step))

    watcher.watch(
        joined=lambda _: asyncio.gather(write("joined")), removed=lambda _: asyncio.gather(write("removed"))
    )
    for _ in range(2):
        await other.leave()
        other = await network.add(other.endpoint)
    await asyncio.sleep(10)
    assert steps[3:] == ["removed", "joined"] * 2


@virtual
async def test_merged_views_still_report_a_restart_at_the_same_address(network):
    (watcher, other, _), calls, release = await network.start(3), [], asyncio.Event()

    def batch(_):
        return asyncio.gather(release.wait())

    watcher.watch(
        joined=lambda one: calls.append(("joined", one.node_id)),
        removed=lambda one: calls.append(("removed", one.node_id)),
        batch=batch,
    )
    for step in range(2):
        await other.update(metadata={"step": str(step)})
    await other.leave()
    await (visitor := await network.add()).leave()
    successor = await network.add(other.endpoint)
    await asyncio.sleep(4)
    release.set()
    await asyncio.sleep(1)
    visit = ("joined", visitor.node_id), ("removed", visitor.node_id)
    assert calls[3:] == [("removed", other.node_id), *visit, ("joined", successor.node_id)]


@virtual
async def test_merged_views_match_the_view_after_an_eviction(network):
    (watcher, leaver, *others), pool, release = await network.start(4), set(), asyncio.Event()
    former = watcher.me
    # the future allows a merge, and the coroutine then holds up the calls until after the eviction
    results = iter([asyncio.gather(release.wait()), release.wait()])
    watcher.watch(joined=pool.add, removed=pool.remove, batch=lambda _: next(results, None))
    await watcher.update(metadata={"step": "1"})
    network.isolate(watcher)
    await network.until(lambda: former not in others[0].view)
    await leaver.leave()
    network.heal()
    await network.until(lambda: watcher.node_id != former.node_id and watcher.view == others[0].view)
    await (await network.add()).leave()
    await asyncio.sleep(4)
    release.set()
    await network.until(lambda: pool == set(watcher.view.members), timeout=0.1)
    assert not watcher.stats["callbacks_failed"]
    assert find_warnings(network, "has fallen behind"), "no views were merged"


@virtual
async def test_views_that_wait_for_a_cancelled_job_are_not_merged(network):
    members, sizes = await network.start(3, metadata={"role": "worker"}), []
    (leader,) = (member for member in members if member.me == member.view.leader())

    async def job(token):
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(4)

    async with rapid.singleton(leader, job, role="worker"):
        await asyncio.sleep(2)
        leader.watch(batch=lambda change: sizes.append(change.view.size))
        await leader.update(metadata={"role": "spare"})
        await (await network.add()).leave()
        await asyncio.sleep(20)
    assert sizes[-2:] == [4, 3]


@virtual
async def test_a_lasting_future_does_not_end_the_order_of_other_callbacks(network):
    (watcher, *others), calls, loop = await network.start(5), [], asyncio.get_running_loop()
    lasting = {}

    def removed(member):
        lasting.pop(member).set_result(None)
        calls.append("begun")
        loop.call_later(0.5, (written := loop.create_future()).set_result, None)
        written.add_done_callback(lambda _: calls.append("written"))
        return written

    watcher.watch(
        joined=lambda member: lasting.setdefault(member, loop.create_future()),
        removed=removed,
        batch=lambda _: calls.append("batch"),
    )
    await asyncio.sleep(30)
    await asyncio.gather(*map(network.crash, others[2:]))
    await asyncio.sleep(30)
    assert calls == ["batch", "begun", "written", "begun", "written", "batch"]


def test_a_watcher_on_a_thread_that_falls_behind_sees_each_view(monkeypatch):
    versions, release = [], threading.Event()
    monkeypatch.setattr("rapid._member.runtime.slow_subscribers.MERGE_AFTER", 0)  # any delay counts as late
    with rapid.blocking.Cluster("127.0.0.1:0") as member:
        member.watch(batch=lambda change: versions.append(change.view.version) or release.wait(30))
        wait_until(lambda: versions)
        for step in range(3):
            member.update(metadata={"step": str(step)})
        release.set()
        wait_until(lambda: versions[-1] == member.view.version)
    assert versions == [1, 2, 3, 4]
