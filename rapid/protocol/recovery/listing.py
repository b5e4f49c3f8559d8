"""What a witness has said: the addresses at which the platform lets replicas run."""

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
LOOKUPS = 14
"""How often a member asks during one wait."""


def wait_unit(settings: Settings) -> float:
    """Return the seconds that a lease, or two searches for other clusters, may take."""
    return max(settings.lease, 2 * settings.probe_interval)


class Listing:
    """Remembers the answers of the last ``wait`` seconds.

    Only an answer that lists this member counts as evidence against others, so an empty or failed one drops
    nobody. ``addresses`` is the latest of those.
    """

    def __init__(self, me: Endpoint, wait: float) -> None:
        self._me = me
        self.wait = wait
        self.addresses: tuple[Endpoint, ...] = ()
        self.recent: dict[Endpoint, float] = {}
        """The addresses that are not *dropped*, with the time of the last answer that had each."""
        self.is_informed = False
        """Whether this member has been listed throughout the last ``wait`` seconds."""
        self._since = self._until = -inf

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
        if not is_valid:
            self.is_informed &= not had_lapsed
            return False
        self._since = now if had_lapsed else self._since
        self.addresses, self._until, self.is_informed = tuple(addresses), until, self._since <= horizon
        return had_lapsed
