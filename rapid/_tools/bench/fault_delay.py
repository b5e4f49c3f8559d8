"""Randomizes when a fault begins. After a fixed pause, it would always fall at one point of the probes."""

from collections.abc import Iterator
from random import Random

PERIOD = 2
"""The length of the probe cycle in probe intervals: a reliable member is probed in every second one."""


def draw_delays(seed: int, probe_interval: float) -> Iterator[float]:
    """Yield the seconds to wait before each fault of a run."""
    rng = Random(f"faults {seed}")  # independent of the choice of victims
    while True:
        yield rng.uniform(0, PERIOD * probe_interval)
