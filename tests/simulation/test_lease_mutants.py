"""Each rule of docs/internals/ownership.md, broken by a planted bug, which a test or a random world finds."""

from collections.abc import Callable

import pytest

from rapid.simulation.random_worlds.owning import Owning
from tests.protocol.lease import test_own_lease as own
from tests.protocol.lease import test_ownership as rules
from tests.protocol.lease_roles import test_leasing as leases
from tests.protocol.lease_roles import test_leasing_alone as alone
from tests.protocol.lease_roles import test_relay as relays
from tests.support.markers import slow_except

from . import lease_mutants as mutants
from .mutants import Mutant

BUDGET = 200
"""Worlds in which a planted bug must show."""

DIRECTED: list[tuple[Mutant, Callable[[], None]]] = [
    (mutants.voters_grant_after_voting, alone.test_a_member_that_has_voted_grants_nothing),
    (
        mutants.lease_counts_from_the_answer,
        leases.test_a_lease_counts_from_its_request_however_late_the_answer_comes,
    ),
    (mutants.keeper_conceals_the_age, leases.test_a_lease_counts_from_the_question_to_the_voters),
    (mutants.relay_conceals_the_age, relays.test_a_relayed_lease_ends_no_later_than_one_of_the_keeper),
    (
        mutants.work_goes_on_over_a_gap,
        lambda: rules.test_after_skipped_versions_all_work_ends_and_begins_anew(rules.settled()),
    ),
    (
        mutants.extension_outlasts_its_announcement,
        rules.test_an_extension_stops_with_a_view_that_does_not_announce_it,
    ),
    (mutants.any_claim_accepts_a_hand_off, rules.test_a_hand_off_frees_only_the_claim_that_its_version_names),
    (mutants.late_hand_off_skips_an_owner, rules.test_a_hand_off_skips_an_owner_only_while_that_cannot_begin),
    (
        mutants.earlier_blocks_are_forgotten,
        rules.test_no_hand_off_is_taken_for_a_version_in_which_an_earlier_block_may_have_worked,
    ),
    (
        mutants.an_answer_of_any_version_counts,
        lambda: rules.test_an_answer_counts_only_for_the_versions_of_the_claim(("p", "c", 5)),
    ),
    (
        mutants.former_members_are_forgotten,
        lambda: own.test_members_that_failed_may_have_a_lease_for_its_duration(False, True),
    ),
    (mutants.former_losers_are_forgotten, rules.test_a_former_loser_is_awaited_until_a_version_is_settled),
]
WORLDS: list[tuple[Mutant, int]] = [
    (mutants.one_grant_is_enough, 8),
    (mutants.drift_is_ignored, 31),
    (mutants.later_leases_prolong_lost_work, 28),
    (mutants.releases_before_work_has_ended, 2),
    (mutants.leaves_while_it_works, 9),
    (mutants.new_owners_do_not_wait, 1),
]
"""With a world that shows it at present: others are looked at only if that fails to."""


@pytest.mark.parametrize(("mutant", "check"), DIRECTED, ids=[row[0].__name__ for row in DIRECTED])
def test_a_broken_rule_is_found_by_its_test(mutant: Mutant, check: Callable[[], None]) -> None:
    check()
    with pytest.MonkeyPatch.context() as plant:
        mutant(plant)
        with pytest.raises(AssertionError):
            check()


@pytest.mark.timeout(600)  # it searches other worlds once the known one no longer shows the bug
@pytest.mark.parametrize(
    ("mutant", "first"),
    slow_except(WORLDS, "later_leases_prolong_lost_work", "new_owners_do_not_wait"),
    ids=[row[0].__name__ for row in WORLDS],
)
def test_a_broken_rule_has_two_processes_work_on_one_item(mutant: Mutant, first: int) -> None:
    for seed in (first, *range(BUDGET)):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            problem = Owning(seed).run().problem
        if problem is not None and "one owner" in problem and Owning(seed).run().problem is None:
            return
    raise AssertionError(f"{mutant.__name__} survived {BUDGET} worlds")


def test_every_planted_bug_is_looked_for() -> None:
    assert {row[0] for row in (*DIRECTED, *WORLDS)} == set(mutants.LEASE_MUTANTS)
