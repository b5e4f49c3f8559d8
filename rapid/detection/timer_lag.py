"""Measures how overloaded this process and its peers are.

A busy process waits longer for answers, because the delay may be its own. Lifeguard calls this local health.
There are two signs of overload: this process's timers fire late, or most of its subjects answer late.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

HALF_LIFE = 1.0
"""Seconds after which a measured delay counts half, at the default probe interval."""
ACCURACY = 0.005
"""Seconds of delay that are normal for any timer and do not count as lag."""
TIMEOUT_PER_LAG = 10
"""A wait for an answer grows by this multiple of the lag: the answer passes several late queues."""
PAUSE_PER_LAG = 8
"""A pause between gossip batches or coordinators is this multiple of the lag, which spares a busy machine."""
LEAST_QUEUEING = 0.1
"""The fraction of the limit below which late answers show no queue. Those to resent probes are that late."""
QUEUEING_HALF_LIFE = 5.0
"""Like ``HALF_LIFE``, for the memory of queues that have drained."""
MAX_PATIENCE = 12
"""The factor of :meth:`TimerLag.patience` at the highest lag."""


class TimerLag:
    """The longest recent delay, in seconds, and at most ``limit``.

    The limit keeps a single long suspension from counting as lasting overload. A member with a long
    ``probe_interval`` measures less often, so it remembers a delay for longer.
    """

    def __init__(self, limit: float, probe_interval: float = 1.0) -> None:
        self._limit = limit
        self._worst = 0.0
        self._at = -inf
        self._peak, self._peak_at = 0.0, -inf
        self.scale: float = max(1.0, probe_interval)
        """How many times as slow as the default this member's timers are."""
        self.is_large: bool = False
        """Whether the cluster is so large that its own messages can overload it."""
        self.queueing: float = 0.0
        """By how many seconds most subjects answer late in such a cluster. Messages wait inside gRPC, where
        no timer notices them, so this counts as lag until the answers are punctual again."""

    def on_called(self, due: float, now: float) -> None:
        """Record that a timer due at ``due`` fired at ``now``."""
        late = min(now - due, self._limit)
        if late > ACCURACY and late >= self.recent(now):
            self._worst = late
            self._at = now

    def measure_queueing(self, delays: Iterable[float], now: float) -> None:
        """Set ``queueing`` to the delay that more than half of the subjects have."""
        self._peak, self._peak_at = max(self.queueing, self._recall_queueing(now)), now
        ranked = sorted(delays) if self.is_large else []
        median = ranked[(len(ranked) - 1) // 2] if ranked else 0.0
        self.queueing = median if median >= LEAST_QUEUEING * self._limit else 0.0

    def at(self, now: float) -> float:
        """Return the lag at this time."""
        lag = self.recent(now)
        return min(self.queueing, self._limit) if self.queueing > lag else lag

    def patience(self, now: float) -> float:
        """Return the factor by which a large cluster prolongs each timeout that leads to more messages.

        Such a timeout assumes that a message was lost. If it only waits in a queue, more messages delay it.
        """
        return 1 + (MAX_PATIENCE - 1) * self.expected(now) / self._limit if self.is_large else 1.0

    def expected(self, now: float) -> float:
        """Return the lag that further messages would cause. Queues that have just drained fill up again."""
        return max(self.at(now), min(self._recall_queueing(now), self._limit))

    def _recall_queueing(self, now: float) -> float:
        recalled: float = self._peak * 0.5 ** ((now - self._peak_at) / (QUEUEING_HALF_LIFE * self.scale))
        return recalled if recalled > ACCURACY else 0.0

    def recent(self, now: float) -> float:
        """Return the part of the lag that fades with time, without ``queueing``."""
        if not self._worst:
            return 0.0
        lag: float = self._worst * 0.5 ** ((now - self._at) / (HALF_LIFE * self.scale))
        if lag < ACCURACY:
            self._worst = lag = 0.0
        return lag
