"""Each safety rule of recovery, broken by a planted bug that a world or a directed case finds."""

from math import inf

import pytest

from rapid.overlay import configuration
from rapid.protocol.clearance import embargo
from rapid.protocol.clearance.absence import Absence
from rapid.protocol.context import Context
from rapid.protocol.lease.renewal import Renewal
from rapid.protocol.lease_roles.leasing import Leasing
from rapid.protocol.persistence import Persistence
from rapid.protocol.recovery import search
from rapid.protocol.recovery.rivals import Rivals
from rapid.protocol.states import Rejoining
from rapid.simulation.random_worlds.durable_voters import DurableVoters
from rapid.simulation.random_worlds.reseeding import Reseeding
from tests.protocol.clearance import test_absence as absences
from tests.protocol.recovery import test_one_owner as cases
from tests.support.markers import SLOW

BUDGET = 60
"""Worlds in which a planted bug must show."""


def a_new_cluster_does_not_wait(plant):
    real = embargo.Embargo.reset
    plant.setattr(embargo.Embargo, "reset", lambda self, now, **_: real(self, now))


def an_outranked_cluster_goes_on(plant):
    plant.setattr(Rivals, "restart_embargo", lambda *_: None)


def an_embargo_is_not_passed_on(plant):
    plant.setattr(Rivals, "on_notice", lambda *_: None)


def seeds_are_searched_slowly(plant):
    plant.setattr(search, "SCOUTS", 1)
    plant.setattr(search.Search, "_pause", lambda self, targets: self._slow_pause())


def an_empty_answer_ends_the_lookups(plant):
    def set_seeds(self, seeds):
        self.seeds, self.has_discovery = tuple(seeds), bool(seeds)

    plant.setattr(Context, "set_seeds", set_seeds)


def durable_voters_found_clusters(plant):
    plant.setattr(Context, "remembers_cluster", False)


def an_evicted_voter_empties_its_file(plant):
    real = Persistence._describe
    plant.setattr(
        Persistence,
        "_describe",
        lambda self, state: None if isinstance(state, Rejoining) else real(self, state),
    )


def no_voter_keeps_its_seat(plant):
    plant.setattr(configuration, "SEATED_VOTERS", -inf)


def a_restart_keeps_the_token(plant):
    plant.setattr(Leasing, "needs_new_view", False)


def only_voters_are_keepers(plant):
    plant.setattr(Renewal, "_order_relays", lambda *_: [])


def a_suspension_goes_unnoticed(plant):
    plant.setattr(Absence, "on_late_input", lambda *_: None)


def the_winner_does_not_wait(plant):
    plant.setattr(Absence, "on_rival", lambda *_: False)


def a_silent_founder_leaves_no_gap(plant):
    plant.setattr(Absence, "_ask", lambda *_: None)


def being_outranked_leaves_no_gap(plant):
    plant.setattr(embargo.Embargo, "is_outranked", False)


def a_lost_quorum_is_no_absence(plant):
    plant.setattr(Absence, "_begin", lambda *_: None)


def another_cluster_is_entered_without_a_gap(plant):
    plant.setattr(Absence, "begin_era", lambda *_: None)


def leases_do_not_wait_for_the_gap(plant):
    plant.setattr(Absence, "awaits_era", False)


def a_new_cluster_settles_beside_a_hung_one(plant):
    real = Rivals.on_heard

    def heard(self, *arguments, **options):
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(Rivals, "unsettle", lambda *_: None)
            return real(self, *arguments, **options)

    plant.setattr(Rivals, "on_heard", heard)


@pytest.mark.parametrize(
    ("mutant", "kind", "found", "first"),
    [
        pytest.param(an_outranked_cluster_goes_on, Reseeding, "one owner", 1, marks=SLOW),
        pytest.param(seeds_are_searched_slowly, Reseeding, "one owner", 2, marks=SLOW),
        pytest.param(an_empty_answer_ends_the_lookups, Reseeding, "one owner", 9, marks=SLOW),
        pytest.param(a_suspension_goes_unnoticed, Reseeding, "one owner", 42, marks=SLOW),
        (no_voter_keeps_its_seat, DurableVoters, "has not continued its cluster", 4),
        pytest.param(a_restart_keeps_the_token, DurableVoters, "token", 2, marks=SLOW),
    ],
)
def test_a_random_world_finds_the_planted_bug(mutant, kind, found, first):
    """``first`` is a world that shows it at present."""
    for seed in (first, *range(BUDGET)):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            problem = kind(seed).run().problem
        if problem is not None and found in problem and kind(seed).run().problem is None:
            return
    raise AssertionError(f"{mutant.__name__} survived {BUDGET} worlds")


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("mutant", "case", "arguments"),
    [
        (a_new_cluster_does_not_wait, cases.test_a_new_cluster_waits_for_members_that_find_it_late, (0,)),
        (
            durable_voters_found_clusters,
            cases.test_an_evicted_first_seed_with_its_file_founds_no_cluster,
            (2,),
        ),
        (
            an_evicted_voter_empties_its_file,
            cases.test_an_evicted_first_seed_with_its_file_founds_no_cluster,
            (0,),
        ),
        (
            a_suspension_goes_unnoticed,
            absences.test_a_cluster_that_resumes_waits_out_the_one_that_was_founded_meanwhile,
            (2,),
        ),
        (
            a_suspension_goes_unnoticed,
            absences.test_a_new_cluster_that_resumes_looks_for_the_old_one_first,
            (),
        ),
        (the_winner_does_not_wait, absences.test_a_cluster_that_regains_its_quorum_waits_out_the_loser, ()),
        (
            a_silent_founder_leaves_no_gap,
            absences.test_a_cluster_that_has_come_and_gone_unseen_leaves_a_gap,
            (),
        ),
        (
            being_outranked_leaves_no_gap,
            absences.test_a_cluster_that_was_outranked_for_a_while_records_a_gap,
            (),
        ),
        (
            a_lost_quorum_is_no_absence,
            absences.test_a_cluster_that_regains_its_quorum_waits_out_the_loser,
            (),
        ),
        (another_cluster_is_entered_without_a_gap, absences.test_a_forced_cluster_records_a_gap, ()),
        (leases_do_not_wait_for_the_gap, absences.test_a_forced_cluster_records_a_gap, ()),
        pytest.param(
            a_new_cluster_settles_beside_a_hung_one,
            absences.test_a_new_cluster_does_not_settle_beside_one_that_waits_for_a_hung_voter,
            (),
            marks=SLOW,
        ),
        (an_embargo_is_not_passed_on, cases.test_a_cluster_stops_when_one_member_hears_of_a_higher_one, ()),
        pytest.param(
            only_voters_are_keepers,
            cases.test_a_worker_that_is_cut_off_from_the_voters_alone_leaves_no_item_idle,
            (0, 3),
            marks=SLOW,
        ),
    ],
)
def test_a_directed_case_finds_the_planted_bug(mutant, case, arguments, monkeypatch):
    mutant(monkeypatch)
    with pytest.raises(AssertionError):
        case(*arguments)
