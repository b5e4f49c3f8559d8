"""The world itself: what it can do to members, and that it does the same each time."""

import os
import pickle
from collections.abc import Callable

import pytest

from rapid.errors import StateError
from rapid.overlay.member import METADATA_LIMIT, PROTOCOL_LEVEL, ClusterId, Endpoint
from rapid.protocol.messages import GossipBatch
from rapid.protocol.outputs import Event, Installed, Left
from rapid.simulation import (
    ANY,
    Flap,
    InvariantViolation,
    Link,
    LongTail,
    Processors,
    ScenarioError,
    Uniform,
    World,
)
from tests.support.processes import run_python


def cluster(n: int, seed: int = 1) -> World:
    world = World(seed)
    world.add_members(n)
    world.start()
    world.expect_agreement(30.0)
    return world


def test_members_form_one_cluster_and_a_crashed_one_goes() -> None:
    world = cluster(5)
    world.crash("m3:7400")
    world.expect_agreement(30.0)
    view = world.view_of("m0:7400")
    assert view is not None
    assert view.size == 4
    assert "m3:7400" not in [str(endpoint) for endpoint in view.endpoints]


def test_a_restarted_process_is_a_new_member() -> None:
    world = cluster(5)
    world.restart("m2:7400", after=1.0)
    world.expect_agreement(30.0)
    first, second = world.processes_of("m2:7400")
    assert first.node.node_id != second.node.node_id
    assert world.view_of("m2:7400") == second.configuration


def test_the_founder_can_restart() -> None:
    world = cluster(5)
    cluster_id = world.live[0].views[-1].configuration.cluster_id
    world.restart("m0:7400")
    world.expect_agreement(30.0)
    assert {process.views[-1].configuration.cluster_id for process in world.live} == {cluster_id}


def test_a_member_leaves() -> None:
    world = cluster(6)
    world.leave("m4:7400")
    assert world.run_until(lambda: world.agreed() and len(world.live) == 5, 30.0)
    assert [event for _, event in world.processes_of("m4:7400")[0].events] == [Left(agreed=True)]


def test_a_silent_crash_takes_longer_to_see_than_a_refusal() -> None:
    def seconds(silent: bool) -> float:
        world = cluster(6)
        world.crash("m5:7400", silent=silent)
        return world.expect_agreement(30.0)

    assert seconds(silent=False) < seconds(silent=True)


def test_a_short_pause_changes_nothing_and_its_input_arrives() -> None:
    world = cluster(8)
    world.pause("m3:7400", 1.5)
    world.run(20.0)
    assert world.agreed()
    assert len(world.processes_of("m3:7400")[0].views) == len(world.processes_of("m4:7400")[0].views)
    assert world.counts["inputs_queued_in_pause"] > 0


def test_slow_members_and_drifting_clocks_change_nothing() -> None:
    world = cluster(8)
    before = world.view_of("m0:7400")
    world.slow("m1:7400", 0.01)
    world.drift("m2:7400", 1.05)
    world.drift("m3:7400", 0.95)
    world.run(60.0)
    assert world.view_of("m0:7400") is before


def test_an_overloaded_member_is_evicted_and_returns_once_it_is_fast_again() -> None:
    world = cluster(8)
    world.slow("m1:7400", 0.5)
    world.run(120.0)
    view = world.view_of("m0:7400")
    assert view is not None
    assert view.size == 7
    world.slow("m1:7400", 0.0)
    world.expect_agreement(10.0)


@pytest.mark.parametrize(
    ("link", "count"),
    [
        (Link(loss=0.1), "messages_lost"),
        (Link(duplication=0.2, late=Uniform(0.0, 3.0)), "messages_duplicated"),
        (Link(reordering=0.2), "messages_reordered"),
        (Link(latency=LongTail(0.01, 0.02)), None),
    ],
)
def test_a_crash_is_agreed_on_under_any_condition_of_all_links(link: Link, count: str | None) -> None:
    world = cluster(8)
    world.link(ANY, ANY, link)
    world.crash("m7:7400")
    world.expect_agreement(60.0)
    assert count is None or world.counts[count] > 0


def test_the_most_specific_condition_applies() -> None:
    world = cluster(3)
    a, b, c = world.hosts
    world.link(ANY, ANY, Link(loss=0.1))
    world.link(ANY, "m1:7400", Link(loss=0.2))
    world.link("m0:7400", ANY, Link(loss=0.3))
    world.link("m0:7400", "m1:7400", Link(loss=0.4, flap=Flap(1.0, 1.0, world.now)))
    between = world.network.between
    found = [
        between(a, b, world.now),
        between(a, c, world.now),
        between(c, b, world.now),
        between(c, a, world.now),
    ]
    assert [link.loss for link in found if link is not None] == [0.4, 0.3, 0.2, 0.1]
    healthy = between(a, b, world.now + 1.5)
    assert healthy is not None
    assert healthy.loss == 0
    world.heal()
    assert world.network.plain


@pytest.mark.parametrize("overlaps", [False, True])
def test_a_partition_with_a_bridge_lets_the_bridge_through(overlaps: bool) -> None:
    world = cluster(3)
    a, b, c = world.hosts
    if overlaps:
        world.partition([["m0:7400", "m1:7400"], ["m1:7400", "m2:7400"]])
    else:
        world.partition([["m0:7400"], ["m2:7400"]], bridges=["m1:7400"])
    between = world.network.between
    assert between(a, c, world.now) is None
    assert between(c, a, world.now) is None
    assert between(a, b, world.now) is not None
    assert between(b, c, world.now) is not None


def test_a_member_that_cannot_connect_fails_to_send_and_still_replies() -> None:
    world = cluster(4)
    world.run(2.0)  # a subject that has never answered is not blamed for a lack of sockets
    world.link("m0:7400", "m1:7400", Link(connects=False))
    world.run(10.0)
    assert world.counts["connections_not_opened"] > 0
    ours, theirs = (process.node._parts.monitor.edges for process in world.live[:2])
    assert ours[Endpoint("m1", 7400)].faulty
    assert not theirs[Endpoint("m0", 7400)].faulty


@pytest.mark.parametrize("result", [False, None])
def test_an_application_finds_a_member_unhealthy_by_its_own_check(result: bool | None) -> None:
    asked: list[Endpoint] = []

    def check(member: Endpoint) -> bool | None:
        asked.append(member)
        return result if stable_cluster and member == Endpoint("m1", 7400) else True

    stable_cluster = False
    world = World(1)
    world.add("m0:7400", health_check=check)
    world.add_members(3)
    world.start()
    world.expect_agreement(30.0)
    stable_cluster = True
    world.run(20.0)
    edges = world.live[0].node._parts.monitor.edges
    assert set(asked) >= set(edges)
    assert {str(subject) for subject, edge in edges.items() if edge.faulty} == {"m1:7400"}


def test_an_address_has_its_own_failure_detector() -> None:
    world = World(1)
    world.add("m0:7400", make_failure_detector=NeverFaulty)
    world.add_members(4)
    world.start()
    world.expect_agreement(30.0)
    world.crash("m3:7400", silent=True)
    world.run(3.0)
    assert isinstance(
        world.live[0].node._parts.monitor.edges[Endpoint("m3", 7400)].failure_detector, NeverFaulty
    )
    assert not isinstance(
        world.live[1].node._parts.monitor.edges[Endpoint("m3", 7400)].failure_detector, NeverFaulty
    )


class NeverFaulty:
    faulty = False

    def record(self, answered: bool, now: float) -> None:
        pass


def test_seeds_that_moved_are_found_when_they_are_looked_up() -> None:
    world = World(1)
    world.add("m0:7400", seeds=["gone:1"])
    world.add("m1:7400", seeds=["m1:7400"])
    world.start()
    world.run(1.0)
    assert not world.agreed()
    world.set_seeds("m0:7400", ["m1:7400"])
    world.expect_agreement(20.0)


def test_a_process_that_started_without_seeds_gets_them_only_by_a_restart() -> None:
    world = World(1)
    world.add("m0:7400", seeds=[])
    world.add("m1:7400", seeds=[])
    world.start()
    world.set_seeds("m0:7400", ["m1:7400"])
    world.run(30.0)
    assert not world.agreed()
    assert world.processes_of("m0:7400")[-1].seeds == ()
    world.crash("m0:7400")
    world.start("m0:7400")
    world.expect_agreement(20.0)


def test_an_address_goes_to_another_service_with_other_seeds() -> None:
    world = cluster(4)
    world.crash("m3:7400")
    world.expect_agreement(30.0)
    world.add("jobs:1", seeds=["jobs:1"], service=1)
    world.reassign("m3:7400", seeds=["jobs:1"], service=1)
    world.start(["jobs:1", "m3:7400"])
    world.run(30.0)
    view = world.view_of("m3:7400")
    assert view is not None
    assert [str(endpoint) for endpoint in sorted(view.endpoints)] == ["jobs:1", "m3:7400"]


def test_an_injected_message_arrives() -> None:
    world = cluster(3)
    before = world.stats()["rejected:gossip_of_non_member"]
    view = world.view_of("m0:7400")
    assert view is not None
    world.inject("m0:7400", GossipBatch(Endpoint("stranger", 9), view.cluster_id, view.version))
    assert world.stats()["rejected:gossip_of_non_member"] == before + 1
    assert world.counts["messages_injected"] == 1


def test_listeners_receive_the_events_of_applications() -> None:
    world = World(1)
    heard: list[tuple[Endpoint, Event]] = []
    world.subscribe(lambda endpoint, event: heard.append((endpoint, event)))
    world.add_members(4)
    world.start(over=1.0)
    world.expect_agreement(30.0)
    told = [event for endpoint, event in heard if endpoint == Endpoint("m0", 7400)]
    seen = world.processes_of("m0:7400")[0].views
    assert [event.configuration for event in told if isinstance(event, Installed)] == [
        s.configuration for s in seen
    ]


CLUSTER = ClusterId(bytes(ClusterId.SIZE))
IMPOSSIBLE: list[tuple[str, Callable[[World], object]]] = [
    ("members", lambda world: world.crash("nobody:1")),
    ("members", lambda world: world.crash("no address")),
    ("members", lambda world: world.start("m0:7400")),
    ("member", lambda world: world.view_of("nobody:1")),
    ("senders", lambda world: world.link("nobody:1", ANY, Link())),
    ("receivers", lambda world: world.link(ANY, "nobody:1", Link())),
    ("groups", lambda world: world.partition([["nobody:1"]])),
    ("groups", lambda world: world.partition([["m0:7400"], ["m0:7400", "m1:7400"]])),
    ("groups", lambda world: world.partition([["m0:7400", "m1:7400"]], bridges=["m1:7400"])),
    ("bridges", lambda world: world.partition([["m0:7400"]], bridges=["nobody:1"])),
    ("receivers", lambda world: world.link("m0:7400", "m0:7400", Link())),
    ("expected", lambda world: world.add("x:1", expected=0)),
    ("address", lambda world: world.reassign("m0:7400", seeds=["m1:7400"], service=1)),
    ("members", lambda world: world.set_seeds("nobody:1", ["m1:7400"])),
    ("member", lambda world: world.inject("nobody:1", GossipBatch(Endpoint("x", 1), CLUSTER, 1))),
    ("address", lambda world: world.add("m0:7400")),
    ("address", lambda world: world.add(("x:1", 7400, 1))),  # type: ignore[arg-type]  # it is what is refused
    ("latency", lambda world: Link(latency=0.05)),  # type: ignore[arg-type]  # it is what is refused
    ("latency", lambda world: World(latency=0.05)),  # type: ignore[arg-type]  # it is what is refused
    ("cores", lambda world: Processors(cores=None)),  # type: ignore[arg-type]  # it is what is refused
    ("count", lambda world: world.add_members(0)),
    ("seconds", lambda world: world.run(-1.0)),
    ("seconds", lambda world: world.pause("m0:7400", float("nan"))),
    ("timeout", lambda world: world.run_until(lambda: True, -1.0)),
    ("delay", lambda world: world.slow("m0:7400", -1.0)),
    ("rate", lambda world: world.drift("m0:7400", 0.0)),
    ("within", lambda world: world.expect_agreement(-1.0)),
    ("delay", lambda world: world.after(-1.0, world.heal)),
    ("trace_limit", lambda world: World(trace_limit=-1)),
    ("cluster_id", lambda world: world.add("x:1", cluster_id="none")),
    ("merge", lambda world: world.add("x:1", cluster_id=CLUSTER, merge=True)),
    ("metadata", lambda world: world.add("x:1", metadata={"role": "x" * METADATA_LIMIT})),
    ("metadata", lambda world: world.update("m0:7400", metadata={"role": "x" * METADATA_LIMIT})),
    ("level", lambda world: world.add("x:1", level=0)),
    ("level", lambda world: world.add("x:1", level=PROTOCOL_LEVEL + 1)),
    ("loss", lambda world: Link(loss=1.1)),
    ("duplication", lambda world: Link(duplication=-0.1)),
    ("latency", lambda world: Link(latency=Uniform(-0.1, 1.0))),
    ("latency", lambda world: LongTail(0.1, 0.0)),
    ("flap.bad", lambda world: Flap(0.0, 1.0)),
]


@pytest.mark.parametrize(("field", "ask"), IMPOSSIBLE)
def test_a_bad_scenario_is_refused_with_the_fields_name(field: str, ask: Callable[[World], object]) -> None:
    world = cluster(2)
    before = world.trace.hash, world.trace.lines(), len(world.hosts)
    with pytest.raises(ScenarioError, match=f"^{field}: ") as refused:
        ask(world)
    assert refused.value.field == field
    assert (world.trace.hash, world.trace.lines(), len(world.hosts)) == before


def test_members_are_added_together_or_not_at_all() -> None:
    world = World()
    world.add("m2:7400")
    with pytest.raises(ScenarioError, match=r"^count: m2:7400 was already added"):
        world.add_members(2)
    assert len(world.hosts) == 1


def test_errors_return_from_a_pool_of_processes() -> None:
    violation = InvariantViolation("I1", "two of them", 7, 1.5, ["an event"])
    again = pickle.loads(pickle.dumps(violation))
    assert (str(again), vars(again)) == (str(violation), vars(violation))
    refusal = ScenarioError("seeds", "none")
    assert str(pickle.loads(pickle.dumps(refusal))) == "seeds: none"


def test_the_next_service_at_an_address_does_not_have_its_state() -> None:
    world = World()
    world.add_members(2, durable=True)
    world.start()
    world.expect_agreement(30.0)
    world.crash("m1:7400")
    world.reassign("m1:7400", seeds=["m1:7400"], service=1)
    world.start("m1:7400")
    world.run(30.0)
    view = world.view_of("m1:7400")
    assert view is not None
    assert view.size == 1


def test_an_update_that_one_member_cannot_make_changes_no_other() -> None:
    world = cluster(3)
    world.add("alone:1", seeds=["alone:1"], service=1)
    world.start("alone:1")
    world.run(5.0)
    with pytest.raises(StateError, match="has to vote"):
        world.update(["m0:7400", "alone:1"], votes=False)
    world.run(10.0)
    view = world.view_of("m0:7400")
    assert view is not None
    assert view.voter_count == 3


def test_the_same_seed_gives_the_same_events() -> None:
    def run(seed: int) -> str:
        world = cluster(12, seed)
        world.link(ANY, ANY, Link(loss=0.05, duplication=0.05, reordering=0.05))
        world.crash(["m3:7400", "m7:7400"])
        world.run(20.0)
        return world.trace.hash

    assert run(1) == run(1)
    assert run(1) != run(2)


@pytest.mark.slow
def test_events_do_not_depend_on_the_hash_seed() -> None:
    module = "rapid.simulation.random_worlds.by_seed"
    program = f"from {module} import run_seed; print([run_seed(seed).hash for seed in (21, 22)])"
    hashes = {
        run_python("-c", program, env={**os.environ, "PYTHONHASHSEED": number}).stdout
        for number in ("0", "1", "2")
    }
    assert len(hashes) == 1
