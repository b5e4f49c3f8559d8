"""Quorum arithmetic (paper section 4.3; Fast Paxos)."""


def tolerance(n: int) -> int:
    """Return F, the number of failed voters that a fast round of ``n`` voters tolerates."""
    return (n - 1) // 4


def fast_quorum(n: int) -> int:
    """Return the votes that decide a fast round: N - F, about three quarters."""
    return n - tolerance(n)


def classic_quorum(n: int) -> int:
    """Return the votes that decide a classic round: a majority."""
    return n // 2 + 1
