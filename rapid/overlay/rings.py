"""K rings of the members, each a pseudo-random order of its own (paper section 4.1)."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, repeat
from operator import itemgetter
from struct import Struct, pack, unpack

from xxhash import xxh64_digest, xxh64_intdigest

from rapid.overlay.member import Endpoint
from rapid.overlay.steps import AT_ONCE, Work, complete

BACKWARD_LIMIT = 32
"""The largest cluster that :func:`backward_ring` examines. Beyond it, the chance of needing one is below
1e-12."""
BLOCK = 32
"""The number of endpoints in a new block. A block is split when it has twice as many."""
SPARSE = 8
"""A ring is divided anew when its blocks average less than one in this many of :data:`BLOCK` endpoints."""
_PORT = Struct("<i")
_HALF = 1 << 63
_MASK = (1 << 64) - 1


@lru_cache(maxsize=1 << 15)
def ring_keys(endpoint: Endpoint, k: int) -> tuple[int, ...]:
    """Return an endpoint's sort keys for rings 0 to k - 1, as signed 64-bit numbers.

    ``XXH64(host, seed=ring) * 31 + XXH64(port as int32 little-endian, seed=ring)``, wrapped: the
    order of the protocol's first implementation, so that rings can be compared with it.
    """
    parts = zip(_host_parts(endpoint.host, k), _port_parts(endpoint.port, k), strict=True)
    return tuple([(host + port + _HALF & _MASK) - _HALF for host, port in parts])


# many members share a port or a host, so the two parts of a key are cached separately
@lru_cache(maxsize=1 << 10)
def _host_parts(host: str, k: int) -> tuple[int, ...]:
    name = host.encode()
    return tuple([31 * xxh64_intdigest(name, ring) for ring in range(k)])


@lru_cache(maxsize=1 << 10)
def _port_parts(port: int, k: int) -> tuple[int, ...]:
    number = _PORT.pack(port)
    return tuple([xxh64_intdigest(number, ring) for ring in range(k)])


def key_columns(endpoints: Sequence[Endpoint], k: int) -> Iterator[Sequence[int]]:
    """Yield the keys of these endpoints for one ring after the other.

    For many endpoints this is several times faster than :func:`ring_keys`, and does not fill its cache.
    """
    if len(endpoints) <= AT_ONCE:
        rows = [ring_keys(endpoint, k) for endpoint in endpoints]
        yield from zip(*rows, strict=True) if rows else repeat((), k)
        return
    names, numbers = zip(*endpoints, strict=True)
    hosts = _hash_column(list(map(str.encode, names)), k)
    ports = _hash_column(list(map(_PORT.pack, numbers)), k)
    for host_parts, port_parts in zip(hosts, ports, strict=True):
        lanes = (31 * host_parts + port_parts).to_bytes(16 * len(endpoints))
        low_halves = array("q", lanes)[1::2]  # dropping the high halves wraps the keys
        yield unpack(f">{len(endpoints)}q", low_halves)


def _hash_column(parts: list[bytes], k: int) -> Iterator[int]:
    """Yield the hashes of these parts for each ring, side by side in one integer with 128 bits for each.

    One multiplication or addition then serves all endpoints, and no carry reaches a neighbour.
    """
    # most clusters have one port, or one host
    copies = len(parts) if len(set(parts)) == 1 else 1
    hashed = parts[::copies]
    for ring in range(k):
        yield int.from_bytes(bytes(8).join(list(map(xxh64_digest, hashed, repeat(ring))) * copies))


class Block:
    """A stretch of a ring: keys in ascending order and the endpoint at each; ties by endpoint."""

    __slots__ = ("endpoints", "keys")

    def __init__(self, keys: array[int], endpoints: list[Endpoint]) -> None:
        self.keys = keys
        self.endpoints = endpoints

    def place(self, key: int, endpoint: Endpoint) -> int:
        """Return the endpoint's index, or the index at which it would be inserted."""
        keys = self.keys
        at = bisect_left(keys, key)
        if at < len(keys) and keys[at] == key and self.endpoints[at] < endpoint:
            return bisect_left(self.endpoints, endpoint, at, bisect_right(keys, key, at))
        return at

    def split(self) -> list[Block]:
        """Divide this block into blocks of about :data:`BLOCK` endpoints. Equal keys stay together."""
        keys, blocks, start = self.keys, [], 0
        while len(keys) - start >= 2 * BLOCK:
            end = bisect_right(keys, keys[start + BLOCK - 1], start)
            if end == len(keys):
                break
            blocks.append(Block(keys[start:end], self.endpoints[start:end]))
            start = end
        return [*blocks, Block(keys[start:], self.endpoints[start:])] if blocks else [self]


class Ring:
    """One immutable ring, in blocks. A changed ring shares the unchanged blocks with its predecessor.

    Only an empty ring has an empty block. ``bounds`` has the lowest possible key of each block but the first.
    """

    __slots__ = ("blocks", "bounds", "size")

    def __init__(self, blocks: list[Block], bounds: list[int], size: int) -> None:
        self.blocks = blocks
        self.bounds = bounds
        self.size = size

    @classmethod
    def of(cls, keys: array[int], endpoints: list[Endpoint]) -> Ring:
        """Build a ring from keys in ascending order and the endpoint at each."""
        blocks = Block(keys, endpoints).split()
        return cls(blocks, [block.keys[0] for block in blocks[1:]], len(keys))

    @property
    def keys(self) -> array[int]:
        """A copy of all keys."""
        return array("q", b"".join([block.keys for block in self.blocks]))

    @property
    def endpoints(self) -> list[Endpoint]:
        """A copy of all endpoints."""
        endpoints: list[Endpoint] = []
        for block in self.blocks:
            endpoints += block.endpoints
        return endpoints

    def locate(self, key: int) -> int:
        """Return the index of the block that this key belongs to."""
        return bisect_right(self.bounds, key)

    def successor(self, key: int, endpoint: Endpoint) -> Endpoint | None:
        """Return the next endpoint on the ring, or None if there is no other."""
        number = bisect_right(self.bounds, key)
        block = self.blocks[number]
        at, endpoints = block.place(key, endpoint), block.endpoints
        if at < len(endpoints) and endpoints[at] == endpoint:
            at += 1
        if at == len(endpoints):
            at, endpoints = 0, self.blocks[(number + 1) % len(self.blocks)].endpoints
        return endpoints[at] if endpoints and endpoints[at] != endpoint else None

    def predecessor(self, key: int, endpoint: Endpoint) -> Endpoint | None:
        """Return the previous endpoint on the ring, or None if there is no other."""
        number = bisect_right(self.bounds, key)
        block = self.blocks[number]
        at = block.place(key, endpoint)
        endpoints = block.endpoints if at else self.blocks[number - 1].endpoints
        return endpoints[at - 1] if endpoints and endpoints[at - 1] != endpoint else None

    def predecessors(self, key: int, endpoint: Endpoint) -> Iterator[Endpoint]:
        """Iterate over the other endpoints, backwards from this one, which must be on the ring."""
        number = bisect_right(self.bounds, key)
        own = self.blocks[number]
        at = own.place(key, endpoint)
        others = (self.blocks[number - back].endpoints for back in range(1, len(self.blocks)))
        stretches = chain([own.endpoints[:at]], others, [own.endpoints[at + 1 :]])
        return chain.from_iterable(map(reversed, stretches))

    def changed(self, removed: Iterable[tuple[int, Endpoint]], added: Iterable[tuple[int, Endpoint]]) -> Ring:
        """Return a ring without ``removed``, which must be on this one, and with ``added``.

        Both are (key, endpoint) pairs; an endpoint in both stays. Only the blocks that change are copied.
        """
        blocks, bounds, size = self.blocks[:], self.bounds, self.size
        copied: dict[int, Block] = {}
        for edits, adds in ((removed, False), (added, True)):
            for key, endpoint in edits:
                number = bisect_right(bounds, key)
                block = copied.get(number)
                if block is None:
                    block = copied[number] = Block(blocks[number].keys[:], blocks[number].endpoints[:])
                    blocks[number] = block
                at = block.place(key, endpoint)
                if adds:
                    block.keys.insert(at, key)
                    block.endpoints.insert(at, endpoint)
                    size += 1
                else:
                    del block.keys[at], block.endpoints[at]
                    size -= 1
        uneven = [number for number, block in copied.items() if not 0 < len(block.keys) < 2 * BLOCK]
        if uneven:
            bounds = bounds[:]
            for number in sorted(uneven, reverse=True):
                if blocks[number].keys:
                    blocks[number : number + 1] = parts = blocks[number].split()
                    bounds[number:number] = [part.keys[0] for part in parts[1:]]
                elif bounds:
                    del blocks[number], bounds[max(number - 1, 0)]
        ring = Ring(blocks, bounds, size)
        return Ring.of(ring.keys, ring.endpoints) if SPARSE * size < BLOCK * len(bounds) else ring


def rings_of(endpoints: Iterable[Endpoint], k: int) -> tuple[Ring, ...]:
    """Return the K rings of these endpoints."""
    return complete(make_rings(list(endpoints), k))


def make_rings(endpoints: Sequence[Endpoint], k: int) -> Work[tuple[Ring, ...]]:
    """Build the K rings of these endpoints."""
    rings = []
    for column in key_columns(endpoints, k):
        yield len(endpoints) // 2
        keys, ordered = _sort_by_keys(list(column), endpoints)
        rings.append(Ring.of(array("q", pack(f"{len(keys)}q", *keys)), list(ordered)))
        yield len(endpoints)
    return tuple(rings)


def _sort_by_keys(keys: list[int], endpoints: Sequence[Endpoint]) -> tuple[Sequence[int], Sequence[Endpoint]]:
    """Return the keys in ascending order and the endpoint at each; ties by endpoint."""
    if len(keys) < 2:
        return keys, endpoints
    places = sorted(range(len(keys)), key=keys.__getitem__)
    if len(set(keys)) < len(keys):  # collisions are very rare unless they are crafted
        places.sort(key=lambda at: (keys[at], endpoints[at]))
    pick = itemgetter(*places)
    return pick(keys), pick(endpoints)


def change_rings(
    rings: Sequence[Ring], removed: Sequence[Endpoint], added: Sequence[Endpoint]
) -> Work[tuple[Ring, ...]]:
    """Return the rings without ``removed``, which must be on them, and with ``added``."""
    changed = []
    k = len(rings)
    for ring, fewer, more in zip(rings, key_columns(removed, k), key_columns(added, k), strict=True):
        changed.append(ring.changed(zip(fewer, removed, strict=True), zip(more, added, strict=True)))
        yield 2 * (len(removed) + len(added))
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
