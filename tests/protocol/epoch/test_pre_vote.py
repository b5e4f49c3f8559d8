"""One voter's pre-vote: whom it asks and when, and what counts as a majority."""

from math import inf

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.protocol.messages import Probe
from tests.protocol.epoch.test_epoch_alone import ALL, FEW, LAN, Alone
from tests.protocol.harness import at


class Voter(Alone):
    """Its subjects are the members 1 and 2."""

    def __init__(self, size=6, **options):
        super().__init__(size, **options)
        self.check, self.links = self.epoch.pre_vote, self.context.delays.links
        self.context.delays.watch(size, (), [at(1), at(2)])

    def learn(self, number, rings, now, *, reason=AlertReason.SILENT, status=Status.DOWN):
        alert = Alert(None, self.member(number), status, rings, reason)
        self.epoch.detector.add(alert)
        self.check.on_alert(alert, now)

    def observers(self, number, rings=ALL):
        return {one for ring, one in enumerate(self.view.observers(at(number))) if rings >> ring & 1}

    def list_heard(self):
        return set(self.view.voters) - set(self.check.unheard)


def test_it_asks_the_voters_that_are_not_its_subjects_and_backs_off():
    voter = Voter()
    assert (voter.check.waits, voter.check.permits([at(1)])) == (False, True)
    voter.check.on_missed(at(1), 10.0, 10.6)
    assert (voter.check.due, voter.check.deadline.due) == (12.0, 14.0 + LAN.quorum_timeout)
    assert not voter.check.wake(11.9)
    voter.check.on_heard([at(3)], 11.9)
    pauses = []
    for _ in range(8):
        now = voter.check.due
        assert set(voter.check.wake(now)) == {at(4), at(5)}
        pauses.append(voter.check.due - now)
    assert pauses == pytest.approx([0.3, 0.6, 1.2, 2.4, 4.8, 9.6, LAN.quorum_timeout, LAN.quorum_timeout])


def test_half_of_the_voters_are_no_majority():
    voter = Voter(8, voters=6)
    voter.check.on_missed(at(1), 10.0, 10.6)
    assert not voter.check.on_heard([at(2), at(3), at(6), at(7)], 10.7)
    assert voter.check.on_heard([at(4)], 10.8)
    assert (voter.check.due, voter.check.deadline.due) == (inf, inf)
    assert not voter.check.on_heard([at(5)], 10.9), "nothing waits any more"


@pytest.mark.parametrize(("heard_at", "waits"), [(9.9, True), (10.0, False)])
def test_only_answers_since_the_silence_count(heard_at, waits):
    voter = Voter(3)
    voter.links.on_heard(at(2), heard_at, resent=False)
    voter.check.on_missed(at(1), 10.0, 10.6)
    assert voter.check.waits is waits


def test_a_silent_member_begins_one_check_until_it_is_heard_from():
    voter = Voter(3)
    voter.check.on_missed(at(1), 10.0, 10.6)
    voter.check.on_heard([at(2)], 10.7)
    voter.check.on_missed(at(1), 11.0, 11.6)
    assert not voter.check.waits
    voter.check.on_heard([at(1)], 12.0)
    voter.check.on_missed(at(1), 13.0, 13.6)
    voter.check.on_missed(at(2), 14.0, 14.6)
    assert voter.check.due == 15.0


def test_a_member_without_a_vote_checks_nothing():
    voter = Voter(6, voters=3, me=5)
    voter.check.on_missed(at(1), 10.0, 10.6)
    assert not voter.check.waits


@pytest.mark.parametrize(
    ("last", "now", "is_outage"), [(1, 13.0, False), (1, 13.1, True), (3, 13.1, True), (2, 13.1, False)]
)
def test_a_majority_that_was_asked_and_answers_late_ends_an_outage(last, now, is_outage):
    voter = Voter()
    voter.check.on_missed(at(1), 10.0, 10.6)
    voter.check.on_heard([at(4), at(5)], 10.7)
    assert voter.check.on_heard([at(last)], now)
    assert voter.links.may_be_stalled(at(4), now + 7.0) is is_outage
    assert not voter.links.may_be_stalled(at(4), now + 7.2)


@pytest.mark.parametrize(
    ("what", "due"), [({}, 10.0), ({"reason": AlertReason.REFUSED}, inf), ({"status": Status.LEAVING}, inf)]
)
def test_only_a_report_of_silence_begins_a_check_and_its_observer_is_heard(what, due):
    voter = Voter(10)
    ring = next(1 << ring for ring, one in enumerate(voter.view.observers(at(5))) if one != at(0))
    voter.learn(5, ring, 10.0, **what)
    assert voter.check.due == due
    if due < inf:
        assert voter.check.deadline.due == 12.0 + LAN.quorum_timeout
        assert voter.list_heard() == {at(0), *voter.observers(5, ring)}


def test_the_reporters_of_a_cut_count_for_it():
    voter = Voter(5)
    voter.check.on_missed(at(1), 10.0, 10.6)
    voter.epoch.detector.add(voter.down(1, 1))
    assert (voter.check.permits([]), voter.check.permits([at(1)])) == (True, False)
    voter.epoch.detector.add(voter.down(1))
    assert voter.check.permits([at(1)])


@pytest.mark.parametrize(("rings", "enough"), [(FEW, 20), (1, 30)], ids=["failing", "reported"])
def test_many_voters_check_only_when_a_third_are_failing_or_half_are_reported(rings, enough):
    voter = Voter(60)
    few = [number for number in range(3, 60) if len(voter.observers(number, rings)) == rings.bit_count()]
    for number in few[:enough]:
        voter.check.review(10.0)
        assert voter.check.deadline.due == inf
        voter.learn(number, rings, 10.0, reason=AlertReason.REFUSED)
    voter.check.on_heard = lambda members, now: heard.update(members)
    heard = set()
    voter.check.review(10.0)
    assert (voter.check.due, voter.check.deadline.due) == (12.0, 10.0 + LAN.quorum_timeout)
    assert heard == {at(0)}.union(*(voter.observers(number, rings) for number in few[:enough]))
    asked = voter.check.wake(12.0)
    assert len(set(asked) - {at(1), at(2), *voter.epoch.detector.failing}) == LAN.k
    voter.check.due = inf
    voter.check.review(13.0)
    assert not voter.check.waits, "one check for each wave"


def report_split(others):
    """Five of 60 members are stable, and so many others have one report of a member that stays."""
    voter, silent = Voter(60), list(map(at, range(55, 60)))
    for number in range(55, 60):
        voter.learn(number, ALL, 10.0)
    rings = {number: voter.view.observers(at(number)) for number in range(3, 55)}
    doubted = [number for number in rings if rings[number][0] not in silent][:others]
    for number in doubted:
        voter.learn(number, 1, 10.0)
    for number in rings.keys() - doubted:  # the reports of those who go show no split
        for ring in (ring for ring, observer in enumerate(rings[number]) if observer in silent):
            voter.learn(number, 1 << ring, 10.0)
    return voter, silent


@pytest.mark.parametrize(("others", "is_split"), [(24, False), (25, True)])
def test_a_removal_waits_if_the_staying_members_report_half_of_the_voters(others, is_split):
    voter, silent = report_split(others)
    voter.check.review(10.0)
    voter.check.detect_split(silent, 11.0)
    assert voter.links.may_be_stalled(at(4), 12.0) is is_split


def test_a_split_delays_only_removals_for_silence_and_only_once():
    voter, silent = report_split(25)
    voter.check.detect_split(silent, 10.0)
    voter.check.review(10.0)
    voter.check.detect_split([], 10.0)
    assert not voter.links.may_be_stalled(at(4), 10.1)
    ends = []
    voter.links.end_outage = lambda *times: ends.append(times)
    for now in 11.0, 30.0:
        voter.check.detect_split(silent, now)
    assert ends == [(6.0, 11.0)]


def test_a_removal_is_proposed_only_once_a_majority_has_answered():
    voter = Voter(24, voters=21)
    voter.hears(10.0, alerts=(voter.down(23)._replace(reason=AlertReason.SILENT),))
    voter.run(10.0)
    probed = {send.to for _, send in voter.sent if isinstance(send.message, Probe)}
    assert probed == set(voter.check.unheard) - {at(1), at(2)}
    for answering in voter.check.unheard:
        assert (voter.epoch.agreement.proposal is None) is (len(voter.list_heard()) < 11)
        voter.epoch.on_member_ack(answering, False, 10.1)
    assert [removal.endpoint for removal in voter.epoch.agreement.proposal.removed] == [at(23)]


def test_the_quorum_is_lost_if_no_majority_answers_in_time():
    voter = Voter()
    voter.check.on_missed(at(1), 10.0, 10.6)
    voter.run(13.9 + LAN.quorum_timeout)
    assert not voter.epoch.quorum_lost
    voter.run(14.0 + LAN.quorum_timeout)
    assert voter.epoch.quorum_lost
