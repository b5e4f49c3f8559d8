"""When a fault strikes. Probes are aligned to the last view, so a fixed pause would sample one phase."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

PERIOD = 2
"""After how many probe intervals the probes repeat: a reliable member gets every other one."""


def draw_delays(seed: int, probe_interval: float) -> Iterator[float]:
    """Yield the seconds to wait before each fault of a run."""
    rng = Random(f"faults {seed}")  # independent of the choice of victims
    while True:
        yield rng.uniform(0, PERIOD * probe_interval)
