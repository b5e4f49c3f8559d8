"""A witness that knows more than addresses: the rules Unchanged and Sibling, crashes, and silent pods."""

import pytest

from rapid.protocol.clearance.siblings import Sibling, SiblingSearch
from rapid.protocol.clearance.witness import Details
from rapid.protocol.messages import ProbeAck
from tests.protocol.clearance.test_witness_alone import FRESH, INFORMED, ME, STRANGER, WAIT, A, B, C, Replica
from tests.protocol.situations import ELSEWHERE, HERE


class Pod(Replica):
    """Its platform has a revision, and may find a sibling at ``C``."""

    revision, crashed, siblings = "1", frozenset(), ()

    def lists(self, *others, times=1):
        for _ in range(times):
            self.now, self.asked = self.now + 1, {}
            details = Details(self.revision, self.crashed, SiblingSearch(self.now, self.siblings))
            self.witness.on_list([ME, *others], self.now, self.now, details)
            self.read()
        return set(self.asked)

    def hears_sibling(self, cluster_id=ELSEWHERE, size=2, **fields):
        ack = ProbeAck(C, STRANGER, self.asked[C], cluster_id, 7, 0, size, **fields)
        assert self.witness.siblings.on_ack(ack, self.now)

    def is_cleared_after(self, seconds):
        for _ in range(seconds):
            for address in self.lists(A, B) - {C}:
                self.hears(address)
        return self.is_cleared


def beside_sibling(*, is_older=False, has_same_owner=True, **options):
    me = Pod(**options)
    me.siblings = [Sibling(C, is_older, has_same_owner)]
    assert me.lists(A, B, times=INFORMED) == {A, B, C}
    return me


@pytest.mark.parametrize(
    ("before", "after", "resumes"), [("1", "1", True), ("1", "2", False), (None, None, False)]
)
def test_only_an_unchanged_entry_keeps_the_clearance_through_an_outage(before, after, resumes):
    me = Pod()
    me.revision = before
    assert me.take_census(A, B).is_cleared
    me.now, me.revision = me.now + 60, after
    assert not me.is_cleared
    me.lists(A, B)
    assert me.is_cleared is resumes


@pytest.mark.parametrize(
    ("sibling", "answer", "is_rival"),
    [
        ({}, {"sender_is_cleared": True}, True),
        ({"is_older": True}, {}, True),
        ({}, {}, False),
        ({}, {"sender_is_cleared": True, "cluster_id": HERE}, False),
        ({"is_older": True}, {"size": 0}, False),
        ({}, {"sender_is_cleared": True, "cluster_name": "other"}, False),
        ({"has_same_owner": False}, {"sender_is_cleared": True}, False),
        (
            {"has_same_owner": False, "cluster_name": "shop"},
            {"sender_is_cleared": True, "cluster_name": "shop"},
            True,
        ),
    ],
)
def test_another_cluster_of_this_service_holds_the_census_back(sibling, answer, is_rival):
    me = beside_sibling(**sibling)
    me.hears_sibling(**answer)
    assert me.is_cleared_after(3 * INFORMED) is not is_rival
    assert (f"does not list {C}, where another cluster" in (me.obstacle or "")) is is_rival


@pytest.mark.parametrize("end", ["is deleted", "refuses", "has left its cluster"])
def test_a_rival_counts_for_a_whole_wait_after_its_end(end):
    me = beside_sibling()
    me.hears_sibling(sender_is_cleared=True)
    me.lists(A, B, times=5)
    me.hears_sibling()  # it has only lapsed, and may resume
    if end == "is deleted":
        me.siblings = ()
    elif end == "refuses":
        me.witness.on_refused(C, me.now)
    else:
        me.hears_sibling(size=0)
    assert not me.is_cleared_after(int(WAIT))
    assert me.is_cleared_after(2)


@pytest.mark.parametrize("has_same_owner", [False, True])
@pytest.mark.parametrize("is_older", [False, True])
def test_a_silent_sibling_is_a_rival_only_if_it_is_older_and_of_the_same_owner(is_older, has_same_owner):
    me = beside_sibling(is_older=is_older, has_same_owner=has_same_owner)
    assert me.is_cleared_after(1) is not (is_older and has_same_owner)
    assert [me.witness.is_unrelated(address) for address in (A, C)] == [False, not has_same_owner]


def test_a_new_sibling_gets_the_time_to_answer():
    me = Pod()
    me.lists(A, B, times=INFORMED)
    me.siblings = [Sibling(C, False, True)]
    assert not me.is_cleared_after(1 + int(FRESH))
    assert me.obstacle == "the witness is still searching for other releases"
    assert me.is_cleared_after(1)
    assert C not in me.lists(A, B), "a cleared member asks no sibling"


def after_a_lapse(*, is_older=False):
    me = Pod(cluster_name="shop").take_census(A, B)
    assert me.is_cleared
    me.now, me.siblings = me.now + 60, [Sibling(C, is_older, False)]
    assert me.lists(A, B) == {A, B, C}
    assert not me.is_cleared
    assert "searching" in me.obstacle
    return me


@pytest.mark.parametrize(
    ("answer", "is_older", "resumes"),
    [
        ({"sender_is_cleared": True, "sender_has_claim": True}, False, False),
        ({"sender_has_claim": True}, True, False),
        ({"sender_has_claim": True}, False, True),
        ({"sender_has_claim": False}, True, True),
        ({}, True, True),
    ],
)
def test_after_a_lapse_clearance_goes_first_then_a_claim_and_then_age(answer, is_older, resumes):
    me = after_a_lapse(is_older=is_older)
    me.hears_sibling(cluster_name="shop", **answer)
    assert not me.is_cleared_after(int(FRESH)), "the other cluster has had no time to hear the claim"
    assert me.is_cleared_after(1) is resumes
    assert me.witness.has_claim is resumes


@pytest.mark.parametrize("has_claim", [False, True, None], ids=["no", "yes", "an older version"])
def test_a_younger_rival_is_waited_for_only_while_it_has_a_claim(has_claim):
    me = beside_sibling()
    me.hears_sibling(sender_is_cleared=True, sender_has_claim=True)
    me.hears_sibling(sender_has_claim=has_claim)
    assert not me.is_cleared_after(int(WAIT))
    assert me.is_cleared_after(2) is (has_claim is False)


def test_an_answer_from_before_a_lapse_does_not_count():
    me = after_a_lapse()
    me.hears_sibling(cluster_name="mail")
    me.now, number = me.now + 60, me.asked[C]
    me.lists(A, B)
    me.asked[C] = number
    me.hears_sibling(cluster_name="mail")
    assert not me.is_cleared_after(1)
    me.hears_sibling(cluster_name="mail")
    assert me.is_cleared_after(1)


def test_a_cleared_peer_spares_the_search_after_a_lapse():
    me = after_a_lapse()
    me.hears(A, sender_is_cleared=True)
    assert me.is_cleared


@pytest.mark.parametrize("event", ["move", "outranked"])
def test_a_claim_ends_like_a_clearance_and_no_lapse_restores_it(event):
    me = after_a_lapse()
    me.enter(ELSEWHERE, me.members.values()) if event == "move" else me.witness.revoke()
    assert me.witness.has_claim is False
    me.now, me.siblings = me.now + 60, ()
    assert not me.is_cleared_after(int(WAIT))


def test_the_reason_names_each_rival_and_the_option():
    me = Pod()
    me.siblings = [Sibling(address, True, True) for address in (B, C)]
    me.lists(A, times=INFORMED)
    assert f"{B}, {C}" in me.obstacle
    assert "pass search_namespace=False" in me.obstacle


def test_the_reason_names_a_failed_look_up():
    me = Pod()
    me.lists(A, B)
    me.witness.on_list([], me.now, me.now)
    assert "look-up has failed" in me.obstacle


def test_the_answers_of_listed_replicas_are_left_to_the_census():
    me = beside_sibling()
    assert not me.witness.siblings.on_ack(ProbeAck(A, STRANGER, me.asked[A], HERE, 7, 0, 3), me.now)


def test_a_platform_without_a_search_needs_none():
    assert Replica().take_census(A, B).is_cleared


def test_a_joiner_has_no_claim():
    assert Pod(0).witness.has_claim is False


def test_an_old_search_completes_no_census():
    me = Pod()
    me.lists(A, B)
    Replica.lists(me, A, B, times=INFORMED)
    me.hears(A)
    me.hears(B)
    assert not me.is_cleared
    assert me.is_cleared_after(1)


@pytest.mark.parametrize("has_crashed", [False, True])
@pytest.mark.parametrize("refuses", [False, True])
def test_a_listed_voter_is_gone_only_if_it_has_crashed_and_refuses_connections(has_crashed, refuses):
    me = Pod(2)
    me.context.quorum_lost, me.crashed = True, frozenset([A] * has_crashed)
    for _ in range(2 * INFORMED):
        me.lists(A)
        me.witness.on_refused(A, me.now) if refuses else me.hears(A, quorum_lost=True)
    assert me.witness.has_ended is (has_crashed and refuses)


def test_a_working_member_names_a_listed_pod_that_does_not_answer():
    me = Pod().take_census(A, B)
    assert me.is_cleared
    assert me.lists(A, B, C, times=1 + int(2 * FRESH)) == {C}
    assert me.witness.find_silent(me.now) == []
    me.lists(A, B, C)
    assert me.witness.find_silent(me.now) == [C]
    me.hears(C, size=0)
    assert me.lists(A, B, C, times=int(WAIT)) == set(me.witness.find_silent(me.now)) == set()
    assert me.lists(A, B, C) == {C}
