"""A joiner is verified exactly when a chain of answered probes leads to it."""

from rapid.overlay import memory_size
from rapid.protocol.admission.cohort import FANOUT, HEIGHT, SponsorTrees

from .joiners import joiner, numbers


def cohort_of(count):
    cohort = SponsorTrees()
    return cohort, *(cohort.add(joiner(number), None) for number in range(count))


def test_a_newcomer_sponsors_eight_earlier_joiners():
    cohort, *entries = cohort_of(FANOUT + 2)
    assigned = [numbers(cohort.place(entry)) for entry in entries]
    assert assigned == [[]] * FANOUT + [list(range(FANOUT)), []]
    assert [entry.sponsor for entry in entries] == [entries[FANOUT]] * FANOUT + [None, None]
    assert numbers(cohort.take_roots(1)) == [FANOUT]
    assert numbers(cohort.take_roots()) == [FANOUT + 1]
    assert cohort.take_roots() == []


def test_a_tree_is_complete_with_585_joiners():
    cohort, *entries = cohort_of(1200)
    complete = []
    for entry in entries:
        assert len(cohort.place(entry)) in (0, FANOUT)
        complete += cohort.take_roots(HEIGHT)
    assert numbers(complete) == [584, 1169]


def test_a_chain_is_verified_when_its_root_is():
    cohort, root, middle, leaf, silent = cohort_of(4)
    silent.sponsor = middle
    assert cohort.confirm(leaf, middle) == cohort.confirm(middle, root) == []
    assert cohort.confirm(root, None) == [root, middle, leaf]
    assert [entry.verified for entry in cohort] == [True, True, True, False]
    assert cohort.confirm(silent, middle) == [silent]
    assert cohort.confirm(silent, None) == [], "each is verified once"


def test_joiners_that_vouch_for_each_other_are_not_verified():
    cohort, one, other = cohort_of(2)
    assert cohort.confirm(one, other) == cohort.confirm(other, one) == cohort.confirm(one, other) == []
    assert other.children == [one], "a repeated report takes no memory"
    assert cohort.confirm(one, None) == [one, other]


def test_a_ward_follows_its_latest_sponsor():
    cohort, first, second, entry = cohort_of(3)
    cohort.confirm(entry, first)
    cohort.confirm(entry, second)
    assert cohort.confirm(first, None) == [first]
    assert cohort.confirm(second, None) == [second, entry]


def test_a_ward_that_gave_up_or_was_replaced_is_never_verified():
    cohort, root, gone, old = cohort_of(3)
    cohort.confirm(gone, root)
    cohort.confirm(old, root)
    cohort.exclude(gone)
    new = cohort.add(joiner(2, life=1), "connection")
    assert cohort.confirm(root, None) == [root]
    assert cohort.confirm(gone, root) == cohort.confirm(old, root) == []
    assert (cohort.find(gone.member), gone.reached) == (gone, False)
    assert (cohort.find(old.member), cohort.at(old.member.endpoint)) == (None, new)
    assert (new.token, new.sponsor, new.reached, new.verified) == ("connection", None, False, False)
    cohort.exclude(root)
    assert root.verified


def test_only_the_wards_at_a_break_are_stranded():
    cohort, root, unreported, below, orphan, gone, linked, deep = cohort_of(7)
    unreported.sponsor = root
    for entry, sponsor in (
        (below, unreported),
        (gone, below),
        (orphan, gone),
        (linked, below),
        (deep, linked),
    ):
        cohort.confirm(entry, sponsor)
    cohort.remove(gone.member.endpoint)
    assert cohort.stranded() == [unreported, below, orphan]


def test_the_memory_budget_is_kept_and_regained():
    cohort = SponsorTrees(room=2 * memory_size.of_joiner(joiner(1)))
    assert [cohort.add(joiner(number), None) is not None for number in (1, 2, 3)] == [True, True, False]
    assert cohort.add(joiner(2, life=1), None) is not None
    cohort.confirm(cohort.at(joiner(1).endpoint), None)
    cohort.remove(joiner(1).endpoint)
    cohort.remove(joiner(1).endpoint)
    assert [cohort.add(joiner(number), None) is not None for number in (3, 4)] == [True, False]
