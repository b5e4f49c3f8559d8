"""The joiners whose requests this member has forwarded to their observers."""

from collections.abc import Hashable
from math import inf
from typing import NamedTuple

from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member, NodeId

RELAYS = 4096
"""How many requests are forwarded per ``PERIOD``. Anyone may send them, and each goes to many members."""
PERIOD = 1.0
"""The length of a rate-limiting period, in seconds."""
ROOM = 32 * 1024 * 1024
"""The memory budget for relayed joiners, in bytes."""


class RelayedJoiner(NamedTuple):
    """A joiner whose request this member passes to its observers in the view ``version``."""

    member: Member
    version: int
    token: Hashable | None


class JoinRelay:
    """Remembers the joiners whose requests this member passes to their observers, to answer them later.

    A newer process replaces an older one at the same address.
    """

    def __init__(self, room: int = ROOM) -> None:
        self._relayed: dict[Endpoint, RelayedJoiner] = {}
        self._room = room
        self._relays = 0
        self._period_ends = -inf

    def relayed(self, endpoint: Endpoint, node_id: NodeId) -> RelayedJoiner | None:
        """Return the relayed joiner with this endpoint and node id, or None."""
        relayed = self._relayed.get(endpoint)
        return relayed if relayed is not None and relayed.member.node_id == node_id else None

    def add(self, relayed: RelayedJoiner, now: float, *, forwarded: bool = True) -> bool:
        """Record a joiner. Return False if the rate limit or the memory budget rejects it.

        A rejected joiner asks its observers directly. A request that is not ``forwarded`` to other members
        takes memory but does not count against ``RELAYS``.
        """
        if now >= self._period_ends:
            self._relays, self._period_ends = 0, now + PERIOD
        if forwarded and self._relays >= RELAYS:
            return False
        endpoint = relayed.member.endpoint
        before = self._relayed.get(endpoint)
        freed = memory_size.of_joiner(before.member) if before is not None else 0
        grown = memory_size.of_joiner(relayed.member) - freed
        if grown > self._room:
            return False
        self._room -= grown
        self._relays += forwarded
        self._relayed[endpoint] = relayed
        return True

    def take(self, version: float) -> list[RelayedJoiner]:
        """Remove and return the joiners that asked in an epoch before ``version``, in order of arrival."""
        taken = [relayed for relayed in self._relayed.values() if relayed.version < version]
        for relayed in taken:
            self._room += memory_size.of_joiner(relayed.member)
            del self._relayed[relayed.member.endpoint]
        return taken
