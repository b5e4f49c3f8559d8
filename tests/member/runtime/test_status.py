"""What a member is at the moment, by itself and among the others."""

import pytest

import rapid
from rapid import Cluster, Evicted, MemberState, MemberStatus, Settings, ViewChange
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()


async def test_a_member_from_its_making_to_its_end() -> None:
    cluster = Cluster(ANY, settings=LOCAL, metadata={"role": "web"})
    assert cluster.status == MemberStatus(MemberState.JOINING, None)
    assert cluster.me is None
    async with cluster:
        assert cluster.status == MemberStatus(MemberState.HEALTHY, cluster.view)
        me = cluster.me
        assert me is not None
        assert (me.endpoint, me.node_id, me.metadata) == (cluster.endpoint, cluster.node_id, {"role": "web"})
    assert cluster.status == MemberStatus(MemberState.CLOSED, cluster.view)
    assert cluster.me is None


async def test_the_text_of_a_member_is_its_address_and_state() -> None:
    cluster = Cluster(ANY, settings=LOCAL)
    assert repr(cluster) == "Cluster(127.0.0.1:0, joining)"
    async with cluster:
        assert repr(cluster) == f"Cluster({cluster.endpoint}, healthy)"
    assert repr(cluster) == f"Cluster({cluster.endpoint}, closed)"


async def test_exactly_one_member_is_the_leader() -> None:
    async with (
        Cluster(ANY, settings=LOCAL) as a,
        Cluster(ANY, seeds=[a.endpoint], settings=LOCAL) as b,
    ):
        await a.wait_for(2, timeout=10)
        assert None not in (a.me, b.me)
        a._feed.publish(Evicted(a.view.cluster_id, 3, rejoining=True))
        assert a.me is None


async def test_who_is_removed_still_has_its_metadata() -> None:
    async with Cluster(ANY, settings=LOCAL) as a:
        changes = a.changes()
        async with Cluster(ANY, seeds=[a.endpoint], settings=LOCAL, metadata={"role": "cache"}) as b:
            me = b.me
        async for change in changes:
            if isinstance(change, ViewChange) and change.removed:
                (gone,) = change.removed
                assert (gone.member, gone.metadata, gone.left) == (me, {"role": "cache"}, True)
                break


async def test_keys_move_between_members() -> None:
    keys = list(range(100))
    async with Cluster(ANY, settings=LOCAL) as a:
        moves = a.ring_changes(keys)
        assert (await anext(moves)).gained == tuple(keys)
        async with Cluster(ANY, seeds=[a.endpoint], settings=LOCAL) as b:
            lost = (await anext(moves)).lost
            assert 0 < len(lost) < 100
            assert set((await anext(b.ring_changes(keys))).gained) == set(lost)
        assert (await anext(moves)).gained == lost
    with pytest.raises(StopAsyncIteration):
        await anext(moves)
    await until(lambda: not list(a._feed._readers))


async def test_without_a_view_there_are_no_ring_changes() -> None:
    with pytest.raises(rapid.StateError, match="start"):
        Cluster(ANY).ring_changes([])
