"""Which of two clusters of the same origin replaces the other."""

import pytest

from rapid.overlay.member import ClusterId
from rapid.protocol.lineage import PREDECESSORS_LIMIT, RELATIVES_LIMIT, Lineage


def ids(letters):
    return tuple(ClusterId(letter.encode() * 16) for letter in letters)


def lineage_of(path):
    lineage = Lineage()
    lineage.enter(ids(path)[-1], ids(path)[:-1])
    return lineage


def compare(mine, theirs):
    return lineage_of(mine).compare(ids(mine)[-1], ids(theirs)[-1], ids(theirs)[:-1])


@pytest.mark.parametrize(
    ("replaced", "successor"),
    [("m", "mz"), ("m", "mzy"), ("mz", "mzy"), ("mc", "mb"), ("mca", "mbz"), ("mxc", "xb")],
)
def test_both_sides_agree_on_the_successor(replaced, successor):
    assert compare(replaced, successor) is True
    assert compare(successor, replaced) is False


@pytest.mark.parametrize(("mine", "theirs"), [("a", "b"), ("ab", "cd"), ("ab", "ab")])
def test_clusters_of_other_origins_have_no_order(mine, theirs):
    assert compare(mine, theirs) is None


def test_a_successor_replaces_what_its_predecessor_had_replaced():
    m, b, c, d, x = ids("mbcdx")
    lineage = lineage_of("mb")
    assert lineage.compare(b, c, (m,)) is False
    assert lineage.compare(b, d, (m, b)) is True
    assert not lineage.replaced(d)
    lineage.enter(d, (m, b))
    assert [lineage.succeeds(one) for one in (m, b, c, d)] == [False, False, False, None]
    lineage.enter(x, ())
    assert (lineage.ids, lineage.replaced(m), lineage.replaced(c)) == ((), False, False)


def test_only_the_latest_clusters_are_remembered():
    many = [ClusterId(number.to_bytes(16, "big")) for number in range(200)]
    lineage = Lineage()
    lineage.enter(many[-1], [*many[:30], many[29]])
    assert lineage.ids == tuple(many[30 - PREDECESSORS_LIMIT : 30])
    for sibling in many[100:199]:
        lineage.compare(many[-1], sibling, (many[29],))
    assert sum(lineage.succeeds(one) is not None for one in many) == RELATIVES_LIMIT
