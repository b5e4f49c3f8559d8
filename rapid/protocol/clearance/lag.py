"""Finds out whether a witness answers this member later than it answers others."""

from collections.abc import Sequence

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint


class Lag:
    """Measures how late the witness's answers to this member list a member that has just joined.

    A delay counts only once the new member is listed; otherwise the platform may have removed it.
    """

    def __init__(self) -> None:
        self._view: Configuration | None = None
        self._omitted: dict[Endpoint, tuple[float, float]] = {}
        """When each unlisted new member was first in the view, and when the last look-up began."""

    def measure(
        self, addresses: Sequence[Endpoint], view: Configuration | None, asked_at: float, now: float
    ) -> float:
        """Record a successful look-up, and return how many seconds late it lists a new member."""
        before, self._view = self._view, view
        if view is None or before is None or view.cluster_id != before.cluster_id:
            self._omitted = {}
            return 0.0
        if view is not before:
            self._omitted |= {one: (now, now) for one in view.endpoints if one not in before}
        omitted = self._omitted.items()
        self._omitted = {
            one: (first, asked_at) for one, (first, _) in omitted if one in view and one not in addresses
        }
        return max((last - first for one, (first, last) in omitted if one in addresses), default=0.0)
