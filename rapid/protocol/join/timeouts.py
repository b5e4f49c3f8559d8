"""How long a joiner waits for an answer, so that a crowd of joiners does not overload its seeds."""

from __future__ import annotations

from math import inf

from rapid.settings import Settings

FIRST_WAIT = 0.25
"""The wait for one seed before the next is asked, in ``join_attempt_timeout``."""
GROWTH = 4
"""The factor on that wait after each unanswered request, and also its limit in ``join_attempt_timeout``."""
FEW_SEEDS, SWEEP, SHORTEST_WAIT = 5, 3, 0.05
"""If more than ``FEW_SEEDS`` seeds all seem dead, they share a wait of ``SWEEP`` times
``join_attempt_timeout``. Each gets at least ``SHORTEST_WAIT`` times that timeout."""
JOINERS_PER_TIMEOUT = 16
"""For each this many joiners at a seed, the wait for admission grows by one ``join_attempt_timeout``."""
LONGEST = 15
"""The longest wait in a crowd, in ``join_attempt_timeout``."""


def longest_wait(settings: Settings) -> float:
    """Return the longest time in which a joiner does not repeat its request, in seconds."""
    return LONGEST * settings.join_attempt_timeout


class Timeouts:
    """Computes how long a joiner waits for answers: longer after silence, and when a seed reports a crowd."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._wait = FIRST_WAIT
        self._progress = (0, 0)
        self._silent_since = inf
        self.is_busy = False
        """Whether a seed has reported a crowd, or has answered after the timeout."""

    def wait_for_seed(self, *, is_last: bool, backs_off: bool) -> float:
        """Return the seconds to wait for the seed that is being asked. A round waits longer for its last."""
        wait = max(self._wait if backs_off else FIRST_WAIT, float(is_last))
        self._wait = min(GROWTH * wait, GROWTH)
        return self._settings.join_attempt_timeout * wait

    def limit_wait(self, seeds: int, now: float) -> float:
        """Return the longest wait for one seed, which shrinks when a long list of ``seeds`` stays silent.

        The first three waits are never shortened, since the seeds may only be busy.
        """
        timeout, self._silent_since = self._settings.join_attempt_timeout, min(self._silent_since, now)
        patience = self._silent_since + (FIRST_WAIT + 1 + GROWTH) * timeout - now
        hurries = seeds > FEW_SEEDS and not self.is_busy
        return max(patience, timeout * max(SWEEP / seeds, SHORTEST_WAIT)) if hurries else inf

    def renew_patience(self, *, is_busy: bool = False) -> None:
        """Forget how long the seeds have been silent, so that the joiner waits the full time for each again.

        ``is_busy`` turns the shortening of these waits off for good.
        """
        self._silent_since, self.is_busy = inf, self.is_busy or is_busy

    def on_heard(self, crowd: int = 0) -> None:
        """Reset the wait for a seed after an answer or a failed connection.

        If the seed has reported a ``crowd`` of joiners, use the longest wait instead of the shortest.
        """
        self._wait = GROWTH if crowd else FIRST_WAIT

    def wait_in_crowd(self, usual: float, crowd: int) -> float:
        """Return the ``usual`` wait, extended for a seed's ``crowd``, up to half of ``join_timeout``."""
        settings = self._settings
        wanted = usual + settings.join_attempt_timeout * crowd / JOINERS_PER_TIMEOUT
        return min(wanted, longest_wait(settings), settings.join_timeout / 2) if crowd else usual

    def is_progress(self, version: int, crowd: int) -> bool:
        """Return whether a seed reports a crowd of joiners, with a later view or more joiners than before."""
        if not crowd or (version, crowd) <= self._progress:
            return False
        self._progress = version, crowd
        return True
