"""Planted bugs are found: by a directed check, or by one of a bounded number of random worlds.

Each check passes without the bug: what it finds is what was planted.
"""

import re
from collections.abc import Callable
from functools import partial

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.messages import GossipBatch, Leaving, NewClusterForced
from rapid.protocol.recovery.rivals import SETTLING_TIME
from rapid.settings import Settings
from rapid.simulation import ANY, InvariantViolation, Link, World
from rapid.simulation.random_worlds.by_seed import run_seed
from rapid.simulation.random_worlds.random_faults import RandomFaults
from tests.protocol.admission import test_bulk_join as crowds
from tests.protocol.clusters import test_agreement as agreement
from tests.protocol.clusters import test_regressions as regressions
from tests.protocol.clusters import test_voters
from tests.protocol.epoch import test_convergecast as trees
from tests.protocol.harness import Net, at, view
from tests.protocol.join import test_join_attempt
from tests.protocol.recovery import test_force_new_cluster
from tests.simulation.scenarios import coordinator_crash, expect_no_change, rack_loss, stable_cluster, version
from tests.simulation.size import state_size
from tests.support.markers import slow_for
from tests.support.node_ids import id_of

from . import mutants, tree_mutants, voting_mutants
from .mutants import Mutant

FOLLOWS_A_SEED = 2 * SETTLING_TIME * Settings.lan().seed_probe_interval
"""For so long a new member moves to the cluster of its seed by itself, which would hide some bugs."""

BUDGET = 40
"""Random worlds in which a planted bug must show."""

HealthCheckRequest = Callable[[], None]


# -- what finds them


def too_few_vote_fast(size: int) -> None:
    """Two do not vote, one more than the fast round bears."""
    world = stable_cluster(size, 1, Settings.lan(h=4))
    world.crash(["m1:7400", "m3:7400"], silent=True)
    world.start(world.add_members(1))
    world.expect_agreement(30.0)


def two_of_five_crash() -> None:
    world = stable_cluster(5, 1)
    world.crash(["m1:7400", "m3:7400"])
    world.expect_agreement(30.0)


def short_outages() -> None:
    """Each costs a probe or two, and the window forgets it before the next."""
    world = stable_cluster(6, 1)
    before = version(world)
    for _ in range(8):
        world.isolate(world.hosts[3].endpoint)
        world.after(2.5, world.heal)
        expect_no_change(world, 30.0, before)


def one_crash_after_the_other() -> None:
    world = stable_cluster(6, 1)
    for address in ("m5:7400", "m4:7400"):
        world.crash(address)
        world.expect_agreement(30.0)


def a_change_is_missed() -> None:
    world = stable_cluster(8, 1, Settings.lan(h=5))
    before = version(world)
    world.isolate("m4:7400")
    world.start(world.add_members(1))
    here = [process for process in world.live if process.host.endpoint != Endpoint("m4", 7400)]
    assert world.run_until(lambda: {process.configuration for process in here} == {world.newest}, 2.5)
    assert version(world) == before + 1
    world.heal()
    world.expect_agreement(20.0)


def strangers_blame_a_member() -> None:
    net = Net()
    nodes = net.form(5)
    before = view(nodes[0])
    subject = Member(at(4), nodes[4].node_id)
    alerts = tuple(Alert(at(90 + ring), subject, Status.DOWN, 1 << ring) for ring in range(10))
    for node in nodes[:4]:
        node.receive(GossipBatch(at(4), before.cluster_id, before.version, alerts), net.now)
        net.settle(node)
    net.run(5.0)
    assert {view(node).version for node in nodes} == {before.version}, "a healthy member went"


def a_stranger_passes_alerts_on() -> None:
    net = Net()
    nodes = net.form(5)
    before = view(nodes[0])
    subject = Member(at(4), nodes[4].node_id)
    alerts = tuple(
        Alert(watcher, subject, Status.DOWN, 1 << ring)
        for ring, watcher in enumerate(before.observers(at(4)))
    )
    for node in nodes[:4]:
        node.receive(GossipBatch(at(99), before.cluster_id, before.version, alerts), net.now)
        net.settle(node)
    net.run(5.0)
    assert {view(node).version for node in nodes} == {before.version}, "a healthy member went"


def a_leave_comes_late() -> None:
    net = Net()
    nodes = net.form(5)
    before = view(nodes[0])
    for node in nodes[:4]:
        node.receive(Leaving(at(4), id_of("o"), before.cluster_id, before.version), net.now)
        net.settle(node)
    net.run(5.0)
    assert {view(node).version for node in nodes} == {before.version}, "a healthy member went"


def a_founder_starts_again() -> None:
    world = World(1)
    world.add_members(1)
    world.start()
    world.expect_agreement(5.0)
    world.restart("m0:7400")
    world.expect_agreement(5.0)


def one_leaves() -> None:
    world = stable_cluster(5, 1)
    world.leave("m3:7400")
    world.expect_agreement(10.0)


def the_first_and_then_the_last_of_a_ring_go() -> None:
    """Each ring counts: H = K."""
    world = stable_cluster(8, 1, Settings.lan(h=10))
    before = world.view_of("m0:7400")
    assert before is not None
    for end in (before.rings[0].endpoints[0], before.rings[0].endpoints[-1]):
        world.crash(end)
        world.expect_agreement(3.0)


def joiners_trickle_in() -> None:
    """Others ask to join all the time, and still somebody is let in. They are too few to be a crowd."""
    world = stable_cluster(5, 1, Settings.lan(batch_max_delay=0.1))
    before = version(world)
    for number, joiner in enumerate(world.add_members(CROWD)):
        world.after(0.015 * number, partial(world.start, joiner))
    world.run(0.015 * CROWD)
    assert version(world) > before, "nobody was let in while others kept coming"


def minority_proposes() -> None:
    """If the others return, a classic round could pick any proposal of the minority."""
    world = World(1)
    members = world.add_members(7)
    world.start()
    world.expect_agreement(10.0)
    world.run(10.0)
    cuts = []
    world.watch(lambda _, message: cuts.extend(getattr(message, "proposals", ())))
    world.crash(members[3:])  # mere silence of so many counts as an outage, and is not reported
    world.run(30.0)
    assert max(len(cut.removed) for cut in cuts) <= 3, "a proposal removes the majority"


def many_come_and_go() -> None:
    world = stable_cluster(5, 1, Settings.lan(view_history=4))
    sizes = []
    for count in range(80):
        world.restart(f"m{1 + count % 4}:7400")
        world.expect_agreement(30.0)
        if count in (15, 79):
            world.run(5.0)
            sizes.append(state_size(world.live[0].node))
    assert sizes[1] <= sizes[0] + 20, "state grows with churn"


def a_coordinator_crashes() -> None:
    coordinator_crash(7, 1, after="prepare")


def a_rack_hears_nothing() -> None:
    for seed in range(1, 6):  # in about one of four, the rack has enough rings of a healthy member
        rack_loss(20, seed, loss=1.0)


def cut_off_from_half_of_the_observers() -> None:
    """On rings from L to H - 1: the others must join in, or the member blocks all changes for ever."""
    world = stable_cluster(20, 1, rejoin=False)
    view = world.live[0].configuration
    assert view is not None
    subject = view.endpoints[5]
    observers = view.observers(subject)
    cut_off = list(dict.fromkeys(observers[:5]))
    assert 3 <= sum(observer in cut_off for observer in observers) < 9
    world.black_hole(cut_off, subject)
    assert world.run_until(lambda: world.processes_of(subject)[0].done, 30.0), "it stays, and blocks"


def the_rest_goes_on_under_loss() -> None:
    """Half of the members are gone, and three of ten messages."""
    for seed in range(8):
        world = stable_cluster(10, seed)
        world.crash([host.endpoint for host in world.hosts[5:]], silent=True)
        world.run(15.0)
        world.link(ANY, ANY, Link(loss=0.3))
        world.force_new_cluster("m0:7400")
        world.run(3.0)
        view = world.view_of("m0:7400")
        assert view is not None
        assert view.size == 5, "one that lives is left out"


def the_other_half_is_told() -> None:
    world = stable_cluster(6, 1)
    world.run(FOLLOWS_A_SEED)
    world.partition([[f"m{number}:7400" for number in numbers] for numbers in ((0, 1, 2), (3, 4, 5))])
    world.run(15.0)
    world.force_new_cluster("m0:7400")
    world.run(5.0)
    world.heal()
    world.expect_agreement(60.0)


def a_member_of_the_other_half_forces_too() -> None:
    """The links are whole again, and those that answer it do so from another cluster."""
    net = Net()
    nodes = net.form(4)
    net.run(FOLLOWS_A_SEED)
    old = view(nodes[2])
    for node in nodes[:2]:
        net.blocked |= {(node.member.endpoint, other.member.endpoint) for other in nodes[2:]}
        net.blocked |= {(other.member.endpoint, node.member.endpoint) for other in nodes[2:]}
    nodes[0].force_new_cluster(net.now)
    net.settle(nodes[0])
    net.run(5.0)
    assert view(nodes[1]).size == 2
    net.keep = lambda source, to, message: not isinstance(message, NewClusterForced)
    net.blocked.clear()
    nodes[3].force_new_cluster(net.now)
    net.settle(nodes[3])
    net.run(4.0)
    assert view(nodes[3]).cluster_id != old.cluster_id, "it could not"


# -- the bugs, and what they are found by

never_asked = test_join_attempt.test_an_observer_that_was_never_asked_probes_the_joiner_after_a_timeout
fast = agreement.test_a_coordinator_picks_what_the_fast_round_may_have_chosen
latest = agreement.test_a_coordinator_picks_the_vote_of_the_highest_rank_not_the_most_votes
repeats = agreement.test_repeated_promises_of_one_member_are_not_a_quorum
processes = agreement.test_a_decision_names_processes_not_addresses
passed_on = agreement.test_alerts_are_passed_on_after_the_proposal
next_epoch = agreement.test_gossip_of_the_next_epoch_counts_once_that_has_begun
unawares = regressions.test_a_joiner_that_missed_its_own_admission_and_removal_takes_a_new_id
alone_evicted = regressions.test_an_evicted_member_that_alone_knows_the_decision_passes_it_on
alone_left = regressions.test_a_leaver_that_alone_knows_the_decision_stays_until_another_knows
unstable = regressions.test_a_member_that_is_unstable_because_its_observers_crashed_is_removed_in_the_end
seed_again = regressions.test_a_restarted_seed_founds_no_cluster_while_its_old_one_has_no_quorum
replaced_seed = (
    test_force_new_cluster.test_a_rejoining_member_keeps_its_id_when_a_seed_answers_for_the_old_cluster
)
two_pairs = regressions.test_two_pairs_of_four_seeds_do_not_found_two_clusters

DIRECTED: list[tuple[Mutant, HealthCheckRequest, str]] = [
    (mutants.fast_quorum_one_short, partial(too_few_vote_fast, 5), "I6.* of 5 by 3 votes"),
    (mutants.fast_quorum_one_short, partial(too_few_vote_fast, 6), "I6.* of 6 by 4 votes"),
    (mutants.fast_quorum_one_short, partial(too_few_vote_fast, 7), "I6.* of 7 by 5 votes"),
    (mutants.classic_quorum_one_short, two_of_five_crash, "I6.* of 5 by 2 votes"),
    (mutants.promise_counted_twice, repeats, "two values"),
    (mutants.pick_ignores_votes, fast, "two values"),
    (mutants.pick_ignores_count, fast, "two values"),
    (mutants.pick_ignores_vrank, latest, "two values"),
    (mutants.value_without_node_ids, processes, "different processes"),
    (mutants.only_one_classic_round, a_coordinator_crashes, "liveness"),
    (mutants.alerts_dropped_after_the_proposal, passed_on, "an alert was dropped"),
    (mutants.failures_never_forgotten, short_outages, "stability"),
    (mutants.no_reinforcement, cut_off_from_half_of_the_observers, "it stays, and blocks"),
    (mutants.reports_of_suspects_count, a_rack_hears_nothing, "stability|liveness"),
    (mutants.joiners_are_not_probed, never_asked, "it is not let in"),
    (mutants.no_catch_up, a_change_is_missed, "liveness"),
    (mutants.future_gossip_is_dropped, next_epoch, "facts were dropped"),
    (mutants.alerts_of_non_members_count, strangers_blame_a_member, "a healthy member went"),
    (mutants.gossip_of_non_members_counts, a_stranger_passes_alerts_on, "a healthy member went"),
    (mutants.version_can_repeat, one_leaves, "I2"),
    (mutants.cluster_id_can_repeat, a_founder_starts_again, "I1.* with other contents"),
    (mutants.detector_not_cleared, one_crash_after_the_other, "I5.* comes back|liveness"),
    (mutants.late_leave_evicts_the_successor, a_leave_comes_late, "a healthy member went"),
    (mutants.ends_of_rings_not_updated, the_first_and_then_the_last_of_a_ring_go, "liveness"),
    (mutants.batch_window_restarts_for_ever, joiners_trickle_in, "nobody was let in"),
    (mutants.history_without_limit, many_come_and_go, "state grows"),
    (mutants.departed_are_remembered, many_come_and_go, "state grows"),
    (mutants.joiner_keeps_its_node_id, unawares, "I5.* removed node id"),
    (mutants.cut_may_remove_a_majority, minority_proposes, "removes the majority"),
    (mutants.evicted_process_does_not_reply, partial(alone_evicted, False), "it was not passed on"),
    (mutants.evicted_process_does_not_reply, partial(alone_evicted, True), "it was not passed on"),
    (mutants.leaver_ends_at_once, alone_left, "it was not passed on"),
    (mutants.unstable_subjects_never_expire, unstable, "liveness"),
    (mutants.known_clusters_are_forgotten, seed_again, "a second cluster"),
    (mutants.bootstrap_without_a_majority, partial(two_pairs, 0), "a cluster of two"),
    (mutants.query_is_sent_once, the_rest_goes_on_under_loss, "one that lives is left out"),
    (mutants.replies_of_any_cluster_count, a_member_of_the_other_half_forces_too, "it could not"),
    (mutants.new_cluster_is_announced_once, the_other_half_is_told, "liveness"),
    (
        voting_mutants.one_witness_is_enough,
        partial(test_voters.test_a_voter_with_bad_links_removes_nobody, 3, 2),
        "stability",
    ),
    (mutants.admission_to_a_replaced_cluster_counts, replaced_seed, "another process"),
    (
        tree_mutants.wards_count_as_reached,
        partial(crowds.test_a_joiner_that_fails_its_health_check_is_not_admitted, 9),
        "60",
    ),
    (
        tree_mutants.broken_chains_are_not_repaired,
        crowds.test_the_wards_of_a_silent_sponsor_join_in_the_same_view,
        "59",
    ),
    (
        tree_mutants.collection_never_times_out,
        trees.test_a_member_leaves_although_the_root_is_silent,
        "the leaver stays",
    ),
    (
        tree_mutants.failed_root_is_kept,
        partial(trees.test_the_tree_goes_around_a_crashed_root_and_crashed_parents, 0),
        "liveness",
    ),
]
WORLDS: list[tuple[Mutant, str, int]] = [
    (mutants.late_fast_vote, "I4.* votes at .* though it promised", 12),
    (mutants.vote_ignores_promise, "I4.* votes at .* though it promised", 2),
    (mutants.fast_quorum_one_short, "I6", 2),
    (mutants.classic_quorum_one_short, "I6", 0),
]
"""With the number of a world that shows it at present: others are looked at only if that fails to."""


LONGER = """
    OneClassicRound batch_window_restarts_for_ever collection_never_times_out cut_may_remove_a_majority
    departed_are_remembered detector_not_cleared failed_root_is_kept failures_never_forgotten
    history_without_limit known_clusters_are_forgotten new_cluster_is_announced_once no_reinforcement
    one_witness_is_enough query_is_sent_once replies_of_any_cluster_count reports_of_suspects_count
    wards_count_as_reached
"""


@pytest.mark.parametrize(
    ("mutant", "check", "by"), slow_for(DIRECTED, *LONGER.split()), ids=[row[0].__name__ for row in DIRECTED]
)
def test_a_planted_bug_is_found(mutant: Mutant, check: HealthCheckRequest, by: str) -> None:
    check()
    with pytest.MonkeyPatch.context() as plant:
        mutant(plant)
        with pytest.raises(AssertionError, match=by):
            check()


@pytest.mark.slow
@pytest.mark.parametrize(("mutant", "by", "first"), WORLDS, ids=[row[0].__name__ for row in WORLDS])
def test_a_planted_bug_is_found_by_a_random_world(mutant: Mutant, by: str, first: int) -> None:
    for seed in (first, *range(BUDGET)):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            problem = RandomFaults(seed).run().problem
        if problem is not None and re.search(by, problem) and RandomFaults(seed).run().problem is None:
            return
    raise AssertionError(f"{mutant.__name__} survived {BUDGET} worlds")


def test_the_canary_sings_in_every_world() -> None:
    """A check that cannot be passed: when it does not fail, then none of the checks runs."""
    world = World(canary=True)
    world.add_members(2)
    world.start()
    with pytest.raises(InvariantViolation, match="canary"):
        world.expect_agreement(10.0)
    for seed in range(3):
        problem = run_seed(seed, canary=True).problem
        assert problem is not None
        assert "canary" in problem
