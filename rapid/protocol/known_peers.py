"""The addresses of present and former members, which this process may trust and contact."""

from collections.abc import Iterable

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint

PAST_LIMIT = 4096
"""The maximum number of remembered former members."""


class KnownPeers:
    """Remembers the members of earlier views."""

    def __init__(self) -> None:
        self._past: dict[Endpoint, None] = {}

    def on_installed(self, before: Configuration | None, after: Configuration) -> None:
        """Remember the members that the new view no longer has."""
        if before is None or before is after:
            return
        for endpoint in before.absent_from(after):
            self._past.pop(endpoint, None)
            self._past[endpoint] = None
        while len(self._past) > PAST_LIMIT:
            del self._past[next(iter(self._past))]

    def include(self, endpoint: Endpoint, view: Configuration | None, seeds: Iterable[Endpoint]) -> bool:
        """Return whether this is the address of a present or former member, or of a seed."""
        takes_part = view is not None and view.participant(endpoint) is not None
        return takes_part or endpoint in self._past or endpoint in seeds
