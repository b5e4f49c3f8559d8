"""The rule **Recall**: no version is settled while a removed member has a lease, and planted bugs show."""

from itertools import count, islice

import pytest

from rapid.simulation.errors import InvariantViolation
from tests.protocol.lease import recall_mutants as mutants
from tests.protocol.lease.exhaustive import search
from tests.protocol.lease.failovers import Failover, draw_plan
from tests.support.markers import SLOW

VERIFY = [pytest.mark.verify, pytest.mark.timeout(1200)]
LARGER = {
    mutants.members_that_left_are_forgotten: (3, 2),
    mutants.a_majority_goes_only_in_one_cut: (3, 2),
    mutants.resigned_votes_are_not_counted: (3, 2),
    mutants.seats_are_forgotten: (4, 1),
}
"""The bugs that need more than three members and one cut. A merge finds them in a world instead."""
ALONE = {"fate": "leave", "works": False, "apart": True, "voters": 3, "owner_votes": True, "votes": True}
"""The owner and its helper are a majority."""
TRAITS = {
    mutants.voters_forget_their_keepers: {"voters": 3, "owner_votes": True, "votes": True},
    mutants.keepers_forget_requests: {"votes": True},
    mutants.keepers_forget_attached_requests: {"voters": 3, "owner_votes": True, "votes": True},
    mutants.relays_forget_requests: {"votes": False},
    mutants.members_that_left_are_forgotten: {"fate": "leave", "works": False, "voters": 3},
    mutants.seats_are_forgotten: {"seat": True, "voters": 3, "votes": True},
    mutants.earlier_cuts_are_forgotten: {"fate": "leave", "works": False, "voters": 3},
    mutants.a_new_process_recalls_nothing: {"fate": "restart", "durable": True, "owner_is_first": True},
    mutants.skipped_versions_remove_nobody: {"fate": "skip", "voters": 3, "owner_is_first": True},
    mutants.a_majority_never_goes: ALONE,
    mutants.a_majority_goes_only_in_one_cut: ALONE,
    mutants.resigned_votes_are_not_counted: ALONE | {"fate": "resign_and_leave"},
    mutants.seats_count_as_members: {
        "seat": True,
        "apart": True,
        "voters": 3,
        "owner_votes": True,
        "votes": True,
    },
    mutants.no_record_means_no_lease: {"outdated": True},
    mutants.the_last_answer_decides: {},
    mutants.recalled_leases_ignore_drift: {"owner_is_first": True},
}
"""How the worlds in which a bug can show differ from ``USUAL``. Most traits are those of the only helper."""
USUAL = {"helpers": 1, "fate": "stay", "owner_votes": False, "apart": False, "seat": False, "outdated": False}


def has_traits(seed, wanted):
    plan = draw_plan(seed)
    helper = next(one for one in plan.fates if one != plan.owner)
    traits = {
        "helpers": len(plan.fates) - 1,
        "fate": plan.fates[helper],
        "votes": helper < plan.voters,
        "works": plan.helpers_work,
        "apart": plan.helpers_are_apart,
        "seat": plan.seat is not None,
        "outdated": {None: False, helper: True}.get(plan.outdated),
        "durable": plan.is_durable,
        "voters": plan.voters,
        "owner_votes": plan.owner < plan.voters,
        "owner_is_first": next(iter(plan.fates)) == plan.owner,
    }
    return (USUAL | wanted).items() <= traits.items()


def list_mutants(*, larger, others):
    return [pytest.param(one, marks=larger if one in LARGER else others, id=one.__name__) for one in TRAITS]


@pytest.mark.parametrize(
    ("members", "cuts"),
    [
        (3, 1),
        *(pytest.param(*size, marks=[SLOW, pytest.mark.timeout(300)]) for size in ((3, 2), (4, 1))),
        *(pytest.param(*size, marks=VERIFY) for size in ((4, 2), (3, 3))),
    ],
)
def test_no_story_settles_a_version_before_the_lease_has_expired(members, cuts):
    counts = search(members, cuts)
    assert counts["sooner"] > counts.total() / 10, "the rule hardly applies"


@pytest.mark.timeout(300)
@pytest.mark.parametrize("mutant", list_mutants(larger=SLOW, others=()))
def test_the_search_finds_a_planted_bug(mutant, monkeypatch):
    mutant(monkeypatch)
    with pytest.raises(AssertionError, match="with a lease until"):
        search(*LARGER.get(mutant, (3, 1)))


@pytest.mark.parametrize("mutant", list_mutants(larger=(), others=SLOW))
def test_a_planted_bug_gives_an_item_two_owners_in_a_world(mutant):
    for seed in islice((seed for seed in count() if has_traits(seed, TRAITS[mutant])), 30):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            try:
                Failover(seed).run()
                continue
            except InvariantViolation as violation:
                problem = str(violation)
        assert "one owner" in problem
        Failover(seed).run()
        return
    raise AssertionError("the bug has survived")


def test_every_planted_bug_is_looked_for():
    assert set(TRAITS) == set(mutants.MUTANTS)
