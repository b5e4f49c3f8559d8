"""The sweep of one voter, round by round."""

from dataclasses import replace
from math import inf

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.sweep import ROUNDS, Sweep
from tests.protocol.harness import at
from tests.protocol.process import LAN, state_of
from tests.protocol.situations import HERE

ALL = state_of(30).configuration
FEW = Configuration.of(HERE, 7, [replace(one, votes=one.endpoint < at(3)) for one in ALL.members], LAN.k)
FAILED = FEW.observers(at(0))[0]
SUSPECTS = {FAILED}


class Voter:
    """Member 0, one of whose observers was reported at 0 s."""

    def __init__(self) -> None:
        self.detector, subject = CutDetector(FEW, LAN.h, LAN.l, 1), FEW.member(FAILED)
        assert subject is not None
        self.detector.add(Alert(None, subject, Status.DOWN, 0b11111))
        self.sweep = Sweep(FEW, at(0), LAN)
        self.sweep.begin([FAILED], 0.0)
        self.now = 0.0

    def rounds(self, count: int) -> list[tuple[set[Endpoint], set[Endpoint]]]:
        """Who is probed in each of the next rounds, and who is found silent."""
        found = []
        for _ in range(count):
            self.now = self.sweep.due
            probed, silent = self.sweep.wake(self.detector, self.now, LAN.probe_timeout / 2)
            found.append(({one.endpoint for one in probed}, {one.endpoint for one in silent}))
        return found


@pytest.mark.parametrize(("mine", "pause"), [(FEW, LAN.probe_interval), (ALL, LAN.quorum_timeout)])
def test_it_begins_a_while_after_the_first_report(mine: Configuration, pause: float) -> None:
    sweep = Sweep(mine, at(0), LAN)
    sweep.begin([], 1.0)
    sweep.begin([at(5)], 2.0)
    sweep.begin([at(5), at(6)], 2.5)
    assert sweep.due == 2.0 + pause
    assert sweep.wake(Voter().detector, 2.6, LAN.probe_timeout / 2) == ([], [])


def test_a_reported_member_is_found_silent_once_after_several_probes() -> None:
    voter = Voter()
    assert voter.rounds(ROUNDS) == [(SUSPECTS, set())] * ROUNDS
    assert voter.rounds(ROUNDS) == [(set(), SUSPECTS)] + [(set(), set())] * (ROUNDS - 1)
    assert voter.sweep.due == pytest.approx(LAN.probe_interval + ROUNDS * LAN.probe_timeout)
    assert voter.sweep.revisions == dict.fromkeys(SUSPECTS, 0)


def test_silent_members_are_probed_at_a_slower_pace_until_they_answer() -> None:
    voter = Voter()
    assert voter.rounds(2 * ROUNDS + 1)[-1] == (SUSPECTS, set())
    assert voter.sweep.due == voter.now + LAN.probe_interval
    assert all(voter.sweep.on_heard(endpoint, voter.now) for endpoint in SUSPECTS)
    assert not voter.sweep.on_heard(FAILED, voter.now), "that is reported once"
    assert voter.rounds(1) == [(set(), set())]
    assert voter.sweep.due == inf


def test_a_member_that_was_heard_has_a_pause_and_then_all_of_its_probes_again() -> None:
    voter = Voter()
    voter.rounds(ROUNDS)
    assert not voter.sweep.on_heard(FAILED, voter.now)
    voter.sweep.begin([FAILED, at(0)], voter.now)
    rounds = voter.rounds(2 * ROUNDS)
    assert [FAILED in probed for probed, _ in rounds] == [False] * 3 + [True] * ROUNDS + [False]
    assert rounds[-1][1] == {FAILED}


def test_each_change_of_mind_supersedes_the_one_before() -> None:
    voter = Voter()
    for turn in range(3):
        voter.sweep.begin([FAILED, at(40 + turn)], voter.now)
        voter.rounds(2 * ROUNDS)
        assert voter.sweep.revisions[FAILED] == 2 * turn
        assert voter.sweep.on_heard(FAILED, voter.now)
        assert voter.sweep.revisions[FAILED] == 2 * turn + 1


def test_after_a_proposal_it_only_withdraws_and_the_same_reports_do_not_begin_it_again() -> None:
    voter = Voter()
    voter.rounds(ROUNDS + 1)
    voter.sweep.end()
    voter.sweep.begin([FAILED], voter.now)
    assert voter.sweep.due == inf
    assert voter.sweep.on_heard(FAILED, voter.now)


def test_the_next_epoch_keeps_the_silent_members_and_begins_their_revisions_anew() -> None:
    voter = Voter()
    voter.rounds(ROUNDS + 1)
    voter.sweep.revisions = {FAILED: 2, at(29): 1}
    voter.sweep.carry_over(FEW)
    assert voter.sweep.revisions == {FAILED: 0}
    assert voter.rounds(ROUNDS)[-1] == (SUSPECTS, set())


def test_the_probes_of_a_silent_member_back_off() -> None:
    voter = Voter()
    voter.rounds(2 * ROUNDS)
    for intervals in (1, 2, 4):
        voter.rounds(1)
        assert voter.sweep.due == pytest.approx(voter.now + intervals * LAN.probe_interval)


def test_in_a_noisy_network_each_probe_gets_two_intervals() -> None:
    sweep = Sweep(FEW, at(0), replace(LAN, probe_interval=1.5))
    sweep.begin([FAILED], 0.0)
    sweep.wake(Voter().detector, 2.0, LAN.probe_timeout / 2, noisy=True)
    assert sweep.due == 5.0


@pytest.mark.parametrize("has_ended", [False, True])
def test_missed_probes_count_on_when_the_sweep_is_extended_and_not_in_the_next(has_ended: bool) -> None:
    voter = Voter()
    voter.rounds(ROUNDS)
    if has_ended:
        voter.sweep.end()
    voter.sweep.begin([FAILED, at(29)], voter.now)
    assert voter.rounds(1) == [(SUSPECTS, set()) if has_ended else (set(), SUSPECTS)]


def test_members_that_are_carried_over_get_one_round_to_answer_before_they_count_for_the_quorum() -> None:
    voter, confirmed = Voter(), []
    voter.rounds(ROUNDS + 1)
    assert not voter.sweep.has_just_confirmed
    voter.sweep.carry_over(FEW)
    for _ in range(4):
        confirmed.append(voter.sweep.has_just_confirmed)
        voter.rounds(1)
    assert confirmed == [False, False, True, False]
