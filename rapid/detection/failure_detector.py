"""Failure detectors: policies that decide from the outcomes of probes whether an edge is faulty.

A policy is a frozen value, such as ``ConsecutiveDetector(failures=3)``. Calling it makes the failure detector
of one edge.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import erfc, fsum, inf, log10, sqrt
from typing import Protocol, runtime_checkable

from rapid._base.arguments import require_number, require_whole
from rapid._base.values import public_value
from rapid.errors import SettingsError


@runtime_checkable
class FailureDetector(Protocol):
    """Decides whether one subject is faulty, from the outcomes of the probes that this member sends it.

    Derive from this, or write a class with the plain method ``record`` and the property or attribute
    ``faulty``: ``Cluster(failure_detector=MyDetector)`` creates one for each *subject*, that is, each member
    that this one probes. The library's detectors only hold parameters, so do not derive from them. To build
    on one, keep its state, such as ``WindowedDetector()()``, in your own class.

    Both run on the protocol's thread, so they must not block or read a clock. A detector that raises is
    replaced by the default one, with a warning.
    """

    def record(self, answered: bool, now: float) -> None:
        """Record the outcome of one probe. Outcomes arrive in the order of the probes.

        Args:
            answered: Whether the subject answered in time, and passed the health check if there is one.
            now: Seconds on a logical clock that is kept for this subject. It starts at an arbitrary value,
                and advances by one ``settings.probe_interval`` for each probe, regardless of real time. So a
                retry after a refused connection, however soon, counts as much as a probe without an answer,
                and the time that this process slept does not count. A late refusal counts as several failed
                probes.
        """

    @property
    def faulty(self) -> bool:
        """Whether the recorded outcomes show the subject to be faulty.

        It is read after each failed probe, and after each answer for as long as it is true.
        """
        raise NotImplementedError


type FailureDetectorFactory = Callable[[], FailureDetector]


@public_value
@dataclass(frozen=True, slots=True)
class WindowedDetector:
    """A subject is faulty when ``failures`` of the last ``window`` probes failed. This is the default.

    It is the detector of the Rapid paper. It also finds a subject that answers only now and then, such as one
    behind a link that loses most messages, and it tolerates a short pause. With :meth:`Settings.lan`, a
    subject that falls silent is found faulty 3.2 to 5.2 s later, and one whose host refuses connections 0.3
    to 0.4 s later.

    Raises:
        SettingsError: A value is out of range; the error names the field.
    """

    window: int = 10
    """Probes whose outcomes are remembered, from 1 to 1024."""
    failures: int = 4
    """Probes among them that must have failed, from 1 to ``window``."""

    def __post_init__(self) -> None:
        require_whole("window", self.window, 1, 1024)
        require_whole("failures", self.failures, 1, self.window)

    def __call__(self) -> FailureDetector:
        return _WindowedState(self)


@public_value
@dataclass(frozen=True, slots=True)
class ConsecutiveDetector:
    """A subject is faulty when the last ``failures`` probes all failed. One answer clears it.

    Use it for members that are slow or lose messages and should stay: it never removes one that answers now
    and then. With fewer failures it detects crashes sooner. With :meth:`Settings.lan`, a subject that falls
    silent is found faulty ``failures - 0.8`` to ``failures + 1.2`` s later, and one whose host refuses
    connections about ``failures / 10`` s later.

    Raises:
        SettingsError: A value is out of range; the error names the field.
    """

    failures: int = 4
    """Consecutive probes that must have failed, from 1 to 1024."""

    def __post_init__(self) -> None:
        require_whole("failures", self.failures, 1, 1024)

    def __call__(self) -> FailureDetector:
        return _ConsecutiveState(self.failures)


@public_value
@dataclass(frozen=True, slots=True)
class PhiAccrualDetector:
    """A subject is faulty when its silence is improbable, given how it answered before.

    This is the accrual detector of Hayashibara et al. (2004). It assumes that the times between answers are
    normally distributed. When a probe fails, it computes ``phi = -log10(p)``, where p is the probability that
    an answer comes even later than now. Until there are two answers, the time between the last two outcomes
    stands in for the mean interval.

    Use it where members differ, some near and some far: each is compared with its own past. It also adapts to
    a bad link: it keeps a subject that always lost every second probe, which :class:`WindowedDetector`
    removes. With :meth:`Settings.lan`, a subject that was steady and falls silent is found faulty 3.2 to 5.2
    s later, and one whose host refuses connections 0.4 to 0.5 s later.

    Raises:
        SettingsError: A value is out of range; the error names the field.
    """

    threshold: float = 8.0
    """The phi at which the subject becomes faulty, above 0 and up to 300. A higher value makes fewer mistakes
    and detects failures later."""
    window: int = 100
    """Intervals between answers that are remembered, from 1 to 10000."""
    min_std: float = 0.1
    """The minimum standard deviation to assume, as a multiple of the mean interval, above 0 and up to 100."""
    acceptable_pause: float = 2.5
    """A pause that is always tolerated, as a multiple of the mean interval, from 0 to 1000. It is added to
    the mean."""

    def __post_init__(self) -> None:
        for field in ("threshold", "min_std", "acceptable_pause"):
            require_number(field, getattr(self, field))
        if not 0 < self.threshold <= 300:
            raise SettingsError("threshold", f"must be greater than 0 and at most 300, got {self.threshold}")
        require_whole("window", self.window, 1, 10_000)
        if not 0 < self.min_std <= 100:
            raise SettingsError(
                "min_std", f"must be greater than 0 and at most 100, got {self.min_std} intervals"
            )
        if not 0 <= self.acceptable_pause <= 1000:
            raise SettingsError(
                "acceptable_pause", f"must be between 0 and 1000, got {self.acceptable_pause} intervals"
            )

    def __call__(self) -> FailureDetector:
        return _PhiAccrualState(self)


class _WindowedState:
    __slots__ = ("_failures", "_mask", "_outcomes")

    def __init__(self, policy: WindowedDetector) -> None:
        self._mask = (1 << policy.window) - 1
        self._failures = policy.failures
        self._outcomes = 0

    def record(self, answered: bool, now: float) -> None:
        self._outcomes = (self._outcomes << 1 | (not answered)) & self._mask

    @property
    def faulty(self) -> bool:
        return self._outcomes.bit_count() >= self._failures


class _ConsecutiveState:
    __slots__ = ("_failed", "_failures")

    def __init__(self, failures: int) -> None:
        self._failures = failures
        self._failed = 0

    def record(self, answered: bool, now: float) -> None:
        self._failed = 0 if answered else self._failed + 1

    @property
    def faulty(self) -> bool:
        return self._failed >= self._failures


class _PhiAccrualState:
    __slots__ = ("_answered_at", "_intervals", "_policy", "_recorded_at", "_silent_since", "phi")

    def __init__(self, policy: PhiAccrualDetector) -> None:
        self._policy = policy
        self._intervals: deque[float] = deque(maxlen=policy.window)
        self._answered_at: float | None = None
        self._silent_since = inf
        self._recorded_at: float | None = None
        self.phi = 0.0

    def record(self, answered: bool, now: float) -> None:
        if answered:
            if self._answered_at is not None:
                self._intervals.append(now - self._answered_at)
            self._answered_at = self._silent_since = now
            self.phi = 0.0
        else:
            # the silence of a subject that never answered began with the first outcome
            self._silent_since = min(self._silent_since, now)
            self.phi = self._suspicion(now)
        self._recorded_at = now

    @property
    def faulty(self) -> bool:
        return self.phi >= self._policy.threshold

    def _suspicion(self, now: float) -> float:
        """Return phi for the current silence."""
        if self._intervals:
            count = len(self._intervals)
            mean = fsum(self._intervals) / count
            variance = fsum((interval - mean) ** 2 for interval in self._intervals) / count
        elif self._recorded_at is not None:
            mean, variance = now - self._recorded_at, 0.0
        else:
            return 0.0
        std = max(sqrt(variance), self._policy.min_std * mean)
        overdue = now - self._silent_since - mean * (1 + self._policy.acceptable_pause)
        if std == 0.0:
            return 0.0
        later = erfc(overdue / std / sqrt(2)) / 2
        return -log10(later) if later > 0.0 else inf
