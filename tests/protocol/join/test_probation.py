"""The rounds of one probation, among observers that answer as they are told."""

from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.context import ANY_NODE
from rapid.protocol.join.probation import Probation
from rapid.protocol.join.rejoin_check import FIRST_SEQUENCE
from rapid.protocol.messages import ConfigurationRequest, ProbeAck
from rapid.settings import Settings
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, OTHER

VIEW, ME = configuration(5), at(9)
OBSERVERS = tuple(map(at, (0, 0, 0, 1, 1, 1, 2, 2, 3, 4)))


@pytest.fixture(autouse=True)
def fixed_rings(monkeypatch):
    monkeypatch.setattr("rapid.protocol.join.probation.find_observers", lambda *_: OBSERVERS)


def make_view(version, cluster_id=VIEW.cluster_id):
    return Configuration.of(cluster_id, version, list(map(VIEW.member, VIEW.endpoints)), 10)


class Applicant:
    """A process whose probation of 9.5 s begins at time 0."""

    def __init__(self, **settings):
        settings = Settings.lan(probe_interval=2.0, probe_timeout=0.5, **settings)
        self.context = new_context(ME, settings, Random(1), {})
        self.context.install(VIEW)
        self.context.identity.renew()
        self.probation = Probation(self.context, 3, 9.5)
        self.probation.begin(0.0)

    def take_sent(self):
        return {output.to: output.message for output in self.context.outbox.drain()}

    def take_probes(self):
        """Return the probes of the present round, or begin the next."""
        if probes := self.take_sent():
            return probes
        assert not self.probation.wake(self.probation.due)
        return self.take_sent()

    def answer(self, peer, probe, now=0.0, **fields):
        ack = ProbeAck(peer, OTHER, probe.sequence, VIEW.cluster_id, VIEW.version, 0, VIEW.size)
        self.probation.on_ack(replace(ack, **fields), now)

    def run_round(self, *silent, **fields):
        self.probes = self.take_probes()
        for peer, probe in self.probes.items():
            if peer not in map(at, silent):
                self.answer(peer, probe, **fields)
        return self.probation.wake(self.probation.due)


def test_rounds_are_two_intervals_apart_until_the_period_is_over():
    applicant = Applicant()
    assert (applicant.probation.obstacle, applicant.probation.informant) == ("", None)
    rounds = [(applicant.probation.due, applicant.run_round()) for _ in range(3)]
    assert rounds == [(0.0, False), (4.5, False), (9.0, True)]


def test_each_probation_is_counted():
    context = Applicant().context
    Probation(context, 4, 60.0).begin(100.0)
    assert context.stats["rejoins_damped"] == 2


@pytest.mark.parametrize(("failures", "rounds"), [(1, 1), (2, 1), (4, 3)])
def test_one_failure_less_than_for_an_eviction_interrupts_it_across_views(failures, rounds):
    applicant = Applicant(detector_failures=failures)
    for number in range(1, rounds + 1):
        assert applicant.run_round(0, 1) is (number == rounds)
        applicant.probation.on_view(make_view(1 + number))
    assert applicant.probation.obstacle


@pytest.mark.parametrize(
    ("silent", "obstacle"),
    [((0,), ""), ((3, 4), ""), ((2, 3), f"probes or health checks fail at {at(2)}, {at(3)}")],
    ids=["one observer", "two rings", "three rings"],
)
def test_only_failures_that_would_remove_a_member_interrupt_it(silent, obstacle):
    applicant = Applicant(detector_failures=2)
    assert applicant.run_round(*silent) is bool(obstacle)
    assert applicant.probation.obstacle == obstacle


@pytest.mark.parametrize("passed", [None, True, False])
def test_a_failed_health_check_counts_as_a_lost_probe(passed):
    assert Applicant(detector_failures=2).run_round(applicant_passed=passed) is (passed is False)


@pytest.mark.parametrize("is_checked", [False, True])
def test_it_asks_for_a_health_check_only_where_members_check(is_checked):
    applicant = Applicant()
    applicant.context.observer_checks.is_checked = is_checked
    probe = applicant.take_probes()[at(0)]
    assert (probe.target, probe.applicant) == (ANY_NODE, applicant.context.member if is_checked else None)


def test_no_probe_has_the_number_of_another_or_of_a_check():
    applicant, numbers = Applicant(), []
    for silent in ((0, 1), (), ()):
        applicant.run_round(*silent)
        numbers += [probe.sequence for probe in applicant.probes.values()]
    assert len(set(numbers)) == 5 + 2 + 5
    assert min(numbers) >= 2 * FIRST_SEQUENCE


@pytest.mark.parametrize(("now", "is_judged"), [(1.0, True), (1.1, False)])
def test_a_round_is_not_judged_after_a_pause(now, is_judged):
    applicant = Applicant(detector_failures=2)
    applicant.take_probes()
    assert applicant.probation.wake(now) is is_judged


def test_a_member_that_has_probed_it_is_asked_after_an_interruption():
    applicant = Applicant(detector_failures=2)
    applicant.probation.on_probed(at(7))
    assert applicant.run_round(0, 1)
    applicant.probation.begin(5.0)
    assert at(7) in applicant.take_probes()


@pytest.mark.parametrize(("size", "ends"), [(5, False), (0, True)], ids=["a member", "an evicted one"])
def test_a_lost_quorum_ends_it_unless_another_member_has_one(size, ends):
    applicant = Applicant()
    probes = applicant.take_probes()
    applicant.answer(at(0), probes[at(0)], quorum_lost=True)
    applicant.answer(at(1), probes[at(1)], size=size)
    assert applicant.probation.wake(0.5) is ends
    assert applicant.probation.obstacle == ""


def test_a_newer_view_is_fetched_at_a_rate_that_falls_with_its_size():
    applicant = Applicant()
    probes = applicant.take_probes()
    for number, (now, version) in enumerate([(0.0, 1), (0.0, 2), (0.9, 2), (1.0, 2)]):
        applicant.answer(at(number), probes[at(number)], now, version=version)
    request = ConfigurationRequest(ME, VIEW.cluster_id, None, applicant.context.node_id)
    assert applicant.take_sent() == {at(1): request, at(3): request}


def test_it_follows_only_newer_views_of_its_cluster():
    probation, newer = Applicant().probation, make_view(3)
    for view in (newer, make_view(3), make_view(2), make_view(4, ELSEWHERE)):
        probation.on_view(view)
        assert probation.view is newer
