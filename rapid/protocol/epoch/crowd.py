"""The joiners that have asked this process for admission, and are not in its view yet.

The first 16 joiners go to their observers. An observer that has a crowd, or observes as many joiners, before
it has reported one adds that joiner to the crowd, because a view of only these would discard the trees of all
others.

If a crowd took over 2 s to gather, its seed treats further joiners as part of it, for four times that long. A
seed that starts with the crowd announces its joiners to the founder, and passes them on.
"""

from collections.abc import Hashable, Iterable
from math import inf
from typing import NamedTuple

from rapid.overlay.member import Endpoint, Member
from rapid.protocol.messages import JoinRequest

CROWD = 16
"""With more joiners than this, a seed delegates their probes. Fewer join as in the paper."""
LIMIT = 1 << 15
"""The maximum number of remembered joiners. A further one replaces the oldest."""
CONNECTING = 4
"""How long an admitted crowd takes to open its connections, as a multiple of its gathering time."""


def needs_no_alerts(joiners: int) -> bool:
    """Return whether a proposal admits a mass join, so that voters adopt it without seeing its alerts.

    One voter makes all alerts of a mass join, so they prove no more than its proposal. They cost far more,
    and arrive in pieces, of which another voter would propose the first.
    """
    return joiners > CROWD


class Arrival(NamedTuple):
    """A joiner's last request, its connection, and when it arrived."""

    request: JoinRequest
    token: Hashable | None
    at: float


class Crowd:
    """Remembers each joiner until it is admitted, or has been silent for ``lifetime`` seconds.

    A crowd that took over ``slow`` seconds to gather still counts while its members connect. They are too
    busy to be observers, so its stragglers are verified by one probe too, and wait as patiently.
    """

    def __init__(self, lifetime: float, slow: float = inf) -> None:
        self._lifetime, self._slow = lifetime, slow
        self._arrivals: dict[Endpoint, Arrival] = {}
        """Oldest first."""
        self._admitted, self._counts_until = 0, -inf

    @property
    def mass_join_size(self) -> int:
        """The number of joiners, or 0 while they are too few to be a crowd."""
        count = len(self._arrivals) + self._admitted
        return count if count > CROWD else 0

    def add(self, request: JoinRequest, token: Hashable | None, now: float) -> bool:
        """Record a request, and return whether its sender is new."""
        arrivals = self._arrivals
        if now >= self._counts_until:
            self._admitted = 0
        while (first := next(iter(arrivals.values()), None)) is not None and (
            first.at + self._lifetime <= now or len(arrivals) >= LIMIT
        ):
            del arrivals[first.request.sender]
        known = arrivals.pop(request.sender, None)
        arrivals[request.sender] = Arrival(request, token, now)
        return known is None or known.request.node_id != request.node_id

    def arrivals(self) -> list[Arrival]:
        return list(self._arrivals.values())

    def remove_admitted(self, members: Iterable[Member], now: float) -> None:
        """Forget the joiners that are members now."""
        if self._arrivals:
            asked = [one.at for member in members if (one := self._arrivals.pop(member.endpoint, None))]
            asked = [at for at in asked if now < at + self._lifetime]  # only add() drops silent joiners
            if len(asked) > CROWD and (gathering := now - min(asked)) > self._slow:
                self._admitted, self._counts_until = len(asked), now + CONNECTING * gathering

    def clear(self) -> None:
        self._arrivals, self._admitted = {}, 0
