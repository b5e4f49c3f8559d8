"""Faults that once occurred, each in its smallest form."""

from itertools import permutations

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Decided, Message
from rapid.protocol.outputs import Event, Evicted, Installed, Left
from rapid.settings import Settings
from rapid.simulation import World
from tests.protocol.harness import agree
from tests.protocol.scripted_network import ScriptedNetwork, without_votes
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW


def view_of(world: World, member: Endpoint) -> Configuration:
    found = world.view_of(member)
    assert found is not None
    return found


def test_a_joiner_that_missed_its_own_admission_and_removal_takes_a_new_id() -> None:
    world = stable_cluster(5, 1)
    first, others = world.hosts[0].endpoint, [host.endpoint for host in world.hosts]
    joiner = world.add("joiner:7400")

    def cut_off(endpoint: Endpoint, event: Event) -> None:
        if isinstance(event, Installed) and joiner in event.configuration and world.network.plain:
            world.black_hole(joiner, others)

    world.subscribe(cut_off)
    world.start(joiner)
    life = world.processes_of(joiner)[0]
    before = life.node_id
    assert world.run_until(lambda: joiner in view_of(world, first), 10.0)
    assert world.run_until(lambda: joiner not in view_of(world, first), 20.0)
    assert not life.views, "it does not know that it was a member"
    world.heal()
    world.expect_agreement(30.0)
    assert life.node_id != before
    assert world.counts["node_ids_renewed"] == 1


@pytest.mark.parametrize("size", [2, 3, 5, pytest.param(12, marks=SLOW)])
@pytest.mark.parametrize("outage", [6.0, 12.0])
def test_members_that_were_all_cut_off_for_a_while_stay(size: int, outage: float) -> None:
    """Every edge is faulty when the network comes back: the alerts name everyone."""
    world = stable_cluster(size, 1)
    members = view_of(world, world.hosts[0].endpoint).members
    world.isolate([host.endpoint for host in world.hosts])
    world.run(outage)
    world.heal()
    world.run(20.0)
    assert {life.node_id for life in world.live} == {member.node_id for member in members}, "all were removed"
    world.expect_agreement(10.0)
    assert view_of(world, world.hosts[0].endpoint).members == members
    assert not any(isinstance(event, Evicted) for life in world.live for _, event in life.events)
    afresh = any(seen.cut is not None and not seen.cut.size for seen in world.live[0].views)
    assert afresh or world.stats()["reports_withdrawn"] >= size, "the reports are neither reset nor withdrawn"


@pytest.mark.parametrize("rejoin", [False, True])
def test_an_evicted_member_that_alone_knows_the_decision_passes_it_on(rejoin: bool) -> None:
    """The votes reach nobody else, and one of the voters dies: without it the others are no quorum."""
    stage = ScriptedNetwork(rejoin=rejoin)
    nodes = stage.form(4)
    evicted, voter, *rest = (node.member.endpoint for node in reversed(nodes))
    stage.blocked = {(evicted, other) for other in (voter, *rest)}
    stage.script = lambda source, to, message: message if to == evicted else without_votes(message)
    assert stage.until(lambda: stage.told(nodes[3], Evicted))
    stage.run(0.1)  # what it says of the decision is lost
    assert {node.configuration is not None and node.configuration.size for node in nodes[:3]} == {4}
    stage.crash(nodes[2])
    stage.blocked.clear()
    stage.script = lambda source, to, message: message
    alive = [*nodes[:2], nodes[3]] if rejoin else nodes[:2]
    assert stage.until(lambda: agree(alive, len(alive)), 30.0), "it was not passed on"


def test_a_leaver_that_alone_knows_the_decision_stays_until_another_knows() -> None:
    """Three of four can agree, and one of the three is the leaver itself."""
    stage = ScriptedNetwork(settings=Settings.lan(h=4))  # the silent one's rings are not needed
    nodes = stage.form(4)
    stage.run(0.5)  # so that no probe tells of the decision in the moments that count
    leaver, silent = nodes[2], nodes[3]
    stage.blocked = {(silent.member.endpoint, node.member.endpoint) for node in nodes}
    stage.blocked |= {(to, source) for source, to in stage.blocked}
    leaver.leave(stage.now)
    stage.settle(leaver)

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        if isinstance(message, Decided):
            return None
        return message if to == leaver.member.endpoint else without_votes(message)

    stage.script = script
    gone = leaver.member.endpoint
    assert stage.until(lambda: leaver.configuration is not None and gone not in leaver.configuration, 3.0)
    stage.run(0.01)  # what it says of its decision is lost
    assert {node.configuration is not None and node.configuration.size for node in nodes[:2]} == {4}
    stage.script = lambda source, to, message: message
    assert stage.until(lambda: stage.told(leaver, Left), 3.0)
    assert Left(agreed=True) in stage.events[gone]
    assert stage.until(lambda: agree(nodes[:2], 2)), "it was not passed on"


def observers_that_hide(view: Configuration, low: int) -> tuple[Endpoint, Endpoint]:
    """Two of whom one keeps the other below the low mark by its own silence, and misses on the first."""
    for subject, observer in permutations(view.endpoints, 2):
        of_subject, of_observer = view.observers(subject), view.observers(observer)
        reported = sum(watcher != subject for watcher in of_observer)
        heard = sum(watcher != observer for watcher in of_subject)
        if reported < low <= heard < view.k:
            return subject, observer
    raise AssertionError("no such pair: take another size")


def test_a_member_that_is_unstable_because_its_observers_crashed_is_removed_in_the_end() -> None:
    settings = Settings.lan(k=4, h=4, l=3)
    world = stable_cluster(8, 1, settings)
    pair = observers_that_hide(view_of(world, world.hosts[0].endpoint), settings.l)
    world.crash(pair, silent=True)
    sooner = world.run_until(lambda: world.newest is not None and world.newest.size < 8, 13.0)
    assert sooner, "liveness: only the probes of the voters help"
    world.expect_agreement(20.0)
    assert world.stats()["unstable_subjects_expired"] > 0


def test_a_restarted_seed_founds_no_cluster_while_its_old_one_has_no_quorum() -> None:
    """No quorum is left, so its old process stays in the view; the others say so, again and again."""
    world = World(1)
    world.add_members(5, seeds=["m0:7400", "m1:7400", "m2:7400"])
    world.start()
    world.expect_agreement(30.0)
    world.run(3.0)
    near, far = ["m0:7400", "m1:7400", "m2:7400"], ["m3:7400", "m4:7400"]
    world.partition([near, far])
    world.restart("m0:7400", after=0.1)
    world.run(25.0)
    assert not world.processes_of("m0:7400")[1].views, "a second cluster was founded"
    world.heal()
    world.expect_agreement(60.0)
    assert len({life.views[-1].configuration.cluster_id for life in world.live}) == 1


@pytest.mark.parametrize("seed", range(3))
def test_two_pairs_of_four_seeds_do_not_found_two_clusters(seed: int) -> None:
    world = World(seed)
    seeds = [f"m{number}:7400" for number in range(4)]
    world.add_members(4, seeds=seeds, expected=2)
    world.partition([seeds[:2], seeds[2:]])
    world.start()
    world.run(10.0)
    assert not any(life.views for life in world.live), "a cluster of two was founded"
    world.heal()
    world.expect_agreement(20.0)
    founded = [life for life in world.live if life.views[0].configuration.version == 1]
    assert len(founded) == 1


@pytest.mark.parametrize(("size", "k"), [(5, 4), (6, 3), (9, 3)])
def test_two_members_that_fail_together_are_removed_though_one_observer_each_is_left(
    size: int, k: int
) -> None:
    """The report of one observer counts for little, so the voters probe them as well."""
    settings = Settings.lan(k=k, h=k, l=1)
    rings = view_of(stable_cluster(size, 1, settings), Endpoint("m0", 7400))
    observers = {member: set(rings.observers(member)) for member in rings.endpoints[1:]}
    pairs = [
        (one, other)
        for one, other in permutations(observers, 2)
        if one < other
        and other in observers[one]
        and one in observers[other]
        and len(observers[one]) == len(observers[other]) == 2
    ]
    for pair in pairs:
        world = stable_cluster(size, 1, settings)
        world.crash(pair)
        world.expect_agreement(15.0)
        assert view_of(world, world.live[0].host.endpoint).size == size - 2
    assert pairs, "a cluster in which this can happen"


@pytest.mark.parametrize("size", [16, pytest.param(30, marks=SLOW)])
def test_an_evicted_seed_founds_the_next_cluster_although_it_asks_other_former_members_each_round(size):
    world = stable_cluster(size, 1)
    first, *others = (host.endpoint for host in world.hosts)
    world.pause([first], 8.0)
    assert world.run_until(lambda: first not in world.newest, 8.0)
    world.run(0.5)
    assert world.run_until(lambda: world.processes_of(first)[-1].evicted, 10.0)
    world.crash(others)
    world.restart(others)
    world.expect_agreement(20.0)
    assert len(world.live) == size
