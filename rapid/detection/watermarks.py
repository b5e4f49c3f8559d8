"""The H/L rule of the paper (section 4.2), without any of our additions."""

from __future__ import annotations

from enum import Enum, auto


class Stability(Enum):
    """What the reports of one subject mean for the next cut."""

    IGNORED = auto()
    """There are so few that a bad link or a faulty observer may have caused them."""
    UNSTABLE = auto()
    """More are probably on their way. No cut is proposed until they have arrived."""
    STABLE = auto()
    """There are enough, and the subject belongs to the next cut."""


IGNORED, UNSTABLE, STABLE = Stability.IGNORED, Stability.UNSTABLE, Stability.STABLE


def classify(rings: int, high: int, low: int) -> Stability:
    """Classify a subject that is reported on so many rings, by the watermarks H and L."""
    if rings >= high:
        return STABLE
    return UNSTABLE if rings >= low else IGNORED
