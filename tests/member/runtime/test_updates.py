"""Members whose metadata and votes change while they run."""

import asyncio
from typing import Any

import pytest

import rapid
from rapid import Cluster, Settings, ViewChange
from rapid.testing import VirtualNetwork, virtual
from tests.support.waiting import until

ANY = "127.0.0.1:0"


async def test_an_update_is_one_view_that_all_members_see() -> None:
    async with Cluster(ANY, metadata={"role": "cache"}) as a, Cluster(ANY, seeds=[a.endpoint]) as b:
        await a.wait_for(2)
        before, changes = b.view, b.changes()
        await anext(changes)
        view = await a.update(metadata={"role": "db"})
        assert (view.version, a.view, a.me) == (before.version + 1, view, view.member(a.endpoint))
        assert a.me is not None
        assert a.me.metadata == {"role": "db"}
        assert await anext(changes) == ViewChange(view, (), (), (a.me,))
        assert (before.leader(role="db"), b.view.leader(role="db")) == (None, a.me)


async def test_a_member_without_a_vote_is_a_member_like_the_others() -> None:
    async with Cluster(ANY) as a, Cluster(ANY, seeds=[a.endpoint], votes=False) as b:
        await a.wait_for(2)
        assert (a.view, a.view.voters) == (b.view, (a.me,))
        assert b.me is not None
        assert not b.me.votes
        view = await b.update(votes=True)
        assert view.voters == view.members
        view = await a.update(votes=False)
        assert view.voters == (b.me,)


async def test_an_update_without_a_change_returns_the_present_view() -> None:
    async with Cluster(ANY, metadata={"a": "b"}) as a:
        assert await a.update() == await a.update(metadata={"a": "b"}, votes=True) == a.view
        assert a.view.version == 1


@pytest.mark.slow
async def test_updates_at_once_all_return_and_the_last_one_decides() -> None:
    async with Cluster(ANY) as a, Cluster(ANY, seeds=[a.endpoint]) as b:
        views = await asyncio.gather(
            *(a.update(metadata={"n": str(n)}) for n in range(5)),
            a.update(votes=False),
            a.update(metadata={"n": "last"}),
        )
        assert a.me is not None
        assert (a.me.metadata, a.me.votes) == ({"n": "last"}, False)
        assert max(view.version for view in views) == a.view.version
        await until(lambda: a.view == b.view)


async def test_the_only_member_cannot_give_up_its_vote() -> None:
    async with Cluster(ANY) as a:
        with pytest.raises(rapid.StateError, match="only member"):
            await a.update(votes=False, metadata={"a": "b"})
        assert a.view.version == 1
        assert (await a.update(metadata={"a": "b"})).version == 2


async def test_only_a_member_can_be_updated() -> None:
    a = Cluster(ANY)
    with pytest.raises(rapid.StateError, match="does not listen yet"):
        await a.update(votes=True)
    await a.bind()
    with pytest.raises(rapid.StateError, match="before start"):
        await a.update(votes=True)
    await a.start()
    await a.close()
    with pytest.raises(rapid.StateError, match="is closed"):
        await a.update(votes=True)


async def test_a_member_that_leaves_is_not_updated() -> None:
    async with Cluster(ANY) as a, Cluster(ANY, seeds=[a.endpoint]) as b:
        await a.wait_for(2)
        leaving = asyncio.create_task(b.leave())
        await asyncio.sleep(0)
        with pytest.raises(rapid.StateError, match="is leaving"):
            await b.update(votes=False)
        await leaving


async def test_an_update_that_is_not_valid_changes_nothing() -> None:
    async with Cluster(ANY) as a:
        wrong: Any = {"metadata": {"load": 0.5}}
        with pytest.raises(rapid.MetadataError, match="both must be a str"):
            await a.update(**wrong)
        wrong = {"votes": "no"}
        with pytest.raises(rapid.SettingsError, match="votes: expected True or False"):
            await a.update(**wrong)
        assert a.view.version == 1


async def test_an_update_ends_when_the_member_is_closed() -> None:
    settings = Settings.local()
    async with Cluster(ANY, settings=settings) as a, Cluster(ANY, seeds=[a.endpoint], settings=settings) as b:
        await a.wait_for(2)
        await b.close()
        # there is no quorum that could agree
        with pytest.raises(rapid.WaitTimeout, match=r"timed out .* update"):
            await a.update(metadata={"a": "b"}, timeout=0.05)
        update = asyncio.create_task(a.update(metadata={"a": "b"}))
        await asyncio.sleep(0.05)
        assert not update.done()
        await a.close()
        with pytest.raises(rapid.StateError, match="the member was closed"):
            await update


def test_a_process_without_seeds_has_to_vote() -> None:
    with pytest.raises(rapid.SettingsError, match=r"^votes: .*without seeds"):
        Cluster(ANY, votes=False)


@virtual
async def test_an_evicted_member_joins_again_with_its_update(network: VirtualNetwork) -> None:
    evicted: list[rapid.Endpoint] = []

    async def health_check(member: rapid.Member) -> bool:
        return member.endpoint not in evicted

    settings = Settings.local()
    a = Cluster(network.address(), health_check=health_check, settings=settings)
    async with a:
        b = Cluster(network.address(), seeds=[a.endpoint], health_check=health_check, settings=settings)
        c = Cluster(network.address(), seeds=[a.endpoint], settings=settings)
        async with b, c:
            await a.wait_for(3)
            await rejoin_updated(c, evicted)


async def rejoin_updated(c: Cluster, evicted: list[rapid.Endpoint]) -> None:
    """Have a member evicted, and update it before it is in again."""
    changes, before = c.changes(), c.node_id
    evicted.append(c.endpoint)
    async for change in changes:
        if isinstance(change, rapid.Evicted):
            break
    update = asyncio.create_task(c.update(metadata={"zone": "b"}))
    await asyncio.sleep(0.05)
    evicted.clear()
    view = await update
    me = view.member(c.endpoint)
    assert me is not None
    assert (me.metadata, me.node_id == before) == ({"zone": "b"}, False)
    assert isinstance(await anext(changes), rapid.ViewGap)
