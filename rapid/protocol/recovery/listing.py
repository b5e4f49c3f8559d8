"""The witness's answers: the addresses at which the platform lets replicas run."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.lease.drift import at_least, at_most
from rapid.settings import Settings

DEFAULT_WAIT, SHORTEST_WAIT = 7, 4
"""How long an address must be unlisted, in :func:`wait_unit`."""
VALIDITY = 0.6
"""The fraction of that wait for which a member relies on being listed. The rest covers its last lease, and
the lag between its answers and those of the others."""
STEADY = 0.4
"""The fraction of that wait for which others may overlook a listing, between two answers or by their lag."""
LAG = 0.2
"""The fraction of that wait by which the answers of two members may lag behind each other."""
LOOKUPS = 14
"""How often a member asks during one wait."""


def wait_unit(settings: Settings) -> float:
    """Return the seconds that a lease, or two searches for other clusters, may take."""
    return max(settings.lease, 2 * settings.probe_interval)


def wait_for_lag(lag: float, settings: Settings) -> float:
    """Return the shortest wait that tolerates a lag of these seconds."""
    return max(lag / LAG, (lag + settings.lease) / (1 - VALIDITY))


class Listing:
    """Remembers the answers of the last ``wait`` seconds.

    Only an unbroken series of answers that list this member is evidence against others: an address may have
    been listed just while a look-up failed. ``addresses`` is the latest answer that lists this member.
    """

    def __init__(self, me: Endpoint, wait: float) -> None:
        self._me = me
        self.wait = wait
        self.addresses: tuple[Endpoint, ...] = ()
        self.recent: dict[Endpoint, float] = {}
        """The addresses that are not *dropped*, with the time of the last answer that had each."""
        self.is_informed = False
        """Whether the unbroken series spans the last ``wait`` seconds."""
        self.was_interrupted = False
        """Whether the series was broken since the last lapse."""
        self._since = inf
        """When the series began."""
        self._until = self._answered_at = -inf
        self._present_since = inf
        """Since when no answer has omitted this member."""
        self._steady_until = inf
        """The end of the validity of the last listing that others cannot have overlooked."""

    def is_listed(self, now: float) -> bool:
        """Return whether this member may still rely on being listed."""
        return now < self._until

    def record(self, addresses: Sequence[Endpoint], asked_at: float, now: float) -> bool:
        """Record the answer to a look-up that began at ``asked_at``; return whether it ends a *lapse*."""
        self.recent.update(dict.fromkeys(addresses, now))
        horizon, until = asked_at - at_least(self.wait), asked_at + at_most(VALIDITY * self.wait)
        is_valid, had_lapsed = self._me in addresses and now < until, not self.is_listed(now)
        if is_valid or had_lapsed:  # after a lapse the whole wait begins anew
            self.recent = {address: at for address, at in self.recent.items() if at > horizon}
        if addresses and self._me not in addresses:
            self._present_since, self._until = inf, min(self._until, self._steady_until)
        if had_lapsed or not is_valid or now > self._answered_at + STEADY * self.wait:
            self._since, self.is_informed, self.was_interrupted = inf, False, not had_lapsed
        if not is_valid:
            return False
        self._since, self._present_since = min(self._since, now), min(self._present_since, now)
        if asked_at >= self._present_since + STEADY * self.wait:
            self._steady_until = until
        self.addresses, self._until, self._answered_at = tuple(addresses), until, now
        self.is_informed = self._since <= horizon
        return had_lapsed
