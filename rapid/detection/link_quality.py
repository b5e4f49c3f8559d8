"""Compares this member's edges with each other, to tell a faulty subject from a faulty network."""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from rapid.overlay.member import Endpoint

WINDOW = 16
"""The probes of each subject that are compared. One that is silent for as many intervals is always worse."""
WORSE = 4
"""How many times as many probes as the others a subject must have missed to be reported."""
RECOVERED_AFTER = 3
"""Consecutive answers after which a subject counts as reachable again."""
MEMORY = 30
"""The probe intervals for which a late answer counts as noise. TCP's stalls outlast the loss."""


class _History:
    __slots__ = ("is_unhealthy", "late_at", "late_before", "missed", "silent", "silent_since", "streak")

    def __init__(self) -> None:
        self.missed = 0
        """The latest probes as a bitmap, in which bit 0 is the last one and 1 is a miss."""
        self.silent = 0
        """The misses since the last answer, however late that was."""
        self.silent_since = inf
        self.streak = 0
        self.is_unhealthy = False
        """Whether the last failure was the application's health check, which no noise explains."""
        self.late_at = self.late_before = -inf
        """When the subject last answered late, and when it had done so on an earlier occasion."""


class LinkQuality:
    """Measures the *noise* of the network: the probes that subjects have missed although they were alive.

    A miss counts as noise only once its subject has answered again. So crashes and partitions are no noise,
    however many subjects they silence, and are reported as quickly as a single failure. Only when most
    subjects answer late does every miss count, since any silence may then be a stalled connection.
    """

    def __init__(self, probe_interval: float) -> None:
        self._interval = probe_interval
        self._window = WINDOW * probe_interval
        self._memory = MEMORY * probe_interval
        self._histories: dict[Endpoint, _History] = {}
        self._late_at = -inf
        self._degraded = False

    def watch(self, kept: Collection[Endpoint], new: Collection[Endpoint]) -> None:
        """Keep the histories of some subjects, begin new ones for others, and drop the rest."""
        self._histories = {endpoint: self._histories[endpoint] for endpoint in kept}
        self._histories.update((endpoint, _History()) for endpoint in new)

    def record(self, subject: Endpoint, sent_at: float, *, answered: bool, healthy: bool = True) -> None:
        """Record the outcome of a probe, and of its health check."""
        history = self._histories[subject]
        history.missed = (history.missed << 1 | (not answered)) & ((1 << WINDOW) - 1)
        if not history.silent:
            history.silent_since = sent_at
        history.silent = 0 if answered else history.silent + 1
        if answered and healthy:
            history.streak += 1
        else:
            history.streak, history.is_unhealthy = 0, not healthy

    def heard(self, subject: Endpoint, now: float, *, resent: bool) -> None:
        """Record any answer of a subject. It is late if its probe was ``resent``, or counted as missed."""
        history = self._histories[subject]
        if resent or history.silent:
            history.silent = 0
            if now > history.late_at + self._interval:
                history.late_before = history.late_at
            history.late_at = self._late_at = now

    def distrust(self, subject: Endpoint) -> None:
        """Count a subject's answers anew, because this member has just reported it."""
        if (history := self._histories.get(subject)) is not None:
            history.streak, history.is_unhealthy = 0, False

    def is_worse(self, subject: Endpoint, now: float, least: int = 0) -> bool:
        """Return whether a subject has missed ``least`` probes, and many more than the noise explains.

        It is not once it has answered ``RECOVERED_AFTER`` probes in a row.
        """
        history = self._histories.get(subject)
        if history is None or history.streak >= RECOVERED_AFTER:
            return False
        if history.is_unhealthy:
            return True
        late, count = self._count_late(now, subject)
        others = [other for other in self._histories.values() if other is not history]
        are_most_late = 2 * late > count
        noise = sorted(
            (other.missed >> (0 if are_most_late else other.silent)).bit_count() for other in others
        )
        if len(noise) > 2:
            noise.pop()  # one other faulty subject says nothing about the network
        needed = max(least, WORSE * sum(noise) / max(1, len(noise)))
        is_gone = history.silent > 0 and now >= history.silent_since + self._window
        return is_gone or history.missed.bit_count() >= needed

    def is_noisy(self, now: float, besides: Endpoint | None = None) -> bool:
        """Return whether a quarter of the subjects have recently answered late."""
        late, count = self._count_late(now, besides)
        return late >= max(1, count // 4)

    def is_degraded(self, now: float) -> bool:
        """Return whether most subjects have repeatedly answered late, and the noise has lasted since."""
        if self._degraded:
            self._degraded = self.is_noisy(now)
        elif now < self._late_at + self._memory:
            late = sum(now < history.late_before + self._memory for history in self._histories.values())
            self._degraded = 2 * late > len(self._histories)
        return self._degraded

    def _count_late(self, now: float, besides: Endpoint | None) -> tuple[int, int]:
        """Return how many subjects have recently answered late, and how many there are."""
        times = [history.late_at for subject, history in self._histories.items() if subject != besides]
        return sum(now < at + self._memory for at in times), len(times)
