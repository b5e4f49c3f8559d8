"""When a voter proposes the updates, leaves and writes that it has heard of."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.cut import Cut, Removal
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.epoch.requests import LONGEST_WAIT, OFFERS_WAIT, Requests
from rapid.protocol.lease.offers import OFFERS
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at
from tests.protocol.process import LAN, removal
from tests.protocol.situations import OTHER

SMALL, LARGE = configuration(CROWD), configuration(CROWD + 1)
SINGLE, WAVE, EXPECTED = LAN.join_idle_window, LAN.batch_idle_window, LAN.fast_round_timeout
LEAVE = Cut.of([Removal(at(5), LARGE.member(at(5)).node_id, left=True)])


def request(number, status=Status.UPDATED, key="ready", **fields):
    return Alert(at(number), replace(LARGE.member(at(number)), metadata={key: "1"}, **fields), status, 1)


class Voter(Requests):
    """The requests of an epoch that began at 0 s."""

    def __init__(self, view=SMALL, index=0):
        context = new_context(view.voters[index], LAN, Random(1), {})
        self.delays, self.batch = context.delays, AlertBatch(LAN, began=0.0)
        self.detector = CutDetector(view, LAN.h, LAN.l)
        super().__init__(context, view, self.detector, self.batch, 0.0)

    def wait_after(self, *alerts, now=1.0, own=LEAVE):
        """Return the seconds for which it withholds its proposal after these alerts."""
        for alert in alerts:
            self.on_alert(alert, now)
        if self.choose(own, (), now) is own:
            assert self.turn.due == inf
            return 0
        due = self.turn.due
        assert self.choose(own, (), due) is own
        assert self.turn.due == inf
        return pytest.approx(due - now)


@pytest.mark.parametrize(
    ("alerts", "now", "seconds"),
    [
        ([request(1, Status.DOWN)], 1.0, 0),
        ([request(1)], 1.0, SINGLE),
        ([request(1, Status.LEAVING)], 1.0, SINGLE),
        ([request(1)], 0.1, WAVE),
        ([request(1), request(2)], 1.0, WAVE),
        ([request(number) for number in range(CROWD)], 1.0, 0),
    ],
    ids=["failure", "update", "leave", "in a new view", "two", "all"],
)
def test_a_proposal_waits_for_further_requests(alerts, now, seconds):
    assert Voter().wait_after(*alerts, now=now) == seconds


def test_a_member_that_changes_the_view_again_is_no_wave():
    voter = Voter()
    voter.batch.follow(AlertBatch(LAN), Cut.of(updated=[request(1).subject]), 0.0)
    assert voter.wait_after(request(1), now=0.1) == SINGLE


def test_only_new_requests_prolong_the_wait_and_only_up_to_a_limit():
    voter = Voter()
    voter.on_write(1.0)
    assert voter.wait_after() == WAVE
    assert voter.wait_after(request(1), now=1.1) == SINGLE
    assert voter.wait_after(request(1), now=1.2) == 0
    assert voter.wait_after(request(2), now=1.45) == LAN.batch_max_delay - 0.45
    voter.on_flood(2.0)
    assert voter.wait_after(now=1.9) == 0.1
    assert voter.wait_after(now=1.9, own=None) == 0


def test_a_busy_and_distant_voter_waits_longer():
    voter = Voter(index=1)
    voter.delays.watch(60, (), [at(2)])
    voter.delays.on_answer(at(2), 0.07, 1.0)
    voter.delays.on_timer(0.7, 1.0)
    lag, patience, stagger = 0.3, 6.5, LAN.coordinator_stagger + 8 * 0.3
    turns = []
    for alert in request(1), request(2):
        voter.on_alert(alert, 1.0)
        voter.choose(LEAVE, (), 1.0)
        turns.append(voter.turn.due - 1.0 - stagger)
    voter.on_late(request(3))
    assert turns == pytest.approx([SINGLE + lag + 0.07, WAVE + 1.0 + 0.07])
    assert voter.wait_after() == EXPECTED * patience + stagger


@pytest.mark.parametrize(("reported", "earlier"), [((), 3), ((0, 2), 1), ((3, 4, 9), 3)])
def test_a_voter_waits_for_each_earlier_voter_that_is_not_reported(reported, earlier):
    view = SMALL.apply(Cut.of(updated=[replace(SMALL.member(SMALL.voters[9]), votes=False)]))
    voter = Voter(view, index=3)
    voter.on_flood(1.0)
    assert voter.wait_after() == 0, "nobody has asked"
    for number in reported:
        voter.detector.add(Alert(None, view.member(SMALL.voters[number]), Status.DOWN, 1))
    assert voter.wait_after(request(1)) == SINGLE + earlier * LAN.coordinator_stagger


@pytest.mark.parametrize(
    ("late", "is_expected"),
    [
        (request(2), True),
        (Alert(at(2), SMALL.member(at(2)), Status.LEAVING, 1), True),
        (Alert(at(2), SMALL.member(at(2)), Status.UPDATED, 1), False),
        (request(2, node_id=OTHER), False),
        (request(2, Status.DOWN), False),
        (request(1), False),
    ],
    ids=["update", "leave", "granted", "other process", "failure", "repeated already"],
)
def test_a_request_that_has_missed_a_view_is_expected_again(late, is_expected):
    voter = Voter()
    voter.on_alert(request(1), 1.0)
    voter.on_late(late)
    assert voter.wait_after() == (EXPECTED if is_expected else SINGLE)


def test_requests_of_the_previous_epoch_are_awaited_until_they_come_but_not_by_a_failure():
    previous, voter = Voter(), Voter()
    previous.on_alert(request(2), 0.0)
    voter.follow(previous, LEAVE)
    assert voter.wait_after(request(1)) == EXPECTED
    assert voter.wait_after(own=removal(SMALL, 5)) == SINGLE
    assert voter.wait_after(request(2)) == WAVE


@pytest.mark.parametrize(
    ("view", "joined", "key", "now", "is_expected"),
    [
        (LARGE, None, OFFERS, LONGEST_WAIT * LAN.lease - 0.1, True),
        (LARGE, None, OFFERS, LONGEST_WAIT * LAN.lease, False),
        (LARGE, None, "ready", 1.0, False),
        (SMALL, None, OFFERS, 1.0, False),
        (LARGE, LARGE.members, OFFERS, 1.0, True),
        (LARGE, SMALL.members, OFFERS, 1.0, False),
    ],
    ids=["joiner", "later", "no offer", "small cluster", "mass join", "few joiners"],
)
def test_after_a_mass_join_one_offer_announces_the_others(view, joined, key, now, is_expected):
    voter = Voter(view)
    if joined:
        voter.follow(Voter(), Cut.of(joined=joined))
    assert voter.wait_after(request(1, key=key), now=now) == (EXPECTED if is_expected else SINGLE)


def test_offers_are_expected_once_and_only_of_members_without_any_offer_or_request():
    view = LARGE.apply(
        Cut.of(updated=[request(number, key=OFFERS).subject for number in range(4, CROWD + 1)])
    )
    voter = Voter(view)
    voter.on_late(request(9))
    assert voter.wait_after(request(0), *(request(number, key=OFFERS) for number in (1, 2, 3))) == EXPECTED
    assert voter.wait_after(request(9)) == WAVE


@pytest.mark.parametrize(("key", "leases"), [("ready", LONGEST_WAIT), (OFFERS, OFFERS_WAIT)])
def test_a_trickle_of_requests_prolongs_the_expectation_for_some_leases_at_most(key, leases):
    voter = Voter(LARGE)
    voter.on_late(request(3))
    voter.on_alert(request(1, key=key), 1.0)
    assert voter.wait_after(request(2), now=1.0 + leases * LAN.lease - 0.3) == 0.3


BOTH = Cut.of([*LEAVE.removed, *removal(SMALL, 6).removed])


@pytest.mark.parametrize(
    ("proposal", "own", "adopts"),
    [
        (LEAVE, None, True),
        (LEAVE, removal(SMALL, 6), True),
        (BOTH, removal(SMALL, 6), True),
        (BOTH, removal(SMALL, 7), False),
        (BOTH, None, False),
        (Cut.of(joined=LARGE.members[-1:]), None, False),
        (Cut.of(), None, False),
    ],
)
def test_a_voter_adopts_requests_but_judges_failures_joins_and_resets_itself(proposal, own, adopts):
    assert Voter().choose(own, [proposal], 1.0) is (proposal if adopts else own)
