"""The three classes into which the watermarks H and L divide the subjects (paper section 4.2)."""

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
