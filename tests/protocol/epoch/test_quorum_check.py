"""Whether a member reaches a majority of the voters, by their answers alone."""

from dataclasses import replace
from math import inf
from random import Random
from types import SimpleNamespace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.quorum_check import MOST_POSTPONEMENTS, NAMED_VOTERS, QuorumCheck, State
from rapid.protocol.epoch.random_sync import SAMPLE
from rapid.protocol.messages import Probe
from rapid.protocol.outputs import VotersMissing
from rapid.settings import Settings
from tests.detection.monitor_harness import queue_up
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()
TIMEOUT = LAN.quorum_timeout
OTHER = id_of("other")


class Checked:
    """Member 0 of several voters, of which the next ``alive`` answer whatever it sends them."""

    def __init__(self, size: int = 10, alive: int = 0, *, votes: bool = True, non_voter: int = 0) -> None:
        self.view = configuration(size)
        if non_voter or not votes:
            updated = replace(self.view.member(at(non_voter)), votes=False)
            self.view = self.view.apply(Cut.of(updated=[updated]))
        self.others = [at(number) for number in range(1, size)]
        self.alive = set(self.others[:alive])
        self.context = new_context(at(0), LAN, Random(1), {})
        self.delays = self.context.delays
        self.check = QuorumCheck(self.context, self.view)
        self.detector = CutDetector(self.view, LAN.h, LAN.l)
        self.gossip = SimpleNamespace(count=1, full_state=lambda complete: ("state", complete))
        self.exchanged: list[tuple[float, Endpoint]] = []
        self.probed: list[tuple[float, frozenset[Endpoint]]] = []
        self.states: list[tuple[float, object]] = []

    def run(self, until: float) -> None:
        """Do what is due up to this time."""
        for _ in range(1000):
            if (now := self.check.due) > until:
                return
            has_exchanged = self.check.wake(self.detector, self.gossip, now)
            sent = self.context.outbox.drain()
            probes = [one for one in sent if isinstance(one.message, Probe)]
            assert all(one.message.sequence == self.check.number for one in probes)
            assert all(one.to == sent[-1].to for one in sent if one not in probes), "it probes the same voter"
            self.states += [(now, one.message) for one in sent if one not in probes]
            self.probed += [(now, frozenset(one.to for one in probes))] if probes else []
            self.exchanged += [(now, sent[-1].to)] if has_exchanged else []
            for endpoint in self.alive.intersection(one.to for one in sent):
                self.check.on_heard(endpoint, now)
        raise AssertionError("something stays due")

    def report(self, *endpoints: Endpoint) -> None:
        """All observers report these members as failed."""
        for endpoint in endpoints:
            member = self.view.member(endpoint)
            assert member is not None
            subject = Member(endpoint, member.node_id)
            self.detector.add(Alert(None, subject, Status.DOWN, (1 << LAN.k) - 1))


def test_without_a_reason_nothing_is_checked() -> None:
    checked = Checked()
    assert (checked.check.due, checked.check.state) == (inf, State.IDLE)
    assert not checked.check.cluster_ended


def test_after_a_classic_round_state_is_exchanged_and_no_answer_is_needed() -> None:
    checked = Checked()
    checked.check.classic_round(5.0)
    checked.run(35.0)
    assert [when for when, _ in checked.exchanged] == [6.0 + second for second in range(30)]
    assert checked.states == [(when, ("state", True)) for when, _ in checked.exchanged]
    assert (checked.check.lost, checked.probed, checked.context.stats) == (False, [], {"random_syncs": 30})


@pytest.mark.parametrize(("reports", "times"), [(0, []), (1, [1.0, 4.0])])
def test_a_non_voter_probes_the_voters_and_sends_them_only_its_reports(reports, times) -> None:
    checked = Checked(votes=False)
    checked.gossip.count = reports
    checked.check.resend.take_turn(0.0)
    checked.check.doubt(0.0)
    checked.run(5.0)
    assert checked.probed == [(when, {voter}) for when, voter in checked.exchanged]
    assert checked.states == [(when, ("state", False)) for when in times]


def test_a_busy_member_exchanges_state_less_often() -> None:
    checked = Checked()
    checked.check.classic_round(5.0)
    checked.delays.on_timer(5.9, 6.0)
    checked.run(8.0)
    assert [when for when, _ in checked.exchanged] == pytest.approx([6.0, 8.0])


# -- doubts


@pytest.mark.parametrize(("alive", "lost"), [(0, True), (2, True), (3, False), (9, False)])
def test_after_a_doubt_the_quorum_is_lost_when_fewer_than_a_third_answer(alive: int, lost: bool) -> None:
    checked = Checked(alive=alive)
    checked.check.doubt(1.0)
    checked.run(TIMEOUT + 0.9)
    checked.check.doubt(TIMEOUT + 0.9)  # it does not begin anew
    assert not checked.check.lost
    checked.run(TIMEOUT + 1.0)
    assert checked.check.lost is lost


def test_each_timeout_has_answers_of_its_own() -> None:
    checked = Checked(alive=9)
    checked.check.doubt(0.0)
    checked.run(TIMEOUT)
    checked.alive.clear()
    checked.run(2 * TIMEOUT - 0.1)
    assert not checked.check.lost
    checked.run(2 * TIMEOUT)
    assert checked.check.lost


@pytest.mark.parametrize(("alive", "restored"), [(4, False), (5, True)])
def test_a_lost_quorum_is_restored_when_a_majority_answers(alive: int, restored: bool) -> None:
    """With its own vote, five others are a majority of ten."""
    checked = Checked()
    checked.check.doubt(0.0)
    checked.run(TIMEOUT)
    checked.alive = set(checked.others[:alive])
    checked.run(3 * TIMEOUT)
    assert checked.check.lost is not restored


def test_while_the_quorum_is_lost_members_that_seem_to_have_failed_are_asked_as_well() -> None:
    checked = Checked(5)
    checked.report(*checked.others)
    checked.check.doubt(0.0)
    checked.run(TIMEOUT)
    assert checked.check.lost
    assert (checked.exchanged, checked.check.silent) == ([], {}), "nobody seems to be left"
    checked.alive = set(checked.others)
    checked.run(2 * TIMEOUT)
    assert {endpoint for _, endpoint in checked.exchanged} == checked.alive
    assert checked.probed[:4] == [(when, {voter}) for when, voter in checked.exchanged[:4]]
    assert not checked.check.lost


@pytest.mark.parametrize(("silent", "lost"), [(4, False), (5, True)])
def test_the_quorum_is_lost_at_once_when_a_majority_has_answered_no_probe(silent: int, lost: bool) -> None:
    checked = Checked()
    checked.check.unreachable(checked.others[:silent], 3.0)
    assert checked.check.lost is lost
    checked.run(3.0 + TIMEOUT)
    assert bool(checked.exchanged) is lost
    checked.alive = set(checked.others)
    checked.run(3.0 + 3 * TIMEOUT)
    assert not checked.check.lost


def test_silent_members_change_nothing_once_the_quorum_is_lost() -> None:
    checked = Checked(alive=9)
    checked.check.unreachable(checked.others, 0.0)
    checked.run(TIMEOUT - 0.1)
    checked.check.unreachable(checked.others, TIMEOUT - 0.1)
    checked.run(TIMEOUT)
    assert not checked.check.lost, "their answers since the first time count"


@pytest.mark.parametrize(("queueing", "lag", "lost"), [(0, 0, True), (0.1, 0, False), (0, 0.2, False)])
def test_voters_that_ignore_a_pre_vote_count_as_unreachable_unless_under_overload(
    queueing, lag, lost
) -> None:
    checked = Checked()
    queue_up(checked.delays, queueing, 1.0)
    checked.delays.on_timer(1.0 - lag, 1.0)
    checked.check.on_unheard(checked.others, 1.0)
    assert (checked.check.lost, checked.check.due) == (lost, 1.0 + LAN.probe_interval if lost else inf)


@pytest.mark.parametrize(("is_during", "timeouts"), [(False, 1), (True, 2)])
def test_a_lease_during_the_check_proves_the_quorum_for_one_timeout(is_during, timeouts) -> None:
    checked = Checked()
    checked.check.on_leased()
    checked.check.doubt(0.0)
    if is_during:
        checked.check.on_leased()
    checked.run(timeouts * TIMEOUT - 0.1)
    assert not checked.check.lost
    checked.run(timeouts * TIMEOUT)
    assert checked.check.lost


@pytest.mark.parametrize(("votes", "was_asked"), [(False, True), (False, False), (True, True)])
def test_only_a_non_voter_counts_late_answers_to_an_earlier_sample(votes, was_asked) -> None:
    checked = Checked(60, alive=59, votes=votes)
    checked.check.doubt(0.0)
    checked.run(TIMEOUT - 0.1)
    checked.check.doubt(TIMEOUT)
    checked.alive.clear()
    checked.run(2 * TIMEOUT - 0.1)
    for voter in [one for one in checked.others if one not in checked.check.silent][:10]:
        checked.check.silent |= {voter: 1.0} if was_asked else {}
        checked.check.on_heard(voter, 2 * TIMEOUT - 0.1)
    checked.run(2 * TIMEOUT)
    assert checked.check.lost is (votes or not was_asked)


@pytest.mark.parametrize(
    ("size", "silent", "reported", "missing", "needed"),
    [
        (10, [], [], [], None),
        (10, [2], [0, 1, 10], [1, 2], 1),
        (10, range(1, 8), [], range(1, 8), 3),
        (40, range(1, 30), [], range(1, NAMED_VOTERS + 1), 10),
    ],
)
def test_a_member_without_a_quorum_names_the_missing_voters(size, silent, reported, missing, needed) -> None:
    checked = Checked(size + 1, non_voter=size)
    checked.report(*map(at, reported))
    checked.check.silent = {at(8): 0.1} | dict.fromkeys(map(at, silent), 0.0)
    assert checked.check.find_missing(checked.detector, LAN.probe_timeout) is None
    checked.check.unreachable(checked.others, 0.0)
    expected = needed and VotersMissing(tuple(map(at, missing)), needed)
    assert checked.check.find_missing(checked.detector, LAN.probe_timeout) == expected


@pytest.mark.parametrize("cause", ["doubt", "unreachable", "minority"])
def test_answers_from_before_a_check_do_not_count_in_it(cause) -> None:
    checked = Checked(alive=3 if cause == "minority" else 9)
    checked.check.classic_round(0.0)
    if cause == "minority":
        checked.check.unreachable(checked.others, 0.0)
    checked.run(TIMEOUT)
    checked.alive = set(checked.others[3:6] if cause == "minority" else ())
    if cause == "doubt":
        checked.check.doubt(TIMEOUT)
    else:
        checked.check.unreachable(checked.others, TIMEOUT)
    for timeouts in range(2, 6):
        checked.run(timeouts * TIMEOUT)
        assert checked.check.lost


def test_overload_does_not_postpone_the_return_of_the_quorum() -> None:
    checked = Checked(3, alive=2)
    queue_up(checked.delays, 1.0, 0.0)
    checked.check.unreachable(checked.others, 0.0)
    checked.run(TIMEOUT)
    assert not checked.check.lost


# -- proposals


def test_a_proposal_that_is_not_decided_in_time_loses_the_quorum_and_no_answer_restores_it() -> None:
    checked = Checked(alive=9)
    checked.check.doubt(0.0)
    checked.check.on_proposed(4.0)
    checked.run(4.0 + TIMEOUT - 0.1)
    assert not checked.check.lost
    checked.run(4.0 + TIMEOUT)
    assert checked.check.lost
    checked.run(10 * TIMEOUT)
    assert checked.check.lost


def test_a_proposal_leaves_an_earlier_check_its_time() -> None:
    checked = Checked()
    checked.report(*checked.others[1:])
    checked.check.doubt(0.0)
    checked.check.on_proposed(TIMEOUT - 1.0)
    checked.run(TIMEOUT)
    assert checked.check.lost
    checked.run(2 * TIMEOUT)
    assert {voter for _, voter in checked.exchanged} == {at(1)}, "the failing ones cannot help to decide"


def test_answers_do_not_restore_the_quorum_while_a_proposal_is_undecided() -> None:
    checked = Checked()
    checked.check.doubt(0.0)
    checked.run(TIMEOUT)
    checked.alive = set(checked.others)
    checked.check.on_proposed(TIMEOUT + 0.5)
    checked.run(2 * TIMEOUT + 0.4)
    assert checked.check.lost


# -- a majority is awaited


def test_a_restarted_member_waits_for_a_majority() -> None:
    checked = Checked(alive=4)
    checked.check.await_majority(2.0)
    assert checked.check.lost
    assert checked.check.awaits_majority
    checked.run(3.5)
    everybody = frozenset(checked.others)
    assert checked.probed == [(2.0 + pause * LAN.probe_timeout, everybody) for pause in range(3)]
    assert checked.check.lost, "four answer, and with itself that is half of ten"
    assert checked.check.silent == dict.fromkeys(checked.others[4:], 2.0)
    checked.check.on_ack(checked.others[8], 4.1, lost=True)
    assert (checked.check.due, checked.check.state) == (inf, State.IDLE)


def test_the_only_voter_waits_for_nobody() -> None:
    checked = Checked(1)
    checked.check.await_majority(0.0)
    assert not checked.check.lost
    assert checked.check.due == inf


def test_of_many_voters_others_are_asked_when_too_few_have_answered() -> None:
    checked = Checked(60)
    checked.check.await_majority(0.0)
    checked.run(TIMEOUT - 0.1)
    assert len({sample for _, sample in checked.probed}) == 1
    checked.run(3 * TIMEOUT - 0.1)
    assert len({sample for _, sample in checked.probed}) == 3
    assert checked.check.lost


def test_a_proposal_has_its_time_from_when_a_majority_is_reached() -> None:
    checked = Checked()
    checked.check.await_majority(0.0)
    checked.check.on_proposed(1.0)
    checked.run(30.0)
    checked.alive = set(checked.others)
    checked.run(31.0)
    assert not checked.check.lost
    reached = checked.probed[-1][0]
    checked.run(reached + TIMEOUT - 0.1)
    assert not checked.check.lost
    checked.run(reached + TIMEOUT)
    assert checked.check.lost


def test_a_doubt_while_a_majority_is_awaited_is_looked_into_afterwards() -> None:
    checked = Checked()
    checked.check.await_majority(0.0)
    checked.check.doubt(0.0)
    checked.run(2.0)
    assert checked.exchanged
    for endpoint in checked.others:
        checked.check.on_heard(endpoint, 2.0)
    assert not checked.check.lost
    checked.run(2.0 + TIMEOUT)
    assert checked.check.lost, "nobody has answered since"


# -- voters that have ended


def test_one_voter_that_has_ended_does_not_restore_a_lost_quorum() -> None:
    checked = Checked()
    checked.check.unreachable(checked.others, 0.0)
    checked.check.on_replaced(checked.others[0], OTHER, checked.check.number, 1.0)
    assert checked.check.lost


def test_another_process_at_a_voters_address_is_probed_before_it_counts() -> None:
    """Anyone can send an acknowledgement."""
    checked = Checked(3)
    for endpoint in checked.others:
        checked.check.on_replaced(endpoint, OTHER, 0, 1.0)
        checked.check.on_replaced(endpoint, OTHER, 12345, 1.0)
    checked.run(1.0)
    assert checked.probed == [(1.0, frozenset(checked.others))]
    assert not checked.check.cluster_ended
    assert not checked.check.lost
    for number, endpoint in enumerate(checked.others):
        assert not checked.check.cluster_ended
        checked.check.on_replaced(endpoint, OTHER, checked.check.number, 1.5 + number)
    assert checked.check.cluster_ended
    assert checked.check.lost


def test_the_number_of_the_probes_cannot_be_guessed() -> None:
    numbers = set()
    for seed in range(100):
        check = QuorumCheck(new_context(at(0), LAN, Random(seed), {}), configuration(3))
        assert check.number == check.number
        numbers.add(check.number)
    assert len(numbers) == 100
    assert min(numbers) > 0
    assert 2**58 < max(numbers) <= 2**60


def test_when_a_voter_has_ended_those_that_seem_to_have_failed_are_probed() -> None:
    checked = Checked()
    checked.report(*checked.others[:4])
    checked.check.on_replaced(checked.others[0], OTHER, checked.check.number, 1.0)
    checked.run(1.0 + LAN.probe_timeout)
    checked.run(1.0 + 2 * LAN.probe_timeout)
    failing = frozenset(checked.others[1:4])
    assert checked.probed == [(1.0 + pause * LAN.probe_timeout, failing) for pause in (1, 2)]


@pytest.mark.parametrize("case", ["the voter itself", "no voter", "known to have ended"])
def test_answers_that_tell_nothing_new_are_ignored(case: str) -> None:
    checked = Checked(4)
    member = checked.view.member(at(1))
    assert member is not None
    if case == "known to have ended":
        checked.check.on_replaced(at(1), OTHER, checked.check.number, 0.0)
    due = checked.check.due
    if case == "no voter":
        checked.check.on_replaced(at(77), OTHER, 0, 0.0)
    else:
        checked.check.on_replaced(at(1), member.node_id if case == "the voter itself" else OTHER, 0, 0.0)
    assert checked.check.due == due


def test_the_proven_end_of_half_of_the_voters_ends_the_cluster() -> None:
    checked = Checked(4)
    check = checked.check
    for number, has_ended in ((1, False), (2, True)):
        check.on_ended({checked.view.member(at(number)).node_id})
        assert (check.cluster_ended, check.lost) == (has_ended, has_ended)
    check.doubt(1.0)
    check.confirm(2.0)
    assert check.lost, "a lease that was on its way"


def test_the_end_of_one_voter_does_not_restore_the_quorum() -> None:
    check = Checked().check
    check.await_majority(0.0)
    check.on_ended({OTHER})
    check.confirm(1.0)
    check.on_ended({one.node_id for one in configuration(10).members})
    assert check.awaits_majority


@pytest.mark.parametrize("votes", [True, False])
@pytest.mark.parametrize("lost", [True, False])
def test_a_voter_that_was_asked_is_silent_until_it_answers(votes: bool, lost: bool) -> None:
    checked = Checked(votes=votes)
    checked.check.doubt(0.0)
    checked.run(2 * LAN.probe_interval)
    assert checked.check.silent == {voter: when for when, voter in checked.exchanged} != {}
    for _, voter in checked.exchanged:
        checked.check.on_ack(voter, 3.0, lost=lost)
    assert not checked.check.silent


def test_a_non_voter_stops_asking_a_timeout_after_its_last_doubt() -> None:
    checked = Checked(alive=9, votes=False)
    checked.check.doubt(0.0)
    checked.run(TIMEOUT - 0.1)
    checked.check.doubt(TIMEOUT)
    checked.run(3 * TIMEOUT - 0.1)
    assert checked.check.due < inf
    checked.run(3 * TIMEOUT)
    assert (checked.check.due, checked.check.state) == (inf, State.IDLE)


def test_a_lease_restores_the_quorum_of_a_non_voter_and_starts_no_check() -> None:
    checked = Checked(votes=False)
    checked.check.confirm(0.0)
    assert checked.check.due == inf
    checked.check.doubt(0.0)
    checked.run(TIMEOUT)
    assert checked.check.lost
    checked.check.confirm(TIMEOUT + 0.1)
    assert (checked.check.due, checked.check.lost) == (inf, False)


def test_a_non_voter_ends_its_backoff_when_a_peer_has_regained_the_quorum() -> None:
    checked = Checked(votes=False)
    checked.check.on_ack(at(1), 0.0, lost=True)
    checked.run(4 * TIMEOUT)
    while checked.check.due < checked.exchanged[-1][0] + 2 * LAN.probe_interval:
        checked.run(checked.check.due)
    now, due = checked.exchanged[-1][0], checked.check.due
    assert checked.check.lost
    checked.check.on_told(at(2), now, lost=False)
    assert checked.check.due == due, "that one has never doubted"
    checked.check.on_told(at(1), now, lost=False)
    assert checked.check.due == now + LAN.probe_interval
    checked.run(now + 2 * LAN.probe_interval)
    due = checked.check.due
    checked.check.on_told(at(1), now + 2 * LAN.probe_interval, lost=False)
    assert checked.check.due == due, "the check's deadline must not move"


def test_a_voter_without_a_quorum_asks_less_often() -> None:
    checked = Checked()
    checked.check.doubt(0.0)
    checked.run(4 * TIMEOUT)
    (before, _), (last, _) = checked.exchanged[-2:]
    assert last - before > 2 * LAN.probe_interval


# -- a quorum that is only slow


def timeouts_until_lost(checked, cut, answering):
    checked.check.on_proposed(0.0, cut)
    for timeouts in range(1, 2 * MOST_POSTPONEMENTS):
        for voter in answering:
            checked.check.on_ack(voter, 0.0, lost=False)
        checked.run(timeouts * TIMEOUT)
        if checked.check.lost:
            break
    return timeouts


@pytest.mark.parametrize(("answering", "timeouts"), [(1, 1), (2, MOST_POSTPONEMENTS + 1)])
def test_an_undecided_proposal_is_no_lost_quorum_while_a_majority_answers(answering, timeouts) -> None:
    checked = Checked(5)
    assert timeouts_until_lost(checked, Cut.of(), checked.others[:answering]) == timeouts


def test_answers_of_non_voters_and_from_before_the_proposal_do_not_count() -> None:
    checked = Checked(4, non_voter=3)
    checked.check.on_answered(at(1))
    assert timeouts_until_lost(checked, Cut.of(), [at(3)]) == 1


def test_answers_count_for_one_timeout() -> None:
    checked = Checked(3)
    checked.check.on_proposed(0.0, Cut.of())
    checked.check.on_answered(at(1))
    checked.run(2 * TIMEOUT - 0.1)
    assert not checked.check.lost
    checked.run(2 * TIMEOUT)
    assert checked.check.lost


@pytest.mark.parametrize(
    ("silent", "resets", "waits"), [(2, False, True), (3, False, False), (0, True, False)]
)
def test_among_many_voters_the_subjects_that_stay_stand_for_the_majority(silent, resets, waits) -> None:
    checked = Checked(60)
    subjects = list(dict.fromkeys(checked.view.subjects(at(0))))
    gone = checked.view.member(subjects[0])
    cut = Cut.of(() if resets else [Removal(gone.endpoint, gone.node_id)])
    assert (timeouts_until_lost(checked, cut, subjects[silent:]) > 1) is waits


@pytest.mark.parametrize(("lag", "lost"), [(0.14, True), (0.15, False)])
def test_an_overloaded_member_waits_longer_for_silent_voters(lag, lost) -> None:
    checked = Checked(5, votes=False)
    checked.delays.lag = lambda now: lag
    checked.check.doubt(0.0)
    checked.run(MOST_POSTPONEMENTS * TIMEOUT)
    assert checked.check.lost is lost
    checked.run((MOST_POSTPONEMENTS + 1) * TIMEOUT)
    assert checked.check.lost


@pytest.mark.parametrize(("removed", "waits"), [(15, True), (16, False)])
def test_the_subjects_stand_for_the_majority_only_while_few_members_fail(removed, waits) -> None:
    checked = Checked(60)
    gone = [Removal(one.endpoint, one.node_id) for one in map(checked.view.member, checked.others[:removed])]
    assert (timeouts_until_lost(checked, Cut.of(gone), checked.view.subjects(at(0))) > 1) is waits


@pytest.mark.parametrize(("size", "non_voter"), [(SAMPLE, 0), (60, 59)])
def test_the_subjects_stand_for_the_majority_only_where_many_members_all_vote(size, non_voter) -> None:
    checked = Checked(size, non_voter=non_voter)
    subjects = [*dict.fromkeys(checked.view.subjects(at(0)))]
    cut = Cut.of(Removal(one.endpoint, one.node_id) for one in map(checked.view.member, subjects[:2]))
    assert timeouts_until_lost(checked, cut, subjects[2:]) == 1


def test_behind_queues_a_member_keeps_the_quorum_until_they_drain():
    checked = Checked(60)
    queue_up(checked.delays, 1.0, 0.0)
    checked.check.on_proposed(0.0)
    checked.check.doubt(0.0)
    checked.run(4 * TIMEOUT)
    assert not checked.check.lost
    queue_up(checked.delays, 0.0, 4 * TIMEOUT)
    checked.run(6 * TIMEOUT)
    assert checked.check.lost
