"""The witness's answers: the addresses at which the platform lets replicas run."""

from collections.abc import Sequence
from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.lease.drift import at_least, at_most
from rapid.settings import Settings

DEFAULT_WAIT, SHORTEST_WAIT = 7, 4
"""The default and the shortest time for which an address must be unlisted, in :func:`wait_unit`."""
VALIDITY = 0.6
"""The largest fraction of that wait for which a member relies on being listed."""
STEADY = 0.4
"""The fraction of that wait for which others may overlook a listing, between two answers or by their lag."""
LAG = 0.2
"""The fraction of that wait by which the answers of two members may lag behind each other."""
LOOKUPS = 14
"""How often a member asks during one wait."""


def wait_unit(settings: Settings) -> float:
    """Return the unit of the time for which a witness must omit an address before it counts as gone.

    It is at least two probe intervals. It follows the lease up to 2 s, and from 4 s on stays 2 s below it.
    """
    return max(2 * settings.probe_interval, min(settings.lease, 2.0), settings.lease - 2.0)


def listing_validity(wait: float, settings: Settings) -> float:
    """Return the seconds for which a member relies on being listed.

    The rest of ``wait`` covers its last lease, and the lag between its answers and those of the others.
    """
    return min(VALIDITY * wait, (1 - LAG) * wait - settings.lease)


def wait_for_lag(lag: float) -> float:
    """Return the shortest witness ``wait`` that is safe if members' lists differ by ``lag`` seconds."""
    return lag / LAG


class Listing:
    """Keeps the witness's recent lists, to decide if this member may use leases and which replicas are gone.

    This member may use leases only shortly after a list has included it. Another address counts as gone when
    the lists have omitted it for ``wait`` seconds. ``addresses`` is the latest list that includes this
    member. docs/internals/ownership.md has the exact rules.
    """

    def __init__(self, me: Endpoint, wait: float, validity: float) -> None:
        self._me = me
        self.wait = wait
        self.validity = validity
        self.addresses: tuple[Endpoint, ...] = ()
        # Listed
        self._until = -inf
        # Steady
        self._present_since = inf
        """Since when no answer has omitted this member."""
        self._steady_until = inf
        """The end of the validity of the last listing that others cannot have overlooked."""
        # Unchanged
        self._revision: str | None = None
        self.is_unchanged = False
        """Whether the platform has listed this member all the time between its last two valid answers."""
        # Dropped
        self.recent: dict[Endpoint, float] = {}
        """The addresses that are not *dropped*, with the time of the last answer that had each."""
        self.is_informed = False
        """Whether the unbroken *series* of answers spans the last ``wait`` seconds."""
        self.was_interrupted = False
        """Whether the series was broken since the last lapse."""
        self._since = inf
        """When the series began."""
        self._answered_at = -inf

    def is_listed(self, now: float) -> bool:
        """Return whether the witness has listed this member recently enough for it to use leases."""
        return now < self._until

    def record(
        self, addresses: Sequence[Endpoint], asked_at: float, now: float, revision: str | None = None
    ) -> bool:
        """Record the answer to a look-up that began at ``asked_at``.

        Return whether it lists this member for the first time, or again after its last listing has expired.
        """
        until = asked_at + at_most(self.validity)
        is_valid, had_lapsed = self._me in addresses and now < until, not self.is_listed(now)
        self._apply_dropped(addresses, asked_at, now, is_valid=is_valid, had_lapsed=had_lapsed)
        if is_valid:
            self.addresses, self._until = tuple(addresses), until  # Listed
            self._apply_steady(asked_at, now)
            self.is_unchanged, self._revision = revision is not None and revision == self._revision, revision
        elif addresses and self._me not in addresses:
            self._until = min(self._until, self._steady_until)  # Steady: brief listings no longer count
            self._present_since, self._revision = inf, None
        return is_valid and had_lapsed

    def _apply_steady(self, asked_at: float, now: float) -> None:
        """Remember if the witness has listed this member for so long that the others must have seen it."""
        self._present_since = min(self._present_since, now)
        if asked_at >= self._present_since + STEADY * self.wait:
            self._steady_until = self._until

    def _apply_dropped(
        self, addresses: Sequence[Endpoint], asked_at: float, now: float, *, is_valid: bool, had_lapsed: bool
    ) -> None:
        """Forget the addresses that the witness has omitted for ``wait`` seconds.

        Omissions count only during an unbroken series of successful look-ups, which this one extends or ends.
        """
        horizon = asked_at - at_least(self.wait)
        self.recent.update(dict.fromkeys(addresses, now))
        if is_valid or had_lapsed:  # after a lapse the whole wait begins anew
            self.recent = {address: at for address, at in self.recent.items() if at > horizon}
        # an address may have been listed just while a look-up failed, or between two distant answers
        if had_lapsed or not is_valid or now > self._answered_at + STEADY * self.wait:
            self._since, self.is_informed, self.was_interrupted = inf, False, not had_lapsed
        if is_valid:
            self._since, self._answered_at = min(self._since, now), now
            self.is_informed = self._since <= horizon
