"""What applications see of a degraded network, of routine views, and of seats."""

import asyncio

import pytest

import rapid
from rapid.cli import members as members_command
from rapid.integrations import health
from rapid.integrations.metrics import METRICS
from rapid.testing import virtual


@virtual(seeds=1)
async def test_a_degraded_network_shows_in_the_status_until_it_is_repaired(network) -> None:
    members = await network.start(4)
    await asyncio.sleep(10)
    assert not any(member.status.network_degraded for member in members)
    network.link(latency=(0.01, 0.3))
    await asyncio.sleep(30)
    assert all(member.status.network_degraded and member.status.is_ready for member in members)
    network.link(latency=0.001)
    await asyncio.sleep(35)
    assert not any(member.status.network_degraded for member in members)
    assert [member.view.size for member in members] == [4] * 4


@virtual(seeds=1)
async def test_a_crash_is_no_degraded_network(network) -> None:
    first, *others = await network.start(5)
    await asyncio.sleep(10)
    for member in others[:2]:
        await network.crash(member)
    await asyncio.sleep(20)
    assert first.view.size == 3
    assert not first.stats["network_degradations"]


@virtual(seeds=1)
async def test_an_application_tells_an_update_from_a_change_of_members(network) -> None:
    first, second, third = await network.start(3)

    async def follow():
        changes, seen = first.changes(), []
        async for change in changes:
            seen.append(change.changes_members)
            if change.view.size == 2:
                break
        return seen[1:]

    following = network.spawn(first, follow())
    await asyncio.sleep(1)
    await second.update(metadata={"role": "cache"})
    await third.leave()
    assert await following == [False, True]


@virtual(seeds=1)
async def test_an_operator_releases_a_seat(network) -> None:
    first, second, third = await network.start(3, durable=True)
    seat = str(third.endpoint)
    with pytest.raises(rapid.StateError, match="has no seat"):
        await first.release_seat(seat)
    await network.crash(third)
    before = await first.wait_for(predicate=lambda view: view.size == 2, timeout=30)
    view = await first.release_seat(seat, timeout=5)
    assert (view.version, view.members) == (before.version + 1, before.members)
    with pytest.raises(rapid.StateError, match="has no seat"):
        await first.release_seat(seat)
    assert second.status.is_ready


@pytest.mark.parametrize("end", ["release", "leave", "return"])
@virtual(seeds=1)
async def test_a_seat_is_shown_and_logged_until_it_ends(network, end) -> None:
    def logged(words):
        return {entry.fields["endpoint"] for entry in network.events if words in entry.event}

    first, second, third = await network.start(3, durable=True)
    seat = third.endpoint
    assert first.status.seats == ()
    await network.crash(third)
    await network.until(lambda: first.status.seats == second.status.seats == (seat,))
    assert logged("keeps its seat") == {str(seat)}
    assert health.problems(first.status)["seats"] == [str(seat)]
    [metric] = [metric for metric in METRICS if metric.name == "rapid.voters.seated"]
    assert list(metric.read(first, None)) == [(1, ())]
    shown = {"cluster_id": "", "version": 1, "size": 0, "members": [], **health.problems(first.status)}
    assert f"rapid release-seat {seat}" in members_command.as_text(shown)

    if end == "release":
        await first.release_seat(seat)
    elif end == "leave":
        await second.leave()
    else:
        await network.add(seat, durable=True)
    await network.until(lambda: not first.status.seats)
    assert logged("seat was released") == (set() if end == "return" else {str(seat)})
