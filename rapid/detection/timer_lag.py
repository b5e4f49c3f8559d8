"""Measures how late this process's timers fire.

A busy process waits longer for answers, because the delay may be its own. Lifeguard calls this local health.
"""

from __future__ import annotations

from math import inf

HALF_LIFE = 1.0
"""Seconds after which a measured delay counts half."""
ACCURACY = 0.005
"""Seconds of delay that are normal for any timer and do not count as lag."""
TIMEOUT_PER_LAG = 10
"""A wait for an answer grows by this multiple of the lag: the answer passes several late queues."""
PAUSE_PER_LAG = 8
"""A pause between gossip batches or coordinators is this multiple of the lag, which spares a busy machine."""


class TimerLag:
    """The longest recent delay, in seconds, and at most ``limit``.

    The limit keeps a single long suspension from counting as lasting overload.
    """

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._worst = 0.0
        self._at = -inf

    def on_called(self, due: float, now: float) -> None:
        """Record that a timer due at ``due`` fired at ``now``."""
        late = min(now - due, self._limit)
        if late > ACCURACY and late >= self.at(now):
            self._worst = late
            self._at = now

    def at(self, now: float) -> float:
        """Return the lag at this time."""
        if not self._worst:
            return 0.0
        lag: float = self._worst * 0.5 ** ((now - self._at) / HALF_LIFE)
        if lag < ACCURACY:
            self._worst = lag = 0.0
        return lag
