"""The result of a random world."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Outcome:
    """The result of one random seed's simulation. ``problem`` is None when no invariant was violated."""

    seed: int
    hash: str
    events: int
    stats: Counter[str]
    faults: Counter[str]
    problem: str | None = None
    trace: list[str] = field(default_factory=list)
