"""The clock of the protocol: it never goes backwards, and goes on while the machine is suspended."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial


def _of_this_system() -> Callable[[], float]:
    # on Linux CLOCK_MONOTONIC stands still during a suspension, on macOS time.monotonic() does
    number = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic if number is None else partial(time.clock_gettime, number)


clock: Callable[[], float] = _of_this_system()
"""Return the time in seconds."""


def wall_clock_origin() -> float:
    """Return the time of :data:`clock` at which the wall clock read zero."""
    return clock() - time.time()
