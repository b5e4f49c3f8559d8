"""Packed keys and lazily sorted blocks: the rings of ``rings.py``, made fast for large clusters.

Every member builds K rings when it joins, and changes them with each view. Plain sorted lists give the same
rings, and are as fast for 100 members, but they block the event loop of a large cluster. Measured in
milliseconds of CPU time, with K = 10:

======= ===== =========== ========== ===========
members build plain lists remove ten plain lists
======= ===== =========== ========== ===========
100     0.8   1.0         0.17       0.08
2,000   6.6   38          0.27       0.31
10,000  37    294         0.31       3.0
======= ===== =========== ========== ===========
"""

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, repeat
from operator import itemgetter
from struct import Struct, pack
from typing import Any

from xxhash import xxh64_digest, xxh64_intdigest

from rapid.overlay.member import Endpoint

BLOCK = 32
"""The number of endpoints in a new block. A block is split when it has twice as many."""
SPARSE = 8
"""A ring is divided into new blocks when its average block is this many times smaller than :data:`BLOCK`."""
PORT = Struct("<i")
"""The encoding of a port for its hash."""
HALF = 1 << 63
"""Keys are signed: they range from ``-HALF`` to ``HALF - 1``."""
_LANE = 9
"""The bytes for each key when many are packed into one integer: eight, and one that absorbs carries."""
type _Source = tuple[Sequence[int], Sequence[Endpoint], bytes]


def pack_keys(endpoints: Sequence[Endpoint], k: int) -> Iterator[Sequence[int]]:
    """Yield the keys of one or more endpoints for one ring after the other.

    For many endpoints this is several times faster than ``ring_keys``, and does not fill its cache.
    """
    hosts = _hash_column(list(map(itemgetter(0), endpoints)), str.encode, 31, k)
    ports = _hash_column(list(map(itemgetter(1), endpoints)), PORT.pack, 1, k)
    for host_parts, port_parts in zip(hosts, ports, strict=True):
        lanes = bytearray((host_parts + port_parts).to_bytes(_LANE * len(endpoints)))
        del lanes[::_LANE]  # dropping the carries wraps the keys
        keys = array("q", lanes)
        if sys.byteorder == "little":
            keys.byteswap()
        yield keys


def _hash_column[T](parts: list[T], encode: Callable[[T], bytes], factor: int, k: int) -> Iterator[int]:
    """Hash the hosts or ports of many endpoints, and yield one large integer for each of the K rings.

    The integer holds every hash times ``factor``, side by side, so one multiplication or addition serves all
    endpoints.
    """
    if parts.count(parts[0]) == len(parts):  # most clusters have one port, or one host
        ones = int.from_bytes((1).to_bytes(_LANE) * len(parts))
        yield from (factor * xxh64_intdigest(encode(parts[0]), ring) * ones for ring in range(k))
        return
    encoded = list(map(encode, parts))
    for ring in range(k):
        yield factor * int.from_bytes(b"\0".join(list(map(xxh64_digest, encoded, repeat(ring)))))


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


class _UnsortedBlock(Block):
    """A block that selects and sorts its endpoints when it is first used.

    A member needs only the blocks around itself and around the members that change, so most blocks of a
    large cluster are never sorted. ``source`` has the keys of the whole ring, the endpoint of each, and the
    number of its block.
    """

    __slots__ = ("_number", "_source")

    def __init__(self, source: _Source, number: int) -> None:
        self._source: _Source | None = source
        self._number = number

    def __getattr__(self, name: str) -> Any:
        # two threads may sort at once, with the same result
        if name in Block.__slots__ and (source := self._source) is not None:
            keys, endpoints, numbers = source
            places, at = [], -1
            while (at := numbers.find(self._number, at + 1)) >= 0:
                places.append(at)
            self.keys, self.endpoints = sort_by_keys(keys, endpoints, places)
            self._source = None
        return object.__getattribute__(self, name)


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

    @classmethod
    def unsorted(cls, keys: Sequence[int], endpoints: Sequence[Endpoint]) -> Ring:
        """Build a ring from keys in any order, and sort nothing yet. The arguments must not change.

        Keys are uniformly distributed, so equal ranges of their highest byte make blocks of similar sizes.
        These have half the usual size, which halves the cost of a first use.
        """
        width = max(1, min(256, 128 * BLOCK // len(endpoints)))
        highest = array("q", keys).tobytes()[7 if sys.byteorder == "little" else 0 :: 8]
        numbers = highest.translate(_number_blocks(width))
        source, used = (keys, endpoints, numbers), [n for n in range(255 // width + 1) if n in numbers]
        bounds = [(number * width << 56) - HALF for number in used[1:]]
        return cls([_UnsortedBlock(source, number) for number in used], bounds, len(endpoints))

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


@lru_cache(maxsize=1)
def _number_blocks(width: int) -> bytes:
    """Return a table from a key's highest byte to its block's number; a block spans ``width`` values."""
    return bytes([(byte ^ 0x80) // width for byte in range(256)])


def sort_by_keys(
    keys: Sequence[int], endpoints: Sequence[Endpoint], places: list[int]
) -> tuple[array[int], list[Endpoint]]:
    """Return the keys at these places in ascending order, and the endpoint of each; ties by endpoint."""
    if len(places) < 2:
        return array("q", [keys[at] for at in places]), [endpoints[at] for at in places]
    places.sort(key=keys.__getitem__)
    ascending = itemgetter(*places)(keys)
    if len(set(ascending)) < len(places):  # collisions are very rare unless they are crafted
        places.sort(key=lambda at: (keys[at], endpoints[at]))
    return array("q", pack(f"{len(places)}q", *ascending)), list(itemgetter(*places)(endpoints))
