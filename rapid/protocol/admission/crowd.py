"""The joiners that have asked this process for admission, and are not in its view yet."""

from __future__ import annotations

from collections.abc import Hashable
from typing import NamedTuple

from rapid.overlay.cut import Cut
from rapid.overlay.member import LEVEL_ANNOUNCED_CROWDS, Endpoint
from rapid.protocol.messages import JoinRequest

CROWD = 16
"""With more joiners than this, a seed delegates their probes. Fewer join as in the paper."""
LIMIT = 1 << 15
"""The maximum number of remembered joiners. A further one replaces the oldest."""


def needs_no_alerts(joiners: int, level: int) -> bool:
    """Return whether a proposal admits a mass join, so that voters adopt it without seeing its alerts.

    One voter makes all alerts of a mass join, so they prove no more than its proposal. They cost far more,
    and arrive in pieces, of which another voter would propose the first.
    """
    return joiners > CROWD and level >= LEVEL_ANNOUNCED_CROWDS


class Arrival(NamedTuple):
    """A joiner's last request, its connection, and when it arrived."""

    request: JoinRequest
    token: Hashable | None
    at: float


class Crowd:
    """Remembers each joiner until it is admitted, or has been silent for ``lifetime`` seconds."""

    def __init__(self, lifetime: float) -> None:
        self._lifetime = lifetime
        self._arrivals: dict[Endpoint, Arrival] = {}
        """Oldest first."""

    @property
    def size(self) -> int:
        """The number of joiners, or 0 while they are too few to be a crowd."""
        return len(self._arrivals) if len(self._arrivals) > CROWD else 0

    def add(self, request: JoinRequest, token: Hashable | None, now: float) -> bool:
        """Record a request, and return whether its sender is new."""
        arrivals = self._arrivals
        while (first := next(iter(arrivals.values()), None)) is not None and (
            first.at + self._lifetime <= now or len(arrivals) >= LIMIT
        ):
            del arrivals[first.request.sender]
        known = arrivals.pop(request.sender, None)
        arrivals[request.sender] = Arrival(request, token, now)
        return known is None or known.request.node_id != request.node_id

    def arrivals(self) -> list[Arrival]:
        return list(self._arrivals.values())

    def remove_admitted(self, cut: Cut) -> None:
        """Forget the joiners that this cut admits."""
        if self._arrivals:
            for member in cut.joined:
                self._arrivals.pop(member.endpoint, None)

    def clear(self) -> None:
        self._arrivals = {}
