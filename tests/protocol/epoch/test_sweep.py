"""Which voters probe others than their subjects; tests/protocol/clusters/test_voters.py shows why."""

from collections import Counter
from math import inf

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.epoch.sweep import ROUNDS, Sweep
from rapid.protocol.messages import Message, Probe
from rapid.settings import Settings
from rapid.simulation import ANY, Link, World
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()


def test_busy_members_of_a_large_cluster_do_not_probe_all_others_when_a_failure_stays_undecided() -> None:
    settings = Settings.lan()
    world = World(1, settings)
    members = world.add_members(60, seeds=["m0:7400", "m1:7400"])
    world.start()
    world.expect_agreement(30.0)
    world.slow(members, 0.2)
    world.crash(members[-30:])
    at_once: Counter[tuple[Endpoint, float]] = Counter()

    def count(sender: Endpoint, message: Message) -> None:
        at_once[sender, world.now] += isinstance(message, Probe)

    world.watch(count)
    assert not world.run_until(world.agreed, 2 * settings.quorum_timeout)
    assert max(at_once.values()) <= 2 * settings.k


@pytest.mark.slow
def test_a_few_lossy_members_do_not_make_the_voters_probe_the_whole_cluster() -> None:
    world = World(1, rejoin=False)
    voter, *_ = world.add_members(3)
    lossy = world.add_members(147, votes=False)[:3]
    world.start()
    world.expect_agreement(10.0)
    world.run(3.0)
    probed = set()
    world.watch(lambda sender, sent: sender == voter and isinstance(sent, Probe) and probed.add(sent.target))
    world.link(ANY, lossy, Link(loss=0.8))
    assert world.run_until(lambda: world.newest.size < 150, 30.0)
    assert not any(endpoint in world.newest for endpoint in lossy)
    assert world.newest.size == 147
    assert len(probed) < 60


# -- the sweep alone


class Sweeper:
    """Member 0 of ten, of which the first ``voters`` vote, and what its sweep asks for."""

    def __init__(self, voters: int = 5) -> None:
        members = [Member(at(number), id_of(number), votes=number < voters) for number in range(10)]
        self.view = Configuration.of(ClusterId(b"c" * 16), 1, members, LAN.k)
        self.detector = CutDetector(self.view, LAN.h, LAN.l)
        self.sweep = Sweep(self.view, at(0), LAN)
        self.probed: list[tuple[float, Endpoint]] = []
        self.silent: list[tuple[float, Endpoint]] = []

    def report(self, *numbers: int, now: float = 0.0) -> None:
        """One observer reports these members."""
        for number in numbers:
            member = self.view.member(at(number))
            assert member is not None
            self.detector.add(Alert(None, member, Status.DOWN, 1))
        self.sweep.begin(self.detector.reported, now)

    def run(self, until: float) -> None:
        while (now := self.sweep.due) <= until:
            probed, silent = self.sweep.wake(self.detector, now, LAN.probe_timeout / 2)
            self.probed += [(now, member.endpoint) for member in probed]
            self.silent += [(now, member.endpoint) for member in silent]

    def times(self, number: int) -> list[float]:
        return [when for when, endpoint in self.probed if endpoint == at(number)]


def test_without_a_report_nobody_is_probed() -> None:
    sweeper = Sweeper()
    sweeper.sweep.begin([], 0.0)
    assert sweeper.sweep.due == inf
    assert sweeper.sweep.wake(sweeper.detector, 100.0, LAN.probe_timeout / 2) == ([], [])


@pytest.mark.parametrize(("voters", "pause"), [(5, LAN.probe_interval), (10, LAN.quorum_timeout)])
def test_a_reported_member_is_probed_four_times_and_then_reported_as_silent(
    voters: int, pause: float
) -> None:
    sweeper = Sweeper(voters)
    sweeper.report(7, now=2.0)
    sweeper.run(2.0 + pause + 4 * LAN.probe_timeout / 2 + 0.01)
    assert sweeper.times(7) == pytest.approx(
        [2.0 + pause + turn * LAN.probe_timeout / 2 for turn in range(ROUNDS)]
    )
    assert at(7) in [endpoint for _, endpoint in sweeper.silent]
    assert sweeper.sweep.revisions[at(7)] == 0
    assert at(7) in sweeper.sweep.unreachable


@pytest.mark.parametrize("answers", [False, True])
def test_those_that_have_lost_several_observers_are_probed_as_well(answers: bool) -> None:
    """Their other observers may have failed too."""
    sweeper, reported = Sweeper(), {at(7), at(9)}
    sweeper.report(7, 9)
    sweeper.run(LAN.probe_interval)
    assert {endpoint for _, endpoint in sweeper.probed} == reported
    for endpoint in reported if answers else ():
        sweeper.sweep.on_heard(endpoint, LAN.probe_interval)
    sweeper.run(LAN.probe_interval + LAN.probe_timeout / 2)
    lost = {one: sum(map(sweeper.view.observers(one).count, reported)) for one in sweeper.view.endpoints}
    assert {LAN.l - 1, LAN.l} <= {count for one, count in lost.items() if one not in (at(0), *reported)}
    unobserved = {one for one, count in lost.items() if count >= LAN.l and not answers} - {at(0)}
    assert {endpoint for _, endpoint in sweeper.probed} == reported | unobserved


def test_a_member_that_has_just_been_heard_is_not_probed() -> None:
    sweeper = Sweeper()
    sweeper.report(7)
    assert not sweeper.sweep.on_heard(at(7), 0.5)
    sweeper.run(1.5)
    assert not sweeper.times(7)
    sweeper.run(2.0)
    assert sweeper.times(7)


def test_a_silent_member_that_answers_again_is_reported_once_and_may_be_lost_again() -> None:
    sweeper = Sweeper()
    sweeper.report(7)
    sweeper.run(3.0)
    assert sweeper.sweep.on_heard(at(7), 3.0)
    assert not sweeper.sweep.on_heard(at(7), 3.1)
    assert sweeper.sweep.revisions[at(7)] == 1
    assert at(7) not in sweeper.sweep.unreachable
    sweeper.run(5.0)
    sweeper.report(8, now=5.0)
    sweeper.run(10.0)
    assert sweeper.sweep.revisions[at(7)] == 2
    assert [endpoint for _, endpoint in sweeper.silent].count(at(7)) == 2


def test_once_all_is_known_only_the_silent_members_are_probed() -> None:
    sweeper = Sweeper()
    sweeper.report(7)
    for number in (1, 2, 3, 4, 5, 6, 8, 9):
        sweeper.sweep.on_heard(at(number), 0.9)
    for _ in range(40):
        sweeper.run(sweeper.sweep.due)
        for number in (1, 2, 3, 4, 5, 6, 8, 9):
            sweeper.sweep.on_heard(at(number), sweeper.sweep.due)
    late = [(when, endpoint) for when, endpoint in sweeper.probed if when > 6.0]
    assert {endpoint for _, endpoint in late} == {at(7)}
    assert late[-1][0] - late[-2][0] == pytest.approx(LAN.quorum_timeout / 3), "it has backed off"


def test_the_sweep_ends_when_everybody_answers_and_begins_again_with_other_reports() -> None:
    sweeper = Sweeper()
    sweeper.report(7)
    for _ in range(20):
        sweeper.run(min(sweeper.sweep.due, 60.0))
        for number in range(1, 10):
            sweeper.sweep.on_heard(at(number), min(sweeper.sweep.due, 60.0))
    assert sweeper.sweep.due == inf
    assert not sweeper.silent
    sweeper.report(7, now=60.0)
    assert sweeper.sweep.due == inf, "that is not new"
    sweeper.report(8, now=60.0)
    assert sweeper.sweep.due == 60.0 + LAN.probe_interval


def test_a_proposal_ends_the_sweep() -> None:
    sweeper = Sweeper()
    sweeper.report(7)
    sweeper.sweep.end()
    assert sweeper.sweep.due == inf
    assert not sweeper.sweep.on_heard(at(7), 5.0)
