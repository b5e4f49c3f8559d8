"""Limits the number of connections and streams by the file descriptors of the process."""

import asyncio
import os
from collections import Counter
from typing import NamedTuple

from rapid.overlay.member import Endpoint

MAX_INBOUND = 640
"""The most streams from peers, however many file descriptors there are, because gRPC buffers a frame of
each."""
MAX_CONNECTIONS = 2560
"""The most connections from peers. Joiners beyond ``MAX_INBOUND`` wait on theirs for their turn.
One that is turned away backs off, and may need a view change of its own."""
MAX_OUTBOUND = 2048
"""The most streams to peers."""
MAX_CLIENTS = 4096
"""The most connections that a member keeps for clients. A new view reaches that many within 2 s."""
MIN_RESERVE = 48
"""The fewest descriptors reserved for the rest of the process. A quarter is reserved when that is more."""
MIN_STREAMS = 8
"""The fewest streams allowed in each direction, however few descriptors there are."""
DEFAULT_DESCRIPTORS = 1024
"""The number of descriptors assumed where the system does not report a limit."""

NEW_ENDPOINTS_LIMIT = 32
"""How many streams may be opened at the same time to endpoints that were never reached."""
KNOWN_ENDPOINTS_LIMIT = 128
"""How many streams may be opened at the same time to endpoints that were reached before."""
SEEDS_LIMIT = 128
"""How many streams may be opened at the same time to seeds that were never reached. A joiner may ask all its
seeds at once, and a dead one holds its place for 6 s."""
REMEMBERED_LIMIT = 4096
"""How many reached endpoints are remembered."""


class Capacity(NamedTuple):
    """A member's limits on streams and connections. Members in one process share its file descriptors."""

    inbound: int
    """The most streams from peers."""
    connections: int
    """The most connections from peers and clients. It exceeds ``inbound`` and the room for clients, so that a
    new peer can be told to wait, and a new client gets a view."""
    outbound: int
    """The most streams to peers. Each has a connection of its own."""
    calls: int
    """The most streams of calls in each direction. They count towards ``inbound`` and ``outbound``, and are
    half of ``inbound``, so that the other half always remains for the protocol."""


def capacity(descriptors: int | None = None) -> Capacity:
    """Return the limits for this number of file descriptors, by default the current limit of the process."""
    if descriptors is None:
        descriptors = descriptor_limit()
    half = max(MIN_STREAMS, (descriptors - max(MIN_RESERVE, descriptors // 4)) // 2)
    inbound = max(MIN_STREAMS, min(MAX_INBOUND, half * 4 // 5))
    connections = min(MAX_CONNECTIONS + MAX_CLIENTS, 2 * half)
    outbound = max(MIN_STREAMS, min(MAX_OUTBOUND, half * 2 // 3))
    return Capacity(inbound, connections, outbound, inbound // 2)


def descriptor_limit() -> int:
    """Return how many file descriptors this process may have open at the same time."""
    if not hasattr(os, "sysconf"):  # only Unix has it
        return DEFAULT_DESCRIPTORS
    limit = os.sysconf("SC_OPEN_MAX")
    # "unlimited" becomes a number that is never reached
    return limit if 0 <= limit < 1 << 20 else 1 << 20


class Openings:
    """Limits how many streams are opened at the same time.

    Endpoints that were never reached have a limit of their own, so that they cannot delay streams to the
    others. So do the ``seeds`` among them, because a list may keep many dead hosts.
    """

    def __init__(self, stats: Counter[str]) -> None:
        self.seeds: frozenset[Endpoint] = frozenset()
        self._stats = stats
        self._for_seeds = asyncio.Semaphore(SEEDS_LIMIT)
        self._for_new = asyncio.Semaphore(NEW_ENDPOINTS_LIMIT)
        self._for_known = asyncio.Semaphore(KNOWN_ENDPOINTS_LIMIT)
        self._known: dict[Endpoint, None] = {}

    def to(self, endpoint: Endpoint) -> asyncio.Semaphore:
        """Return the semaphore to hold while a stream to this endpoint is opened."""
        for_unknown = self._for_seeds if endpoint in self.seeds else self._for_new
        semaphore = self._for_known if endpoint in self._known else for_unknown
        if semaphore.locked():
            self._stats["streams_delayed"] += 1
        return semaphore

    def opened(self, endpoint: Endpoint) -> None:
        """Remember that this endpoint was reached."""
        self._known.pop(endpoint, None)
        if len(self._known) >= REMEMBERED_LIMIT:
            del self._known[next(iter(self._known))]
        self._known[endpoint] = None
