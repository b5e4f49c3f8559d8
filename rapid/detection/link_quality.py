"""Compares this member's edges with each other, to tell a faulty subject from a faulty network."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from math import inf

from rapid.overlay.member import Endpoint

WINDOW = 16
"""The probes of each subject that are compared. Noise explains nothing for more than as many intervals."""
WORSE = 4
"""How many times as bad as the others a subject, or a group of them, must be."""
MISSES = 4
"""A subject's trouble began with its silence, or so many misses ago, whichever is earlier."""
CALM = 16
"""Consecutive timely answers, of any subjects, after which new trouble is unrelated to earlier noise."""
PROOF = 10
"""The timely answers, of all ordinary subjects together, that it takes to show that a noise has ended."""
LEAST_NOISE = 3
"""The least total trouble that is noise. A loss of 1 % seldom causes as much between two calms."""
FEW_REST, MANY_REST = 2, 4
"""How many better subjects show that a group is faulty: for a report, and against an objection. When a loss
begins, a few subjects are often spared for seconds, and only objections keep that from removing a member."""
HARMLESS = 4
"""The trouble that any noise explains: two misses."""
RECOVERED_AFTER = 3
"""Consecutive answers after which a subject counts as reachable again."""
REFUSALS = 3
"""Consecutive refusals that prove a process gone. One may be the reset of a stalled connection."""
MEMORY = 30
"""The probe intervals for which late answers keep the network degraded."""


class _History:
    __slots__ = (
        "is_unhealthy",
        "late",
        "late_at",
        "late_before",
        "missed",
        "missed_at",
        "refusals",
        "silent_since",
        "streak",
        "timely",
    )

    def __init__(self) -> None:
        self.missed = self.late = 0
        """The latest probes as bitmaps, in which bit 0 is the last one."""
        self.missed_at = deque[float](maxlen=MISSES)
        self.silent_since = inf
        """When the first probe was sent that was missed after the last answer, however late that was."""
        self.streak = self.refusals = 0
        self.timely = 0
        """The answers in time since the last late one."""
        self.is_unhealthy = False
        """Whether the last failure was the application's health check."""
        self.late_at = self.late_before = -inf
        """When the subject last answered late, and when it had done so on an earlier occasion."""

    @property
    def trouble(self) -> int:
        """The late answers, and twice the misses."""
        return self.late.bit_count() + 2 * self.missed.bit_count()


class LinkQuality:
    """Measures the *noise* of the network: the trouble that ordinary subjects have at the same time.

    Subjects are ordinary unless they are ``WORSE`` times as bad as the rest. Their trouble explains another
    subject's only if one of them has answered late since that began. So a crash, a partition or a slow zone
    is no noise, however many subjects it affects, and neither is a spike that has passed.
    """

    def __init__(self, probe_interval: float) -> None:
        self._interval = probe_interval
        self._window = WINDOW * probe_interval
        self._memory = MEMORY * probe_interval
        self._histories: dict[Endpoint, _History] = {}
        self._timely = 0
        """The consecutive probes that were answered in time."""
        self._late_at = -inf
        self._degraded = False

    def watch(self, kept: Collection[Endpoint], new: Collection[Endpoint]) -> None:
        """Keep the histories of some subjects, begin new ones for others, and drop the rest."""
        self._histories = {endpoint: self._histories[endpoint] for endpoint in kept}
        self._histories.update((endpoint, _History()) for endpoint in new)

    def record(
        self, subject: Endpoint, sent_at: float, *, answered: bool, healthy: bool = True, late: bool = False
    ) -> None:
        """Record the outcome of a probe, and of its health check."""
        is_timely = answered and not late
        if self._timely >= CALM and not is_timely:
            for other in self._histories.values():
                other.missed = other.late = 0
                other.missed_at.clear()
        self._timely = self._timely + 1 if is_timely else 0
        history, mask = self._histories[subject], (1 << WINDOW) - 1
        history.missed = (history.missed << 1 | (not answered)) & mask
        history.timely += is_timely
        history.late = (history.late << 1 | late) & mask
        if answered:
            history.silent_since, history.refusals = inf, 0
        else:
            history.silent_since = min(history.silent_since, sent_at)
            history.missed_at.append(sent_at)
        if answered and healthy:
            history.streak += 1
        else:
            history.streak, history.is_unhealthy = 0, not healthy

    def refused(self, subject: Endpoint) -> None:
        """Record that the subject's host has refused a probe. That says nothing about the network."""
        history = self._histories[subject]
        history.refusals, history.streak = history.refusals + 1, 0

    def heard(self, subject: Endpoint, now: float, *, resent: bool) -> None:
        """Record any answer of a subject. It is late if its probe was ``resent``, or counted as missed."""
        history = self._histories[subject]
        if resent or history.silent_since < inf:
            if now > history.late_at + self._interval:
                history.late_before = history.late_at
            history.late_at = self._late_at = now
            history.timely = 0
        history.silent_since, history.refusals = inf, 0

    def distrust(self, subject: Endpoint) -> None:
        """Count a subject's answers anew, because this member has just reported it."""
        if (history := self._histories.get(subject)) is not None:
            history.streak, history.is_unhealthy = 0, False

    def is_worse(self, subject: Endpoint, now: float) -> bool:
        """Return whether a subject has missed many more probes than the noise explains, and not recovered."""
        history = self._histories.get(subject)
        if history is None or history.streak >= RECOVERED_AFTER:
            return False
        ordinary = self._find_ordinary(subject, FEW_REST)
        began = min((history.silent_since, now, *history.missed_at))
        if self._is_beyond_noise(history, now) or not self._lasts(ordinary, began, now):
            return True
        noise = sum(other.missed.bit_count() for other in ordinary)
        return history.missed.bit_count() * len(ordinary) >= WORSE * noise

    def is_noisy(self, now: float, besides: Endpoint | None = None, reported_at: float = -inf) -> bool:
        """Return whether a quarter of the ordinary subjects have trouble, so that anyone may be reported.

        The noise must have lasted into the probes that were missed before ``reported_at``.
        """
        return self._is_noise(self._find_ordinary(besides, FEW_REST), reported_at, now)

    def explains(self, subject: Endpoint, now: float, reported_at: float) -> bool:
        """Return whether noise explains others' reports of a subject, which is not much worse than the best
        third here."""
        ordinary = self._find_ordinary(subject, MANY_REST)
        if not self._is_noise(ordinary, reported_at, now):
            return False
        history = self._histories.get(subject)
        if history is None or (history.streak >= RECOVERED_AFTER and not history.late & 1):
            return True
        best = ordinary[(len(ordinary) - 1) // 3].trouble
        is_ordinary = history.trouble <= HARMLESS or history.trouble < WORSE * best
        return is_ordinary and not self._is_beyond_noise(history, now)

    def is_degraded(self, now: float) -> bool:
        """Return whether most subjects have repeatedly answered late, and a quarter still do."""
        histories = self._histories.values()
        if self._degraded:
            late = sum(now < history.late_at + self._memory for history in histories)
            self._degraded = late >= max(1, len(histories) // 4)
        elif now < self._late_at + self._memory:
            late = sum(now < history.late_before + self._memory for history in histories)
            self._degraded = 2 * late > len(histories)
        return self._degraded

    def _is_beyond_noise(self, history: _History, now: float) -> bool:
        """Return whether a subject fails its health check, refuses connections, or has long been silent."""
        is_gone = history.refusals >= REFUSALS or now >= history.silent_since + self._window
        return is_gone or history.is_unhealthy

    def _find_ordinary(self, besides: Endpoint | None, least: int) -> list[_History]:
        """Return the other subjects, best first, without any that are clearly worse than ``least`` others."""
        others = [history for subject, history in self._histories.items() if subject != besides]
        others.sort(key=lambda other: other.trouble)
        for rest in range(least, len(others)):
            if others[rest].trouble >= WORSE * max(1, others[rest - 1].trouble):
                return others[:rest]
        return others

    def _is_noise(self, histories: Collection[_History], reported_at: float, now: float) -> bool:
        troubles = [history.trouble for history in histories if history.trouble]
        is_wide = len(troubles) >= len(histories) // 4 and sum(troubles) >= LEAST_NOISE
        return is_wide and self._lasts(histories, reported_at - (MISSES + 1) * self._interval, now)

    def _lasts(self, histories: Collection[_History], since: float, now: float) -> bool:
        """Return whether one of these subjects has answered late since then, and within the window.

        A few subjects may all be punctual by chance, so it takes ``PROOF`` answers to end their noise.
        """
        if sum(history.timely for history in histories) < PROOF:
            since = -inf
        return any(history.late_at > max(since, now - self._window) for history in histories)
