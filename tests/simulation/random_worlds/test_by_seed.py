"""Each kind of random world: that it runs, that it is replayed by its seed, and that its checks find bugs."""

import os
import re
from collections import Counter

import pytest

from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.by_seed import KIND_BY_REMAINDER, kind_of, run_seed
from rapid.simulation.random_worlds.churn import Churn
from rapid.simulation.random_worlds.crowds import Crowds
from rapid.simulation.random_worlds.dead_member import DeadMember
from rapid.simulation.random_worlds.durable_voters import DurableVoters
from rapid.simulation.random_worlds.forcing import Forcing
from rapid.simulation.random_worlds.intruder import Intruder
from rapid.simulation.random_worlds.lasting_fault import LastingFault
from rapid.simulation.random_worlds.left_behind import LeftBehind
from rapid.simulation.random_worlds.merging import Merging, SeedLost
from rapid.simulation.random_worlds.mistaken import Mistaken
from rapid.simulation.random_worlds.one_faulty import OldFaults, OneFaulty
from rapid.simulation.random_worlds.overloaded import Overloaded
from rapid.simulation.random_worlds.owning import Owning
from rapid.simulation.random_worlds.planned_stops import PlannedStops
from rapid.simulation.random_worlds.power_loss import PowerLoss
from rapid.simulation.random_worlds.random_faults import RandomFaults, Reduced
from rapid.simulation.random_worlds.recycled import Recycled
from rapid.simulation.random_worlds.reseeding import Reseeding
from rapid.simulation.random_worlds.restarts import Restarts
from rapid.simulation.random_worlds.voting import Voting
from rapid.simulation.random_worlds.writing import WritingFleet, WritingForcing, WritingPowerLoss
from tests.simulation import voting_mutants as voting
from tests.simulation import world_mutants as mutants
from tests.simulation.mutants import Mutant
from tests.support.markers import slow_except
from tests.support.processes import run_python

from .promises import assert_promises

KINDS = [
    OneFaulty,
    OldFaults,
    Merging,
    SeedLost,
    Forcing,
    Mistaken,
    LeftBehind,
    Recycled,
    Intruder,
    Reduced,
    Voting,
    Owning,
    Restarts,
    PowerLoss,
    Reseeding,
    DurableVoters,
    WritingFleet,
    WritingPowerLoss,
    WritingForcing,
    Crowds,
    Overloaded,
    DeadMember,
    LastingFault,
    PlannedStops,
    Churn,
]
BUDGET = 20
"""Worlds of a kind in which a planted bug must show."""

HOLD: list[tuple[type[RandomWorld], int]] = [
    (OneFaulty, 2),
    (OneFaulty, 3),
    (OldFaults, 11),
    (Merging, 5),
    (Merging, 10),
    (SeedLost, 0),
    (Forcing, 4),
    (Forcing, 6),
    (Forcing, 800059),
    (Forcing, 14000429),
    (Mistaken, 0),
    (Mistaken, 1),
    (Mistaken, 2),
    (Mistaken, 45007593),
    (LeftBehind, 4),
    (LeftBehind, 10),
    (LeftBehind, 14046892),
    (PowerLoss, 14053064),
    (PowerLoss, 14070634),
    (PowerLoss, 14079674),
    (PowerLoss, 14084194),
    (PowerLoss, 9329944),
    (Overloaded, 52003943),
    (Voting, 63002911),
    (Recycled, 0),
    (Owning, 1001567),
    (Recycled, 1),
    (Recycled, 500117),
    (Restarts, 2),
    (Restarts, 3),
    (Restarts, 16),
    (Reduced, 0),
    (Reduced, 2),
    (Voting, 4),
    (Voting, 17),
    (Voting, 50),
    (Voting, 51),
    (Voting, 96),
    (Reseeding, 53),
    (DurableVoters, 56),
    (WritingPowerLoss, 68),
    (Intruder, 79),
    (DeadMember, 0),
    (DeadMember, 1),
    (PlannedStops, 0),
    (Churn, 0),
    (Churn, 3),
    (Churn, 6),
]
PLANTED: list[tuple[Mutant, type[RandomWorld], str, int]] = [
    (mutants.single_observer_removes, OneFaulty, "stability: .* although it is healthy", 0),
    (mutants.inferred_reports_count_as_observers, OneFaulty, "stability: .* although it is healthy", 10),
    (mutants.reports_are_never_withdrawn, OldFaults, "stability: .* although it is healthy", 3),
    (mutants.merge_leaves_before_admission, Merging, "merge: .* lost their view", 3),
    (mutants.merge_ignores_quorum, Merging, "1 clusters with a quorum and 1 without one", 3),
    (mutants.seeds_are_resolved_once, LeftBehind, "in no view although it knows members of one", 0),
    (mutants.an_evicted_process_cannot_be_forced, LeftBehind, "force: .* had no effect", 5),
    (mutants.new_cluster_is_not_announced, Forcing, "liveness: .* its member", 8),
    (mutants.replaced_cluster_is_left_at_once, Mistaken, "mistake: .* is evicted", 0),
    (mutants.forced_members_never_return, Mistaken, "liveness: .* the majority", 71),
    (mutants.joiner_contacts_any_cluster, Recycled, "one service", 20),
    (mutants.a_cluster_ends_with_one_voter, Restarts, "I10", 12),
    (mutants.new_members_stay, Restarts, "2 clusters with a quorum", 2),
    (mutants.only_named_clusters_are_joined, Restarts, "has not joined again", 16),
    (mutants.unrequested_replies_count, Intruder, "I[236]", 0),
    (mutants.rivals_know_only_the_seed, Reseeding, "one owner: .* in another cluster", 5),
    (mutants.a_lost_seed_ends_the_relation, SeedLost, "one owner: .* left behind", 46),
    (mutants.exhausted_observers_do_not_delegate, OneFaulty, "admission", 13),
    (mutants.seeds_on_probation_name_departed_members, LastingFault, "admission", 4),
    (mutants.join_delay_is_not_reported, LeftBehind, "its application is not notified", 3),
    (mutants.votes_are_not_stored, PowerLoss, "I4: .* votes", 21),
    (mutants.restored_members_look_for_no_seeds, PowerLoss, "2 clusters with a quorum", 95),
    (voting.votes_of_the_fleet_count, Voting, "I[46]", 0),
    (voting.quorum_of_all_members, Voting, "liveness", 2),
    (voting.promoted_member_votes_at_once, Voting, "I4.* never sent", 15),
    (voting.late_update_requests_count, Voting, "I8", 148),
    (voting.cut_may_leave_no_voter, Voting, "I7.* nobody votes", 4),
    (voting.failures_of_the_fleet_reset_the_epoch, Voting, "liveness", 46),
    (voting.needed_voter_gives_up, PlannedStops, "planned stop: .* no quorum", 10),
    (voting.heir_is_not_asked, PlannedStops, "planned stop: .* no quorum", 99),
    (mutants.quorum_restored_is_not_reported, RandomFaults, "not notified that the quorum is restored", 2),
]
"""With a world that shows it at present: others are looked at only if that fails to."""


def test_every_kind_has_seeds_and_most_seeds_are_of_the_kind_that_suffers_everything() -> None:
    kinds = Counter(kind_of(seed) for seed in range(400))
    assert set(kinds) == {*KINDS, RandomFaults}
    assert kinds[RandomFaults] == 60
    assert kinds[RandomFaults] >= 3 * max(count for kind, count in kinds.items() if kind is not RandomFaults)
    assert all(0 <= turn < 40 for turn in KIND_BY_REMAINDER)


@pytest.mark.parametrize(
    ("kind", "seed"),
    slow_except(HOLD, (Owning, 1001567)),
    ids=[f"{kind.__name__}-{seed}" for kind, seed in HOLD],
)
def test_a_world_keeps_every_promise(kind: type[RandomWorld], seed: int) -> None:
    assert_promises(kind(seed))


@pytest.mark.parametrize("kind", KINDS, ids=[kind.__name__ for kind in KINDS])
def test_a_world_is_replayed_by_its_seed_and_its_checks_run(kind: type[RandomWorld]) -> None:
    first, again = kind(5, canary=True).run(), kind(5, canary=True).run()
    assert first.problem is not None
    assert "canary" in first.problem
    assert (first.problem, first.trace, first.hash) == (again.problem, again.trace, again.hash)


@pytest.mark.slow
def test_no_kind_depends_on_the_hash_seed() -> None:
    seeds = [4, 7, 9, 25, 31, 32, 37, 39]
    program = f"from {run_seed.__module__} import run_seed\nprint([run_seed(s).hash for s in {seeds}])"
    printed = run_python("-c", program, env={**os.environ, "PYTHONHASHSEED": "1"}).stdout
    assert printed.strip() == str([run_seed(seed).hash for seed in seeds])


@pytest.mark.parametrize(
    ("mutant", "kind", "by", "first"),
    slow_except(PLANTED, "unrequested_replies_count", "join_delay_is_not_reported"),
    ids=[row[0].__name__ for row in PLANTED],
)
def test_a_planted_bug_is_found_by_a_world_of_a_kind(
    mutant: Mutant, kind: type[RandomWorld], by: str, first: int
) -> None:
    for seed in (first, *range(BUDGET)):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            problem = kind(seed).run().problem
        if problem is not None and re.search(by, problem) and kind(seed).run().problem is None:
            return
    raise AssertionError(f"{mutant.__name__} survived {BUDGET} worlds")
