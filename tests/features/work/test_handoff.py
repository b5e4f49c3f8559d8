"""A planned hand-off gets the time that the application grants, for each shard on its own."""

import asyncio

from structlog.testing import capture_logs

import rapid

from .service import SETTINGS, forever, in_virtual_time


def first_choice(view):
    return rapid.HashRing([member for member in view.members if "first" in member.metadata] or view.members)


@in_virtual_time
async def test_a_slow_drain_outlasts_the_lease_and_holds_up_no_other_shard(lab):
    may_end, steps = asyncio.Event(), []

    async def drain(shard, token):
        if shard == 0 and slow.cluster.status.state is rapid.MemberState.LEAVING:
            lease = slow.cluster.lease
            first = lease.expires_at
            while lease.expires_at < first + SETTINGS.lease:
                await lease.renewed()
            steps.append("outlasted the lease")
            await may_end.wait()
            slow.counts[0] = 42

    slow = await lab.counter(drain=drain, handoff_timeout=60, ring=first_choice)
    await slow.cluster.update(metadata={"first": ""})
    heir = await lab.counter(ring=first_choice)
    await lab.steady([slow.block, heir.block], range(8))
    leaving = asyncio.create_task(slow.cluster.leave())
    await lab.until(lambda: steps and len(heir.block.running) == 7)
    assert 0 not in heir.block.running
    may_end.set()
    await leaving
    await lab.until(lambda: len(heir.block.running) == 8)
    assert heir.counts[0] == 42
    assert not slow.cluster.stats["drains_cut"]


@in_virtual_time
async def test_only_the_slow_shard_waits_and_its_cut_drain_is_reported(lab):
    blocked = asyncio.Event()

    async def drain(shard, token):
        if shard == slow_shard:
            await blocked.wait()

    names = [f"shard-{number}" for number in range(40)]
    first = await lab.counter(names=names, drain=drain, handoff_timeout=1.5, even=True)
    await lab.until(lambda: len(first.block.running) == 40)
    other = await lab.network.add()
    ring = rapid.HashRing([first.cluster.me, other.me])
    slow_shard = next(name for name in names if ring.owner(name) == other.me)
    first.counts[slow_shard] = 7
    with capture_logs() as logs:
        second = await lab.counter(other, names=names, even=True)
        await lab.until(lambda: len(second.block.running) == 20)
    assert second.restored[-1] == (slow_shard, b"7"), "it came last, and with its state"
    assert first.cluster.stats["drains_cut"] == 1
    assert first.cluster.stats["handoffs"] == 20
    [cut] = [entry for entry in logs if entry["event"] == "a drain was cut short"]
    assert (cut["item"], cut["reason"]) == (slow_shard, "handoff_timeout is 1.5 s")


@in_virtual_time
async def test_a_failed_save_is_reported_and_the_next_owner_restores_none(lab):
    async def save(shard):
        return "text"

    first = await lab.counter(names=2, save=save, even=True)
    await lab.until(lambda: len(first.block.running) == 2)
    with capture_logs() as logs:
        second = await lab.counter(names=2, even=True)
        await lab.until(lambda: second.restored)
    assert second.restored[0][1] is None
    assert first.cluster.stats["handoffs_failed"] == 1
    assert any("must be bytes" in str(entry.get("exc_info")) for entry in logs)


@in_virtual_time
async def test_state_waits_for_a_placement_that_names_the_next_owner(lab):
    async def place(view):
        return {"a": next((member.endpoint for member in view.members if "host" in member.metadata), None)}

    first = await lab.counter(await lab.network.add(metadata={"host": ""}), names=place)
    second = await lab.counter(names=place)
    assert await second.block.call("a", b"", timeout=30) == b"1"
    await first.cluster.update(metadata={})
    await lab.until(lambda: not first.counts and second.block.owner("a") is None)
    await second.cluster.update(metadata={"host": ""})
    assert await first.block.call("a", b"", timeout=30) == b"2"


@in_virtual_time
async def test_twin_blocks_that_only_drain_never_free_each_others_shards(lab):
    running, may_end = [], asyncio.Event()

    def blocks(cluster):
        async def slow(shard, token):
            assert shard not in running
            running.append(shard)
            try:
                await forever()
            finally:
                running.remove(shard)

        async def quick(shard, token):
            return

        yield rapid.shards(cluster, 2, slow, name="", drain=lambda *_: may_end.wait(), even=True, retry=None)
        yield rapid.shards(cluster, 2, forever, name="", drain=quick, even=True)

    a, b = await lab.network.start(2)
    # the first block of a member takes the hand-offs: here the quick one would send to the slow one
    mine = [await lab.enter(block) for block in reversed([*blocks(a)])]
    await lab.until(lambda: all(len(block.running) == 2 for block in mine))
    theirs = [await lab.enter(block) for block in blocks(b)]
    await lab.until(lambda: len(mine[0].running) == 1)
    await a.update(metadata={"a": "later view"})
    assert not theirs[0].running
    may_end.set()
    await lab.until(lambda: theirs[0].running and theirs[1].running)


@in_virtual_time
async def test_the_last_member_says_once_that_its_state_is_dropped(lab):
    last = await lab.counter()
    await lab.until(lambda: len(last.block.running) == 8)
    with capture_logs() as logs:
        await last.cluster.leave()
    assert last.counts == {}, "save has run"
    assert last.cluster.stats["handoffs_failed"] == 8
    warnings = [log["reason"] for log in logs if log["log_level"] == "warning"]
    assert warnings == ["no other member offers this work"]
