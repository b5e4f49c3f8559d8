"""The wire format of published messages.

Two blocks exchange batches: a request holds messages, and its response is a batch without any. An empty batch
serves as a greeting and as a poll. Little-endian::

    origin: u64   session: u64   addressee: u64   first: u64   flags: u8   count: u32
    count lengths: u32   count payloads

Another format needs another service name.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from rapid.errors import WireError

LISTENS = 1
"""The block has a handler, and wants published messages."""
LAST = 2
"""The block ends, and no message follows this batch."""
FINAL = 4
"""The member leaves, and no block follows the one that has ended."""
EARLY = 8
"""A copy that is not confirmed, and so may be lost. It is taken only where it leaves no gap."""
ALARMS = 16
"""The sender raises an alarm for a listener that lacks its messages, so only its neighbours need poll it."""
MOVED = 32
"""The sender has listened in another cluster, whose messages the addressee lacks. 0.3.0 ignores it."""

_HEADER = struct.Struct("<QQQQBI")


class Batch(NamedTuple):
    """Consecutive messages of one block."""

    origin: int
    """The random identity of the sequence of numbers, which the sender's blocks of one name share."""
    session: int
    """The random identity of the sending block; 0 in a batch of the ledger."""
    addressee: int
    """The session of the block that may take the messages, or 0 while it is unknown."""
    first: int
    """The number of the first message. The addressee will get none with a lower number."""
    flags: int
    payloads: Sequence[bytes] = ()

    def encode(self) -> bytes:
        return b"".join(self.encode_apart())

    def encode_apart(self) -> tuple[bytes, bytes]:
        """Return the head and the rest. A single payload is not copied, so listeners share a large one."""
        count = len(self.payloads)
        head = _HEADER.pack(*self[:5], count) + struct.pack(f"<{count}I", *map(len, self.payloads))
        return (head, self.payloads[0]) if count == 1 else (b"", b"".join([head, *self.payloads]))

    @classmethod
    def decode(cls, data: bytes) -> Batch:
        """Return the batch in these bytes, or raise :class:`WireError`."""
        try:
            origin, session, addressee, first, flags, count = _HEADER.unpack_from(data)
            lengths = struct.unpack_from(f"<{count}I", data, _HEADER.size)
        except struct.error as error:
            raise WireError("call") from error
        bounds = list(accumulate(lengths, initial=_HEADER.size + 4 * count))
        if bounds[-1] != len(data):
            raise WireError("call")
        payloads = [data[start:end] for start, end in pairwise(bounds)]
        return cls(origin, session, addressee, first, flags, payloads)
