"""Chooses how long the library's thread waits for the GIL before it asks for it, so that it gets its turn.

That time is the process's switch interval plus the thread's own timer slack.

- It must be shorter than the steps of a holder that keeps waking the waiter. Only the switch interval can
  shorten it.
- It should be longer than that of other waiters. The holder wakes the one that has waited longest, and each
  waiter goes to the back of the queue when its time is over. So a little slack puts this thread first.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from math import isclose

DEFAULT = 0.005
"""CPython's own switch interval. The application has chosen any other one, which is never changed."""
SHORTEST = 0.00025
"""A holder with shorter steps releases the GIL so often that a waiter soon finds it free."""
WAKEUPS = 8000
"""The most wake-ups a second of all waiting threads; more would cost throughput. Many waiters need no short
interval, because the holder wakes each of them seldom."""
CROWD, SLACK = 3, 0.6
"""From so many waiting threads on, the slack is this share of the interval. It also delays the timers."""
LEAST_SLACK = 0.1
"""The share at all other times. A crowd can begin in an instant, and only the thread itself can take slack;
without any, its first wait may outlast a lease."""


def choose_interval(present: float, step: float, waiters: float) -> float:
    """Return the switch interval for a thread that was woken every ``step`` seconds while it waited."""
    wanted = step / 2 if step < present else present
    return min(DEFAULT, max(wanted, SHORTEST, waiters / WAKEUPS))


class Patience:
    """The switch interval and the slack, as far as the library has changed them. For the library's thread."""

    def __init__(self) -> None:
        self.slack = 0.0
        self.apply_slack: Callable[[float], None] | None = None
        """Sets the calling thread's timer slack; None while that is not possible."""
        self._interval = DEFAULT

    @property
    def is_application_set(self) -> bool:
        """Whether the application has chosen the present switch interval."""
        present = sys.getswitchinterval()
        return not (isclose(present, self._interval) or isclose(present, DEFAULT))

    def adjust(self, step: float, waiters: float, *, may_switch: bool) -> None:
        """Suit the present load. Without ``may_switch`` the switch interval is not the library's."""
        if not may_switch:
            self._restore_interval()
        elif not self.is_application_set:
            sys.setswitchinterval(choose_interval(sys.getswitchinterval(), step, waiters))
            self._interval = sys.getswitchinterval()  # it is rounded to microseconds
        self._set_slack((SLACK if waiters >= CROWD else LEAST_SLACK) * min(sys.getswitchinterval(), DEFAULT))

    def rest(self) -> None:
        """Be ready for a load that has not begun."""
        self._set_slack(LEAST_SLACK * DEFAULT)

    def restore(self) -> None:
        """Undo both changes. An interval that the application has set meanwhile stays."""
        self._restore_interval()
        self._set_slack(0.0)

    def _restore_interval(self) -> None:
        if not self.is_application_set:
            sys.setswitchinterval(DEFAULT)
        self._interval = DEFAULT

    def _set_slack(self, seconds: float) -> None:
        if seconds != self.slack and self.apply_slack is not None:
            self.slack = seconds
            self.apply_slack(seconds)
