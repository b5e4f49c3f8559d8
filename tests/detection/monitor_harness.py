"""One monitor in virtual time, and subjects that answer as they are told to."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from random import Random

import pytest

from rapid.detection.delays import Delays
from rapid.detection.edge import Edge
from rapid.detection.failure_detector import (
    ConsecutiveDetector,
    FailureDetectorFactory,
    PhiAccrualDetector,
    WindowedDetector,
)
from rapid.detection.monitor import CheckSubject, Faulty, Monitor, ProbeSubject, Step
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.settings import Settings
from tests.support.node_ids import id_of
from tests.support.stepping import SteppingScheduler

RTT = 0.001
LAN = Settings.lan()
with_every_detector = pytest.mark.parametrize(
    "failure_detector",
    [WindowedDetector(), ConsecutiveDetector(), PhiAccrualDetector()],
    ids=lambda failure_detector: type(failure_detector).__name__,
)
SLACK = 1e-6
"""Seconds that sums of floating point may be off."""


@dataclass
class Subject:
    """What becomes of a probe: it is acknowledged after ``rtt``, or refused after that time, or lost."""

    rtt: float = RTT
    silent_from: float = inf
    refuses_from: float = inf
    passes: bool = True
    """What the application's check of it says ..."""
    takes: float = RTT
    """... after this long."""


class Bench:
    """Member 0 of a configuration watches its subjects."""

    def __init__(
        self,
        size: int = 6,
        make_failure_detector: FailureDetectorFactory | None = None,
        settings: Settings = LAN,
        *,
        checks: bool = False,
        seed: int = 1,
        tick_origin: float | None = None,
    ) -> None:
        self.time = SteppingScheduler()
        self.settings = settings
        self.stats = Counter[str]()
        self.delays = Delays(settings)
        self.links = self.delays.links
        self.is_busy = False
        """Whether each timer counts as late, by ``timer_delay``."""
        self.timer_delay = 0.01
        self.probes: list[tuple[float, Endpoint]] = []
        self.checks: list[tuple[float, Endpoint, int]] = []
        """When the application was asked about which subject, for the probe of which number."""
        self.verdicts: dict[Endpoint, float] = {}
        self.is_alone: dict[Endpoint, bool] = {}
        """The field ``is_alone`` of the first verdict on each subject."""
        self.changing = False
        """Whether a change of the view is under way."""
        self.monitor = Monitor(
            settings,
            Random(seed),
            make_failure_detector or WindowedDetector(settings.detector_window, settings.detector_failures),
            checks=checks,
            stats=self.stats,
            delays=self.delays,
            tick_origin=tick_origin,
        )
        self.configuration = Configuration.of(ClusterId(bytes(16)), 1, map(member, range(size)), settings.k)
        self.monitor.configure(self.configuration, at(0), self.now)
        self.subjects = {endpoint: Subject() for endpoint in self.monitor.edges}
        self.one, self.other, *_ = (*self.subjects, *self.subjects)

    @property
    def now(self) -> float:
        return self.time.now

    def edge(self, endpoint: Endpoint) -> Edge:
        return self.monitor.edges[endpoint]

    def run(self, seconds: float) -> None:
        """Let everything happen that happens within this time."""
        end = self.now + seconds
        while (due := min(self.monitor.due, self.time.due)) <= end:
            if self.time.due > due:
                self.time.at(due, self._wake)
            self.time.step()
        self.time.run(end)

    def _wake(self) -> None:
        self.delays.on_timer(self.now - self.timer_delay * self.is_busy, self.now)
        self.follow(self.monitor.wake(self.now, changing=self.changing))

    def follow(self, steps: Sequence[Step]) -> None:
        """Do what an input to the monitor has led to."""
        for step in steps:
            match step:
                case ProbeSubject(edge):
                    self._probe(edge)
                case CheckSubject(edge):
                    self._check(edge)
                case Faulty(edge, is_alone):
                    self.verdicts.setdefault(edge.subject.endpoint, self.now)
                    self.is_alone.setdefault(edge.subject.endpoint, is_alone)

    def sleep(self, seconds: float) -> None:
        """This process does nothing for a while, not even receive."""
        self.time.now += seconds

    def until(self, condition: Callable[[], bool]) -> None:
        """Run until this holds; fail when it does not within two minutes."""
        end = self.now + 120.0
        while not condition():
            assert self.now < end, "it does not come about"
            self.run(0.01)

    def until_verdict(self, endpoint: Endpoint) -> float:
        """Run until the subject is found faulty; give the time that took."""
        began = self.now
        while endpoint not in self.verdicts:
            assert self.now - began < 1000, "no verdict"
            self.run(0.01)
        return self.verdicts[endpoint] - began

    def sent(self, endpoint: Endpoint, since: float = 0.0) -> list[float]:
        """When messages of probes went to this subject."""
        return [when for when, to in self.probes if to == endpoint and when >= since]

    def _probe(self, edge: Edge) -> None:
        endpoint, node_id, sequence = edge.subject.endpoint, edge.subject.node_id, edge.sequence
        self.probes.append((self.now, endpoint))
        subject = self.subjects[endpoint]
        if self.now >= subject.refuses_from:
            self.time.after(subject.rtt, lambda: self.follow(self.monitor.on_refused(endpoint, self.now)))
        elif self.now < subject.silent_from:
            self.time.after(
                subject.rtt,
                lambda: self.follow(self.monitor.on_answered(endpoint, node_id, sequence, self.now)),
            )

    def _check(self, edge: Edge) -> None:
        endpoint, node_id, sequence = edge.subject.endpoint, edge.subject.node_id, edge.sequence
        self.checks.append((self.now, endpoint, sequence))
        subject = self.subjects[endpoint]
        passes = subject.passes
        self.time.after(
            subject.takes,
            lambda: self.follow(
                self.monitor.on_health_checked(endpoint, node_id, sequence, passes, self.now)
            ),
        )


def queue_up(delays: Delays, seconds: float, now: float, *, probe_timeout: float = LAN.probe_timeout) -> None:
    """Make this a member of a large cluster whose subjects answer this late, seconds after a late timer."""
    delays.watch(60, (), [at(1)])
    delays.on_timer(now - 10.1, now - 10)
    delays.on_answer(at(1), seconds + probe_timeout / 2, now)


def at(number: int) -> Endpoint:
    return Endpoint("10.0.0.1", 7000 + number)


def member(number: int) -> Member:
    return Member(at(number), id_of(number, durable=True))
