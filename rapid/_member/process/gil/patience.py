"""Chooses how long the library's thread waits for the GIL before it asks for it, so that it gets its turn.

That time is the process's switch interval plus the thread's own timer slack.

- It must be shorter than the steps of a holder that keeps waking the waiter. Only the switch interval can
  shorten it.
- It should be longer than that of other waiters. The holder wakes the one that has waited longest, and each
  waiter goes to the back of the queue when its time is over. So a little slack puts this thread first.
"""

import sys
from collections.abc import Callable
from math import isclose

DEFAULT = 0.005
"""CPython's own switch interval. The application has chosen any other one, which is never changed."""
SHORTEST = 0.00025
"""The shortest switch interval that is set. A holder that releases the GIL more often than this lets a waiter
find it free soon."""
WAKEUPS = 8000
"""The most wake-ups a second of all waiting threads; more would cost throughput. Many waiters need no short
interval, because the holder wakes each of them seldom."""
CROWD, SLACK = 3, 0.6
"""From ``CROWD`` waiting threads on, the timer slack is the fraction ``SLACK`` of the switch interval. Slack
also delays the thread's timers."""
LEAST_SLACK = 0.1
"""The timer slack with fewer waiters, as a fraction of the switch interval. Many threads can become busy at
once, and only the library's thread can set its own slack. Without any, its first wait may outlast a lease."""


def choose_interval(present: float, step: float, waiters: float) -> float:
    """Return a value for ``sys.setswitchinterval`` with which the library's thread gets the GIL.

    ``present`` is the current value. The thread was woken every ``step`` seconds while it waited, and
    ``waiters`` threads compete for the GIL.
    """
    wanted = step / 2 if step < present else present
    return min(DEFAULT, max(wanted, SHORTEST, waiters / WAKEUPS))


class Patience:
    """Tunes how long the library's thread waits before it demands the GIL. Only for that thread.

    That time is Python's switch interval plus the *timer slack*, by which the kernel may delay a wake-up.
    """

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
        """Adapt how long this thread waits before it demands the GIL to the number of competing threads.

        This sets the kernel's timer slack and, with ``may_switch``, Python's switch interval.
        """
        if not may_switch:
            self._restore_interval()
        elif not self.is_application_set:
            sys.setswitchinterval(choose_interval(sys.getswitchinterval(), step, waiters))
            self._interval = sys.getswitchinterval()  # it is rounded to microseconds
        self._set_slack((SLACK if waiters >= CROWD else LEAST_SLACK) * min(sys.getswitchinterval(), DEFAULT))

    def rest(self) -> None:
        """Set the small wake-up delay (timer slack) that the thread keeps while it gets the GIL promptly."""
        self._set_slack(LEAST_SLACK * DEFAULT)

    def restore(self) -> None:
        """Restore the timer slack, and the switch interval unless the application has set it."""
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
