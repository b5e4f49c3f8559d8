"""The backoff of every repeated message, so that a slow receiver gets fewer messages and not more."""

DOUBLINGS = 32
"""The bound on the exponent, which keeps it finite after years of repetitions."""


def backoff(first: float, repeats: int, longest: float) -> float:
    """Return the pause after a message that was repeated so often: ``first``, doubled up to ``longest``."""
    return max(first, min(first * (1 << max(0, min(repeats, DOUBLINGS))), longest))
