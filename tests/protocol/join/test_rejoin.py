"""An evicted process rejoins under a new id once its links are healthy."""

from collections import Counter

import pytest

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import Message, Probe
from rapid.protocol.outputs import (
    Evicted,
    ForceNewClusterRejected,
    JoinDelayed,
    JoinFailed,
    Left,
)
from rapid.settings import Settings
from rapid.simulation import ANY, Link, Process, World
from rapid.views.view import Change, RejoinFailed
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW

LAN = Settings.lan()
BAD = "m2:7400"


def _to_anyone(message: Message) -> bool:
    return isinstance(message, Probe) and message.target == ANY_NODE


def present(world: World) -> bool:
    view = world.view_of("m0:7400")
    return view is not None and Endpoint.parse(BAD) in view


def until_it_is_out(world: World) -> None:
    assert world.run_until(lambda: not present(world), 60.0)


def evictions(life: Process) -> list[float]:
    return [when for when, event in life.events if isinstance(event, Evicted)]


def evicted(world: World) -> Process:
    """Cut it off until it is out, and let it know."""
    world.isolate(BAD)
    until_it_is_out(world)
    life = world.processes_of(BAD)[-1]
    known = len(evictions(life))
    world.heal()
    assert world.run_until(lambda: len(evictions(life)) > known, 20.0)
    return life


def test_an_evicted_process_is_notified_and_rejoins_under_a_new_id() -> None:
    world = stable_cluster(6, 1)
    life = world.processes_of(BAD)[0]
    before, last = life.node_id, life.views[-1].configuration
    evicted(world)
    out = [event for _, event in life.events]
    assert out == [Evicted(str(last.cluster_id), last.version + 1, rejoining=True)]
    assert world.expect_agreement(20.0) < 5.0
    assert life.node_id != before
    first = life.views[-1]
    assert (first.cut, first.skipped) == (None, 0)
    assert first.configuration.cluster_id == last.cluster_id
    assert world.processes_of(BAD) == [life], "the process itself went on"


@pytest.mark.slow
def test_an_evicted_process_stays_out_while_it_loses_most_messages() -> None:
    back = 0
    for seed in range(1, 5):
        world = stable_cluster(8, seed)
        world.link(ANY, BAD, Link(loss=0.8))
        until_it_is_out(world)
        out = world.now
        world.run(60.0)
        back += sum(seen.cut is None and seen.at > out for seen in world.processes_of(BAD)[0].views)
        world.heal()
        assert world.expect_agreement(60.0) < 30.0
        assert present(world)
    assert back == 0, "all members had to change their view for nothing"


def test_an_evicted_process_probes_each_peer_once_a_round() -> None:
    world = stable_cluster(8, 1)
    asked: Counter[float] = Counter()
    world.watch(
        lambda sender, message: asked.update([world.now] if sender == bad and _to_anyone(message) else [])
    )
    bad = Endpoint.parse(BAD)
    evicted(world)
    world.expect_agreement(20.0)
    assert max(asked.values()) == 7, "so many others are in the view"


def test_an_evicted_process_that_may_not_rejoin_ends() -> None:
    world = stable_cluster(6, 1, rejoin=False)
    life = evicted(world)
    assert [event for _, event in life.events if isinstance(event, Evicted) and event.rejoining] == []
    assert life.done
    world.run(30.0)
    assert not present(world)


def pause_after_eviction(world: World) -> float:
    life = evicted(world)
    out = evictions(life)[-1]
    world.expect_agreement(150.0)
    return life.views[-1].at - out


def test_the_pause_before_a_rejoin_grows_with_short_memberships() -> None:
    world = stable_cluster(4, 1)
    # four times as long each time, up to a minute, and half of it more or less: so the last may be no longer
    *took, last = [pause_after_eviction(world) for _ in range(6)]
    assert took == sorted(took)
    assert 5 * took[0] < took[-1] < 120.0
    assert 10 * took[0] < last < 120.0


@pytest.mark.slow
def test_the_pause_before_a_rejoin_is_short_again_after_a_long_membership() -> None:
    world = stable_cluster(4, 1)
    for _ in range(4):
        assert pause_after_eviction(world) < 4.0
        world.run(60.0)


def test_an_evicted_process_founds_no_cluster_when_the_others_are_gone() -> None:
    world = stable_cluster(6, 1)
    life = evicted(world)
    world.crash([host.endpoint for host in world.hosts if str(host) != BAD])
    world.run(60.0)
    assert len({seen.configuration.cluster_id for seen in life.views}) == 1
    assert life.live
    world.restart("m0:7400")  # which founds one, being its own only seed
    assert world.expect_agreement(60.0) < 30.0


def test_an_evicted_process_can_leave() -> None:
    world = stable_cluster(6, 1)
    life = evicted(world)
    world.leave(BAD)
    world.expect_agreement(10.0)
    assert [event for _, event in life.events if isinstance(event, Left)] == [Left(agreed=True)]


# -- when there is nothing to come back to


def stranded(count: int = 2, size: int = 7, **settings: float) -> tuple[World, list[Process]]:
    """The last ``count`` of so many were evicted and know it; then the others and their hosts died."""
    world = stable_cluster(size, 1, Settings.lan(**settings))
    out = [f"m{number}:7400" for number in range(size - count, size)]
    rest = [f"m{number}:7400" for number in range(size - count)]
    processes = [world.processes_of(address)[-1] for address in out]
    world.isolate(out)
    assert world.run_until(lambda: world.view_of("m0:7400").size == size - count, 60.0)  # type: ignore[union-attr]  # it is there
    for address, life in zip(out, processes, strict=True):
        # one after the other, so that the first cannot be back before the last one knows
        world.heal()
        world.isolate([one for one in out if one != address])
        world.black_hole([address], rest[1:])
        assert world.run_until(lambda: bool(evictions(life)), 20.0)  # noqa: B023 - it ends with its turn
        world.isolate(out)
    world.crash(rest, silent=True)
    world.heal()
    return world, processes


def delays(life: Process) -> list[tuple[float, JoinDelayed]]:
    return [(when, event) for when, event in life.events if isinstance(event, JoinDelayed)]


def test_an_evicted_process_keeps_reporting_that_it_waits_and_why() -> None:
    world, processes = stranded()
    world.run(300.0)
    for life in processes:
        out = evictions(life)[0]
        after = [when - out for when, _ in delays(life)]
        assert after == pytest.approx([10.0, 30.0, 70.0, 150.0, 310.0][: len(after)])
        assert len(after) >= 4
        for when, event in delays(life):
            assert event.rejoining
            assert event.waited == pytest.approx(when - out)
            assert "not in a cluster yet" in str(event.reason) or "answer" in str(event.reason)
        assert life.live


def test_an_evicted_process_reports_that_its_links_are_bad() -> None:
    world = stable_cluster(8, 1)
    world.link(ANY, BAD, Link(loss=0.8))
    until_it_is_out(world)
    world.run(60.0)
    [reason, *_] = [str(event.reason) for _, event in delays(world.processes_of(BAD)[0])]
    assert "too few" in reason


def test_the_warnings_about_waiting_end_with_the_next_view() -> None:
    world, processes = stranded()
    world.run(20.0)
    world.restart("m0:7400")
    world.expect_agreement(60.0)
    known = [len(delays(life)) for life in processes]
    world.run(600.0)
    assert [len(delays(life)) for life in processes] == known == [1, 1]


def test_an_evicted_process_ends_after_its_rejoin_timeout() -> None:
    world, processes = stranded(rejoin_timeout=45.0)
    world.run(60.0)
    for life in processes:
        assert isinstance(life.ended_by, JoinFailed)
        when, event = life.events[-1]
        assert event is life.ended_by
        assert when - evictions(life)[0] == pytest.approx(45.0)
        assert str(event.reason).startswith("no cluster has admitted this process again within 45 s: ")
        assert not life.live
        assert life.node.deadline() is None


@pytest.mark.slow
def test_without_a_rejoin_timeout_an_evicted_process_keeps_trying() -> None:
    world, processes = stranded()
    world.run(4 * 3600.0)
    assert all(life.live for life in processes)
    world.restart("m0:7400")
    assert world.expect_agreement(90.0) < 90.0


@pytest.mark.parametrize("after", [0.5, 30.0])
def test_an_evicted_process_resolves_its_seeds_again(after: float) -> None:
    """All that it knew is gone, and the name of the seeds stands for others now."""
    world, processes = stranded()
    world.run(after)
    fresh = [world.add(f"n{number}:7400", seeds=["n0:7400"]) for number in range(3)]
    world.start(fresh)
    for life in processes:
        life.seeds = (fresh[0],)
    world.expect_agreement(60.0)
    assert {life.configuration.cluster_id for life in world.live if life.configuration} == {
        world.view_of(fresh[0]).cluster_id  # type: ignore[union-attr]  # it is there
    }


# -- an operator's word to those that are out


@pytest.mark.each_value
@pytest.mark.parametrize("count", [1, 2, pytest.param(3, marks=SLOW)])
@pytest.mark.parametrize("after", [0.5, 60.0])
def test_an_operator_can_force_a_cluster_of_one_that_the_others_join(count: int, after: float) -> None:
    world, processes = stranded(count)
    last = processes[0].configuration
    assert last is not None
    world.run(after)
    world.force_new_cluster(processes[0].host.endpoint)
    world.expect_agreement(60.0)
    views = [seen.configuration for seen in processes[0].views]
    first = next(view for view in views if view.cluster_id != last.cluster_id)
    assert (first.size, first.version > last.version) == (1, True)
    assert {life.configuration.cluster_id for life in processes if life.configuration} == {first.cluster_id}
    assert [life.configuration.size for life in processes if life.configuration] == [count] * count
    world.run(60.0)
    assert world.agreed()


@pytest.mark.parametrize("apart", [0.0, 0.5, 2.0])
def test_two_operators_that_force_evicted_processes_get_one_cluster(apart: float) -> None:
    world, processes = stranded()
    world.run(20.0)
    for life in processes:
        world.force_new_cluster(life.host.endpoint)
        world.run(apart)
    world.expect_agreement(60.0)
    world.run(60.0)
    assert world.agreed()


@pytest.mark.parametrize("loss", [0.0, 0.3])
def test_forcing_an_evicted_process_is_rejected_while_a_member_answers(loss: float) -> None:
    world = stable_cluster(6, 1)
    life = evicted(world)
    world.link(ANY, ANY, Link(loss=loss))
    world.force_new_cluster(BAD)
    world.run(2.5)
    [refused] = [event for _, event in life.events if isinstance(event, ForceNewClusterRejected)]
    assert "cluster" in refused.reason
    world.heal()
    world.expect_agreement(60.0)
    assert len({seen.configuration.cluster_id for seen in life.views}) == 1


def test_an_evicted_process_can_leave_or_be_forced_again_while_it_asks() -> None:
    world, processes = stranded()
    for _ in range(2):
        world.force_new_cluster(processes[0].host.endpoint)
    world.force_new_cluster(processes[1].host.endpoint)
    world.leave(processes[1].host.endpoint)
    world.expect_agreement(30.0)
    assert [event for _, event in processes[1].events if isinstance(event, Left | ForceNewClusterRejected)][
        -1
    ] == Left(agreed=True)


# -- one cluster or none


def pinned(world: World, cluster_id: ClusterId) -> Process:
    """One more process that is to join this cluster or none."""
    address = world.add("x:7400", seeds=["m0:7400", "m1:7400"], cluster_id=cluster_id)
    world.start(address)
    return world.processes_of(address)[-1]


def forced(size: int = 5, left: int = 2) -> tuple[World, ClusterId]:
    """A cluster that an operator has forced; the id of the one before."""
    world = stable_cluster(size, 1)
    old = world.view_of("m0:7400")
    assert old is not None
    world.crash([host.endpoint for host in world.hosts[left:]], silent=True)
    world.run(20.0)
    world.force_new_cluster("m0:7400")
    world.run(3.0)
    return world, old.cluster_id


def test_a_process_of_a_cluster_that_was_forced_joins_the_one_that_continues_it() -> None:
    world, old = forced()
    world.restart(["m2:7400", "m3:7400"])
    world.expect_agreement(60.0)
    # those who were there when it was forced are gone
    for address in ("m0:7400", "m1:7400"):
        world.crash(address)
        world.expect_agreement(60.0)
    world.add("x:7400", seeds=["m2:7400", "m3:7400"], cluster_id=old)
    world.start("x:7400")
    world.expect_agreement(30.0)
    assert world.view_of("x:7400").cluster_id != old  # type: ignore[union-attr]  # it is there


@pytest.mark.parametrize("before", [True, False])
def test_an_evicted_process_with_a_cluster_id_follows_the_forced_cluster(before: bool) -> None:
    """It was a member when the cluster was forced, or has joined the cluster that was forced."""
    world = stable_cluster(5, 1)
    old = world.view_of("m0:7400")
    assert old is not None
    if before:
        life = pinned(world, old.cluster_id)
        world.expect_agreement(30.0)
    world.crash(["m1:7400", "m2:7400", "m3:7400", "m4:7400"], silent=True)
    world.run(20.0)
    world.force_new_cluster("m0:7400")
    world.run(3.0)
    if not before:
        life = pinned(world, old.cluster_id)
    world.restart(["m2:7400", "m3:7400", "m4:7400"])
    world.expect_agreement(60.0)
    world.isolate("x:7400")
    world.run(20.0)
    world.heal()
    world.expect_agreement(120.0)
    assert life.live
    assert evictions(life)


def test_a_member_with_a_cluster_id_that_was_cut_off_during_the_forcing_follows() -> None:
    world = stable_cluster(5, 1)
    old = world.view_of("m0:7400")
    assert old is not None
    life = pinned(world, old.cluster_id)
    world.expect_agreement(30.0)
    world.isolate("x:7400")
    world.crash(["m1:7400", "m2:7400", "m3:7400"], silent=True)
    world.run(20.0)
    world.force_new_cluster("m0:7400")
    world.run(5.0)
    world.restart("x:7400")  # its configuration still names the old cluster
    world.heal()
    world.expect_agreement(120.0)
    assert not life.live
    assert world.view_of("x:7400").size == 3  # type: ignore[union-attr]  # it is there


def test_an_evicted_process_whose_cluster_no_longer_exists_ends_with_the_reason() -> None:
    """All members were started anew and have founded another cluster."""
    world = stable_cluster(4, 1)
    old = world.view_of("m0:7400")
    assert old is not None
    told: list[Change] = []
    life = pinned(world, old.cluster_id)
    world.follow("x:7400", told.append)
    world.expect_agreement(30.0)
    world.isolate("x:7400")
    world.run(20.0)
    world.partition([["x:7400", "m0:7400"]])
    assert world.run_until(lambda: bool(evictions(life)), 20.0)
    world.isolate("x:7400")
    world.crash([host.endpoint for host in world.hosts if host is not life.host])
    world.run(2.0)
    world.restart(["m0:7400", "m1:7400", "m2:7400", "m3:7400"])
    world.run(20.0)
    world.heal()
    world.expect_agreement(60.0)
    assert isinstance(life.ended_by, JoinFailed)
    assert f"its cluster is {old.cluster_id}, this cluster's is " in str(life.ended_by.reason)
    assert told[-1] == RejoinFailed(str(life.ended_by.reason))


# -- when it is fit
