"""How long a joiner waits at a seed that reports a crowd, so that repeated requests do not overload it."""

from rapid.settings import Settings

JOINERS_PER_TIMEOUT = 16
"""For each this many joiners at a seed, the wait for admission grows by one ``join_attempt_timeout``."""
LONGEST = 15
"""The longest wait in a crowd, in ``join_attempt_timeout``."""


def longest_wait(settings: Settings) -> float:
    """Return the longest time in which a joiner does not repeat its request, in seconds."""
    return LONGEST * settings.join_attempt_timeout


def wait_in_crowd(settings: Settings, usual: float, crowd: int) -> float:
    """Return the ``usual`` wait, extended for a seed's ``crowd``, up to half of ``join_timeout``."""
    wanted = usual + settings.join_attempt_timeout * crowd / JOINERS_PER_TIMEOUT
    return min(wanted, longest_wait(settings), settings.join_timeout / 2) if crowd else usual
