"""One voter returns from an absence: when it grants leases again, and when it records a gap."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.overlay.agreed_values import ERA, AgreedValues, Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Member, NodeId
from rapid.protocol.clearance.absence import QUESTIONS
from rapid.protocol.clearance.embargo import embargo_time, tolerated_delay
from rapid.protocol.clearance.witness import Witness
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.founding_rules import Rule
from rapid.protocol.messages import ProbeAck
from rapid.protocol.outputs import Send
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, HERE, OTHER

LAN = Settings.lan()
EMBARGO = embargo_time(LAN)
ME, FOUNDER = at(0), at(1)
VALUES = AgreedValues([Value("a", 1, b"1")])
FIRST_ERA = Value(ERA, 1, b"")


class Voter:
    """One of three members of a cluster with an agreed value."""

    def __init__(self, seeds=(FOUNDER,), *, votes=True, values=VALUES, durable=False):
        members = [Member(at(number), NodeId.draw(Random(number), durable=durable)) for number in range(3)]
        members[0] = replace(members[0], votes=votes)
        self.context = context = new_context(ME, LAN, Random(1), {}, durable=durable)
        context.set_seeds(seeds)
        context.install(Configuration.of(HERE, 7, members, LAN.k, values))
        context.gossip = Epoch(context, self.view, 0.0).gossip
        self.absence = context.absence

    @property
    def view(self):
        return self.context.configuration

    @property
    def eras(self):
        """The writes that it offers to the cluster."""
        return self.context.writes.applicable(self.view)

    def follow(self, now, *, lost=False):
        self.context.quorum_lost = lost
        return self.absence.follow(self.view, now)

    def is_absent(self, began=10.0, ended=20.0):
        self.follow(began, lost=True)
        return self.follow(ended)

    def questions(self):
        return [output for output in self.context.outbox.drain() if isinstance(output, Send)]

    def answer(self, question, **changes):
        founder = self.view.member(FOUNDER)
        ack = ProbeAck(FOUNDER, founder.node_id, question.message.sequence, HERE, 7, 0)
        self.absence.on_ack(replace(ack, **changes), self.view)

    def agree(self, now, **cut):
        self.context.install(self.view.apply(Cut.of(**cut)))
        return self.follow(now)


def test_a_voter_that_was_never_absent_grants_whatever_it_hears():
    voter = Voter()
    assert voter.follow(1.0) is False
    assert not voter.absence.on_rival(1.0)
    voter.absence.on_ack(ProbeAck(FOUNDER, OTHER, 0, ELSEWHERE, 1, 0), voter.view)
    voter.absence.wake(2.0)
    assert voter.absence.may_grant(2.0)
    assert (voter.eras, voter.questions(), voter.absence.due) == ([], [], inf)


def test_a_voter_grants_again_when_the_same_founder_answers_from_this_cluster():
    voter = Voter()
    voter.follow(10.0, lost=True)
    assert not voter.absence.may_grant(10.0)
    voter.follow(20.0)
    (question,) = voter.questions()
    assert question.to == FOUNDER
    assert 0 < question.message.sequence < 1 << 32
    voter.answer(question, sequence=0)
    assert not voter.absence.may_grant(20.0), "the answer to an ordinary probe may be old"
    voter.answer(question)
    assert voter.absence.may_grant(20.0)
    assert not voter.eras


@pytest.mark.parametrize("changes", [{"node_id": OTHER}, {"cluster_id": ELSEWHERE}, {"cluster_id": None}])
def test_a_founder_that_has_restarted_or_left_may_have_founded_a_cluster(changes):
    voter = Voter()
    voter.is_absent()
    voter.answer(*voter.questions(), **changes)
    assert voter.eras == [FIRST_ERA]


def test_a_founder_that_was_no_member_may_have_founded_a_cluster():
    voter = Voter([at(9)])
    voter.is_absent()
    voter.answer(*voter.questions())
    assert voter.eras == [FIRST_ERA]


@pytest.mark.parametrize("again", ["during the absence", "before the answer"])
def test_the_founder_is_compared_with_the_one_before_the_absence(again):
    voter = Voter()
    voter.follow(10.0, lost=True)
    if again == "before the answer":
        voter.follow(11.0)
    members = [
        replace(one, node_id=NodeId.draw(Random(9))) if one.endpoint == FOUNDER else one
        for one in voter.view.members
    ]
    voter.context.install(Configuration.of(HERE, 8, members, LAN.k, VALUES))
    voter.is_absent(11.1, 11.2)
    voter.answer(voter.questions()[-1])
    assert voter.eras == [FIRST_ERA]


def test_an_answer_from_before_a_second_absence_does_not_count():
    voter = Voter()
    voter.is_absent(10.0, 20.0)
    voter.is_absent(20.1, 20.2)
    first, second = voter.questions()
    voter.answer(first)
    assert not voter.absence.may_grant(21.0)
    voter.answer(second)
    assert voter.absence.may_grant(21.0)


def test_a_silent_founder_is_asked_a_few_times_and_then_leaves_a_gap():
    voter = Voter()
    voter.is_absent()
    for number in range(1, QUESTIONS + 1):
        due = voter.absence.due
        assert (due, voter.eras) == (pytest.approx(20.0 + number * LAN.probe_timeout), [])
        voter.absence.wake(due - 0.01)
        assert [question.to for question in voter.questions()] == [FOUNDER]
        voter.absence.wake(due)
    assert (voter.absence.due, voter.eras, voter.questions()) == (inf, [FIRST_ERA], [])


def test_a_founder_that_is_no_seed_any_more_leaves_a_gap():
    voter = Voter()
    voter.is_absent()
    voter.context.set_seeds(())
    voter.absence.wake(voter.absence.due)
    assert voter.eras == [FIRST_ERA]


@pytest.mark.parametrize("options", [{"seeds": ()}, {"seeds": (ME,)}, {"durable": True}, {"votes": False}])
def test_nobody_is_asked_when_no_cluster_can_have_been_founded_or_others_grant(options):
    voter = Voter(**options)
    assert not voter.is_absent()
    assert (voter.questions(), voter.eras, voter.absence.due) == ([], [], inf)


def test_no_lease_is_granted_until_the_cluster_has_agreed_on_the_gap():
    voter = Voter()
    for revision in (1, 2):
        voter.absence.begin_era()
        voter.absence.begin_era()
        assert voter.eras == [Value(ERA, revision, b"")]
        assert [voter.follow(1.0), voter.follow(1.0)] == [True, False], "the write is new once"
        assert not voter.absence.may_grant(1.0)
        assert not voter.agree(1.0, writes=voter.eras)
        assert voter.absence.may_grant(1.0)
        assert not voter.context.writes


def test_a_cluster_without_values_has_no_gaps():
    voter = Voter(values=AgreedValues())
    voter.absence.begin_era()
    assert (voter.eras, voter.absence.may_grant(1.0)) == ([], True)


@pytest.mark.parametrize(
    ("heard_at", "is_new_era"), [(10.0 - EMBARGO - 0.01, False), (10.0 - EMBARGO, True), (15.0, True)]
)
def test_a_rival_shortly_before_or_during_the_absence_leaves_a_gap(heard_at, is_new_era):
    voter = Voter([ME])
    voter.absence.on_rival(heard_at)
    voter.follow(10.0, lost=True)
    assert voter.is_absent(19.0, 20.0) is is_new_era
    assert bool(voter.eras) is is_new_era


@pytest.mark.parametrize(("after", "is_new_era"), [(EMBARGO - 0.01, True), (EMBARGO, False)])
def test_the_first_rival_shortly_after_the_absence_leaves_a_gap(after, is_new_era):
    voter = Voter([ME])
    voter.is_absent()
    assert [voter.absence.on_rival(20.0 + after) for _ in range(2)] == [is_new_era, False]
    assert bool(voter.eras) is is_new_era


@pytest.mark.parametrize("votes", [True, False])
def test_a_voter_grants_nothing_while_outranked_and_records_a_gap_afterwards(votes):
    voter = Voter(votes=votes)
    voter.context.embargo.restart(0.0, ELSEWHERE, at(9))
    voter.absence.wake(EMBARGO - 0.01)
    assert (voter.absence.may_grant(EMBARGO - 0.01), voter.eras) == (False, [])
    voter.absence.wake(EMBARGO)
    assert bool(voter.eras) is votes


def test_a_suspended_voter_waits_out_an_embargo_unless_the_others_grant_anyway():
    voter, late = Voter([ME]), 0.89 * tolerated_delay(LAN)  # the slowest clock shows a tenth less
    voter.absence.on_late_input(8.0, 8.0 + late)
    assert voter.absence.may_grant(8.0 + late)
    for due in (16.0, 20.0 - 0.91 * tolerated_delay(LAN)):
        voter.absence.on_late_input(due, 20.0)
    assert voter.context.stats["suspensions"] == 2
    assert [voter.absence.may_grant(20.0 + wait) for wait in (EMBARGO - 0.01, EMBARGO)] == [False, True]
    voter.absence.end_wait()
    assert voter.absence.may_grant(20.0)


def test_a_suspension_is_an_absence_from_the_time_of_the_missed_timer():
    voter = Voter()
    voter.absence.on_late_input(10.0, 30.0)
    assert len(voter.questions()) == 1
    voter.absence.on_rival(40.0)
    voter.absence.on_late_input(41.0, 60.0)
    assert voter.eras == [FIRST_ERA]


def test_a_process_outside_a_cluster_is_not_absent():
    voter = Voter()
    voter.context.gossip = None
    voter.absence.on_late_input(10.0, 30.0)
    assert not voter.context.stats["suspensions"]


def test_another_cluster_knows_nothing_of_the_absence():
    voter = Voter()
    voter.absence.on_late_input(10.0, 30.0)
    voter.absence.begin_era()
    voter.absence.reset()
    assert voter.absence.may_grant(30.0)
    assert not voter.absence.on_rival(30.0)
    assert not voter.context.writes


def test_a_voter_that_looks_grants_nothing_for_three_probe_timeouts_and_then_expects_a_rival():
    voter, ends = Voter(), 10.0 + 3 * LAN.probe_timeout
    assert not voter.absence.is_looking(0.0)
    voter.absence.begin_look(10.0)
    assert [voter.absence.is_looking(now) for now in (ends - 0.01, ends)] == [True, False]
    assert [voter.absence.may_grant(now) for now in (ends - 0.01, ends)] == [False, True]
    voter.absence.end_look()
    assert voter.absence.may_grant(10.0)
    assert not voter.absence.on_rival(10.0 + EMBARGO)
    assert voter.absence.on_rival(9.99 + EMBARGO)


def test_a_member_holds_no_lease_until_its_gap_is_agreed():
    voter = Voter()
    assert voter.absence.may_hold(10.0)
    voter.absence.begin_era()
    assert not voter.absence.may_hold(10.0)


def test_with_a_witness_a_member_holds_while_it_is_listed_and_grants_once_it_is_cleared():
    voter, wait = Voter(values=AgreedValues()), 20.0
    witness = voter.context.witness = Witness(voter.context, wait)

    def rights(now):
        return voter.absence.may_hold(now), voter.context.decide_work(now) is Rule.WORK

    assert rights(0.0) == (False, False)
    for now in (0.0, 5.0, 10.0, 15.0):
        witness.on_list([ME], now, now)
        assert rights(now) == (True, False)
    for now in (20.0, 25.0, 30.0):
        witness.on_list([ME], now, now)
    assert rights(30.0) == (True, True)
    assert rights(30.0 + wait) == (False, False)
