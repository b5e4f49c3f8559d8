"""Measures the offsets of the hosts' clocks from the controller's, as NTP does."""

import time
from collections.abc import Sequence
from typing import NamedTuple

from rapid._tools.bench.hosts.link import Link, gather

_SAMPLES = 12


class Clock(NamedTuple):
    """A remote host's clock minus that of the machine that directs the benchmark, in seconds.

    The true offset is within ``error`` of it, however unequal the delays of the two directions are.
    """

    offset: float
    error: float


def estimate(sent: float, read: float, received: float) -> Clock:
    """Return the offset of a remote clock that showed ``read`` between two readings of the local one."""
    return Clock(read - (sent + received) / 2, abs(received - sent) / 2)


def measure_clocks(links: Sequence[Link]) -> list[Clock]:
    """Return each host's offset, from the fastest of several round trips."""
    samples: list[list[Clock]] = [[] for _ in links]
    for _ in range(_SAMPLES):
        requests = [(time.time(), link.request("clock")) for link in links]
        gather(future for _, future in requests)
        for found, (sent, future) in zip(samples, requests, strict=True):
            found.append(estimate(sent, *future.result()))
    return [min(found, key=lambda clock: clock.error) for found in samples]


def error_over_run(before: Clock, after: Clock) -> float:
    """Return the error bound of ``before`` for a whole run, if the clock drifted steadily to ``after``."""
    return max(before.error, abs(after.offset - before.offset) + after.error)


def proven_shift(before: Clock, after: Clock) -> float:
    """Return by how much a clock's offset has changed, beyond the error of the two measurements."""
    return max(0.0, abs(after.offset - before.offset) - before.error - after.error)
