"""``update`` sets and removes single keys."""

import asyncio

import pytest

import rapid.testing
from rapid import blocking


@rapid.testing.virtual
async def test_tasks_that_change_keys_at_once_lose_none(network):
    first, second, _ = await network.start(3, metadata={"role": "web", "old": "1"})
    changes = [{"set": {"a": "1"}}, {"remove": ["old", "absent"]}, {"set": {"b": "2"}}, {"set": {"a": "3"}}]
    views = await asyncio.gather(*(first.update(**change) for change in changes))
    assert "b" in views[2].member(first.endpoint).metadata
    await network.until(lambda: second.view == views[-1])
    assert second.view.member(first.endpoint).metadata == {"role": "web", "a": "3", "b": "2"}


@rapid.testing.virtual
async def test_an_update_that_timed_out_is_kept_by_the_next(network):
    first, *_ = await network.start(3)
    with network.isolate(first), pytest.raises(rapid.WaitTimeout):
        await first.update(set={"a": "1"}, timeout=40)
    await first.update(set={"b": "2"})
    assert first.me.metadata == {"a": "1", "b": "2"}


@rapid.testing.virtual
async def test_a_key_leaves_the_work_and_the_sickness_alone(network):
    [first] = await network.start(1, self_check=lambda: False)
    async with rapid.singleton(first, lambda token: asyncio.Event().wait(), name="job"):
        await network.until(lambda: first.view.offers.get(first.endpoint))
        before = first.view
        view = await first.update(set={"a": "1"})
        assert view.offers == before.offers
        assert first.me.sick
        assert first.me.metadata == {**before.members[0].metadata, "a": "1"}


@pytest.mark.parametrize("change", [{"remove": "role"}, {"set": {"a": None}}, {"set": {"b": 10_000 * "x"}}])
def test_an_invalid_change_changes_nothing(change):
    with blocking.Cluster("127.0.0.1:0", metadata={"role": "web", "old": "1"}) as cluster:
        cluster.update(set={"a": 10_000 * "x"}, remove=["old"])
        with pytest.raises(rapid.MetadataError):
            cluster.update(**change)
        assert cluster.me.metadata == {"role": "web", "a": 10_000 * "x"}
