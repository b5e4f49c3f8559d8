"""The sweep of one voter, round by round."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.alert_rules import MAX_SWEEPERS
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.quorum_check import QuorumCheck
from rapid.protocol.epoch.sweep import ROUNDS, Sweep, Sweeper
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.process import LAN, removal, state_of
from tests.protocol.situations import HERE, OTHER


def view_of(size: int, voters: int) -> Configuration:
    members = state_of(size).configuration.members
    return Configuration.of(
        HERE, 7, [replace(one, votes=one.endpoint < at(voters)) for one in members], LAN.k
    )


ALL, FEW = view_of(30, 30), view_of(30, 3)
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
    updated = replace(FEW.member(FAILED), metadata={"ready": "yes"})
    voter.sweep.carry_over(FEW.apply(Cut.of(updated=[updated])))
    assert voter.sweep.revisions == {FAILED: 0}
    voter.rounds(ROUNDS)
    assert voter.sweep.wake(voter.detector, voter.sweep.due, 1.0) == ([updated], [])


def test_the_probes_of_a_silent_member_back_off() -> None:
    voter = Voter()
    voter.rounds(2 * ROUNDS)
    for intervals in (1, 2, 4):
        voter.rounds(1)
        assert voter.sweep.due == pytest.approx(voter.now + intervals * LAN.probe_interval)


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


# -- its probes and reports


class Sweeping:
    """The sweeper of one member in one epoch, in which these members were reported at 0 s."""

    def __init__(self, *reported: int, view: Configuration = FEW, me: int = 1) -> None:
        self.context, self.batch = new_context(at(me), LAN, Random(1), {}), AlertBatch(LAN)
        detector, self.check = CutDetector(view, LAN.h, LAN.l), QuorumCheck(self.context, view)
        for number in reported:
            detector.add(Alert(None, view.member(at(number)), Status.DOWN, 1))
        self.sweeper = Sweeper(self.context, view, detector, self.batch, self.check)
        self.sweeper.follow(None, 0.0)

    def run(self, rounds: int) -> set[Endpoint]:
        """Return the members that it probes in the next rounds."""
        for _ in range(rounds):
            self.sweeper.wake(self.sweeper.due)
        return {output.to for output in self.context.outbox.drain()}


def report(number: int, revision: int) -> Alert:
    subject = Member(at(number), FEW.member(at(number)).node_id)
    reason = AlertReason.UNSTATED if revision in (1, 3) else AlertReason.SILENT
    return Alert(at(1), subject, Status.UNREACHABLE, 1 << FEW.voter_index(at(1)), reason, revision)


@pytest.mark.parametrize(
    ("size", "voters", "index", "sweeps"),
    [
        (MAX_SWEEPERS, MAX_SWEEPERS, 0, True),
        (MAX_SWEEPERS + 1, MAX_SWEEPERS + 1, 0, False),
        (40, 39, MAX_SWEEPERS - 1, True),
        (40, 39, MAX_SWEEPERS, False),
    ],
)
def test_only_the_first_voters_sweep_and_none_if_many_members_all_vote(size, voters, index, sweeps) -> None:
    view = view_of(size, voters)
    member = Sweeping(7, view=view, me=view.voters[index].port - at(0).port)
    member.sweeper.on_faulty(at(8), 0.0)
    assert (member.sweeper.may_report, member.sweeper.due < inf, len(member.batch)) == (sweeps,) * 3


def test_a_silent_member_is_reported_until_that_process_answers() -> None:
    member = Sweeping(7)
    member.sweeper.wake(LAN.probe_interval - 0.1)
    assert (member.run(ROUNDS), member.batch.take()) == ({at(7)}, [])
    assert (member.run(1), member.batch.take()) == (set(), [report(7, 0)])
    member.sweeper.on_ack(at(7), OTHER, 3.0)
    member.sweeper.on_ack(at(99), OTHER, 3.0)
    assert not member.batch
    member.sweeper.on_ack(at(7), FEW.member(at(7)).node_id, 3.0)
    assert member.batch.take() == [report(7, 1)]


def test_a_faulty_member_is_reported_once_even_without_a_sweep() -> None:
    member = Sweeping()
    for _ in range(2):
        for number in 7, 7, 99:
            member.sweeper.on_faulty(at(number), 1.0)
        member.sweeper.on_ack(at(7), FEW.member(at(7)).node_id, 1.0)
    assert member.batch.take() == [report(7, revision) for revision in range(4)]


@pytest.mark.parametrize("answers", [False, True])
def test_members_that_have_lost_several_observers_are_probed_too(answers: bool) -> None:
    view, reported = view_of(10, 5), {at(7), at(9)}
    member = Sweeping(1, 7, 9, view=view)
    assert member.run(1) == reported, "but not itself"
    for endpoint in reported if answers else ():
        member.sweeper.on_ack(endpoint, view.member(endpoint).node_id, LAN.probe_interval)
    lost = {one: sum(map(view.observers(one).count, reported)) for one in {*view.endpoints} - {at(1)}}
    assert {LAN.l - 1, LAN.l} <= {lost[one] for one in lost.keys() - reported}
    assert member.run(1) == (set() if answers else reported | {one for one in lost if lost[one] >= LAN.l})


@pytest.mark.parametrize(("noise", "seconds"), [(0, LAN.probe_timeout / 2), (0.1, 2 * LAN.probe_interval)])
def test_in_a_noisy_network_each_probe_gets_two_intervals(noise: float, seconds: float) -> None:
    member = Sweeping(7)
    member.context.delays.links.measure_noise = {LAN.probe_interval: noise}.get
    member.run(1)
    assert member.sweeper.due == LAN.probe_interval + seconds


@pytest.mark.parametrize(("cut", "ends"), [(removal(FEW, 7), True), (Cut.of(updated=FEW.members[:1]), False)])
def test_only_a_proposal_that_changes_the_members_ends_the_sweep(cut: Cut, ends: bool) -> None:
    sweeper = Sweeping(7).sweeper
    sweeper.follow(cut, 0.5)
    assert (sweeper.due == inf) is ends


def test_silent_voters_cost_the_quorum_and_in_the_next_epoch_after_another_round() -> None:
    first, second = Sweeping(0, 2), Sweeping()
    first.run(ROUNDS)
    assert not first.check.lost
    first.run(1)
    assert first.check.lost
    second.sweeper.inherit(first.sweeper, 3.0)
    assert {report(0, 0), report(2, 0)} <= {*second.batch.take()}
    second.run(1)
    assert not second.check.lost
    second.run(1)
    assert second.check.lost


@pytest.mark.parametrize(("me", "proposal"), [(3, None), (1, removal(FEW, 7))])
def test_only_a_running_sweep_is_inherited_and_only_by_a_voter(me: int, proposal: Cut | None) -> None:
    first, second = Sweeping(7), Sweeping(me=me)
    first.run(ROUNDS + 1)
    first.sweeper.follow(proposal, 3.0)
    second.sweeper.inherit(first.sweeper, 3.0)
    assert (second.sweeper.due, len(second.batch)) == (inf, 0)
