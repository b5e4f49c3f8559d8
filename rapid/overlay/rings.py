"""The K rings that decide who observes whom (paper section 4.1).

Ring r is the list of all members, sorted by a hash of their addresses with the seed r. On each ring, a member
is observed by the next member and observes the previous one::

    ring = sorted(endpoints, key=lambda endpoint: (ring_keys(endpoint, k)[r], endpoint))
    observer = ring[(ring.index(member) + 1) % len(ring)]
    subject = ring[ring.index(member) - 1]

So every member computes the same K observers for each member, and a join or a removal changes only the
neighbours' edges. :func:`backward_ring` is our one addition, for small clusters.

:class:`Ring` stands for that sorted list. ``ring_storage.py`` makes it fast in large clusters.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import repeat

from xxhash import xxh64_intdigest

from rapid.overlay.member import Endpoint
from rapid.overlay.ring_storage import BLOCK, HALF, PORT, Ring, pack_keys, sort_by_keys
from rapid.overlay.steps import AT_ONCE, Work, complete

BACKWARD_LIMIT = 32
"""The largest cluster that :func:`backward_ring` examines. Beyond it, the chance of needing one is below
1e-12."""
_MASK = (1 << 64) - 1


@lru_cache(maxsize=1 << 15)
def ring_keys(endpoint: Endpoint, k: int) -> tuple[int, ...]:
    """Return an endpoint's sort keys for rings 0 to k - 1, as signed 64-bit numbers.

    ``XXH64(host, seed=ring) * 31 + XXH64(port as int32 little-endian, seed=ring)``, wrapped: the
    order of the protocol's first implementation, so that rings can be compared with it.
    """
    parts = zip(_host_parts(endpoint.host, k), _port_parts(endpoint.port, k), strict=True)
    return tuple([(host + port + HALF & _MASK) - HALF for host, port in parts])


def rings_of(endpoints: Iterable[Endpoint], k: int) -> tuple[Ring, ...]:
    """Return the K rings of these endpoints."""
    return complete(make_rings(list(endpoints), k))


# many members share a port or a host, so the two parts of a key are cached separately
@lru_cache(maxsize=1 << 10)
def _host_parts(host: str, k: int) -> tuple[int, ...]:
    name = host.encode()
    return tuple([31 * xxh64_intdigest(name, ring) for ring in range(k)])


@lru_cache(maxsize=1 << 10)
def _port_parts(port: int, k: int) -> tuple[int, ...]:
    number = PORT.pack(port)
    return tuple([xxh64_intdigest(number, ring) for ring in range(k)])


def key_columns(endpoints: Sequence[Endpoint], k: int) -> Iterator[Sequence[int]]:
    """Iterate over the rings, with the keys of these endpoints on each."""
    if len(endpoints) <= AT_ONCE // 8:
        rows = [ring_keys(endpoint, k) for endpoint in endpoints]
        return zip(*rows, strict=True) if rows else repeat((), k)
    return pack_keys(endpoints, k)


def make_rings(endpoints: Sequence[Endpoint], k: int) -> Work[tuple[Ring, ...]]:
    """Build the K rings of these endpoints. Of large rings only the first is sorted, which orders a view."""
    size, endpoints, rings = len(endpoints), tuple(endpoints), list[Ring]()
    for keys in key_columns(endpoints, k):
        yield size // 2
        if rings and size > AT_ONCE:
            rings.append(Ring.unsorted(keys, endpoints))
            yield size // 2
        else:
            rings.append(Ring.of(*sort_by_keys(list(keys), endpoints, list(range(size)))))
            yield size
    return tuple(rings)


def change_rings(
    rings: Sequence[Ring], removed: Sequence[Endpoint], added: Sequence[Endpoint]
) -> Work[tuple[Ring, ...]]:
    """Return the rings without ``removed``, which must be on them, and with ``added``."""
    changed = []
    k, size, edits = len(rings), rings[0].size, len(removed) + len(added)
    sorting = min(size, BLOCK * edits) if size > AT_ONCE else 0  # each edit may be the first use of a block
    for ring, fewer, more in zip(rings, key_columns(removed, k), key_columns(added, k), strict=True):
        changed.append(ring.changed(zip(fewer, removed, strict=True), zip(more, added, strict=True)))
        yield 2 * edits + sorting
    return tuple(changed)


def backward_ring(rings: Sequence[Ring]) -> int | None:
    """Return the ring on which members are observed by their predecessors, or None if none is needed.

    In a small cluster one process may follow a member on every ring. A sole observer's report removes nobody,
    so that member could never be removed. Reversing one ring gives each member two observers. All members
    compute the same ring.
    """
    size = rings[0].size
    if not 3 <= size <= BACKWARD_LIMIT or len(rings) < 2:
        return None
    after: dict[Endpoint, list[Endpoint]] = {endpoint: [] for endpoint in rings[0].endpoints}
    before: dict[Endpoint, list[Endpoint]] = {endpoint: [] for endpoint in rings[0].endpoints}
    for ring in rings:
        endpoints = ring.endpoints
        for at, endpoint in enumerate(endpoints):
            follower = endpoints[(at + 1) % size]
            after[endpoint].append(follower)
            before[follower].append(endpoint)
    if all(len(set(observers)) > 1 for observers in after.values()):
        return None
    for number in reversed(range(len(rings))):
        turned = (
            {*observers[:number], *observers[number + 1 :], before[endpoint][number]}
            for endpoint, observers in after.items()
        )
        if all(len(observers) > 1 for observers in turned):
            return number
    return None
