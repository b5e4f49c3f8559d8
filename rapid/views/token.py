"""Fencing tokens, by which a resource recognises the writes of an old leader."""

import re
from dataclasses import dataclass
from typing import Self, cast, override

from rapid._base.values import named_in, public_value
from rapid.errors import TokenError
from rapid.overlay.member import ClusterId

_TEXT = re.compile(r"([0-9a-f]{32}):(0|[1-9][0-9]{0,19})")
_LOCK_TEXT = re.compile(_TEXT.pattern + r"\.([1-9][0-9]{0,19})")
_VERSION_BYTES = 8


@named_in("rapid")
@public_value
@dataclass(frozen=True, slots=True)
class FencingToken:
    """Identifies a view, so that a resource can reject requests from a former owner.

    Tokens of one cluster are ordered by ``version``. Those of different clusters have no order.

    Each owner of a shard, a singleton or a lock gets a higher token than all earlier owners in the
    same cluster. To fence writes with tokens:

    - Store a separate token for each shard, singleton or lock. A new owner stores its token before it reads.
    - Compare tokens or ``bytes(token)``. ``str(token)`` does not sort correctly, and a lock's successive
      tokens often have the same ``version``.
    - The cluster id changes when a new cluster is forced, or all members restart without state files. An
      operator must then confirm that the old cluster is dead, and reset the stored tokens.

    Raises:
        TokenError: The cluster id or the version is not valid. Also raised when you order tokens of different
            clusters.
    """

    cluster_id: str
    """The cluster's id, in hex, as in :class:`rapid.View`."""
    version: int
    """The version of the view."""

    def __post_init__(self) -> None:
        text = FencingToken.__str__(self)
        valid = isinstance(self.cluster_id, str) and isinstance(self.version, int) and _TEXT.fullmatch(text)
        if not valid or self.version >> 8 * _VERSION_BYTES:
            raise TokenError(
                f"invalid fencing token of {self.cluster_id!r} and {self.version!r}: expected a cluster id"
                " of 32 hexadecimal digits and a version that fits into 64 bits"
            )

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the result of ``str(token)``. Raises :class:`TokenError` on anything else."""
        if issubclass(LockToken, cls) and (found := _LOCK_TEXT.fullmatch(text)):
            return cast("Self", LockToken(found[1], int(found[2]), int(found[3])))
        found = _TEXT.fullmatch(text)
        if found is None:
            raise TokenError(f"invalid fencing token {text!r}: expected CLUSTER_ID:VERSION")
        return cls(found[1], int(found[2]))

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Parse the result of ``bytes(token)``. Raises :class:`TokenError` on anything else."""
        if issubclass(LockToken, cls) and len(data) == ClusterId.SIZE + 2 * _VERSION_BYTES:
            view, serial = FencingToken.from_bytes(data[:-_VERSION_BYTES]), data[-_VERSION_BYTES:]
            return cast("Self", LockToken(view.cluster_id, view.version, int.from_bytes(serial, "big")))
        if len(data) != ClusterId.SIZE + _VERSION_BYTES:
            raise TokenError(f"invalid fencing token of {len(data)} bytes: expected 24")
        return cls(data[: ClusterId.SIZE].hex(), int.from_bytes(data[ClusterId.SIZE :], "big"))

    @override
    def __str__(self) -> str:
        return f"{self.cluster_id}:{self.version}"

    def __bytes__(self) -> bytes:
        """24 bytes; within one cluster they sort as the tokens do."""
        return bytes.fromhex(self.cluster_id) + self.version.to_bytes(_VERSION_BYTES, "big")

    def __lt__(self, other: object) -> bool:
        return NotImplemented if (theirs := self._comparable(other)) is None else self._rank() < theirs

    def __le__(self, other: object) -> bool:
        return NotImplemented if (theirs := self._comparable(other)) is None else self._rank() <= theirs

    def __gt__(self, other: object) -> bool:
        return NotImplemented if (theirs := self._comparable(other)) is None else self._rank() > theirs

    def __ge__(self, other: object) -> bool:
        return NotImplemented if (theirs := self._comparable(other)) is None else self._rank() >= theirs

    def _rank(self) -> tuple[int, int]:
        return self.version, 0

    def _comparable(self, other: object) -> tuple[int, int] | None:
        """Return the other token's sort key, or None if it is no token. Raises for another cluster's."""
        if not isinstance(other, FencingToken):
            return None
        if other.cluster_id != self.cluster_id:
            raise TokenError(
                f"{self} and {other} come from different clusters and cannot be ordered: compare cluster_id"
                " first, and have an operator decide which cluster is the right one"
            )
        return other._rank()


@named_in("rapid")
@public_value
@dataclass(frozen=True, slots=True)
class LockToken(FencingToken):
    """The fencing token of one lock acquisition. Versions repeat, so compare whole tokens (32 bytes)."""

    serial: int = 0
    """The sequence number of the acquisition within its version, starting at 1."""

    @override
    def __post_init__(self) -> None:
        FencingToken.__post_init__(self)
        if not isinstance(self.serial, int) or not 0 < self.serial < 1 << 8 * _VERSION_BYTES:
            raise TokenError(
                f"invalid fencing token of a lock: expected a serial of at least 1, got {self.serial!r}"
            )

    @override
    def __str__(self) -> str:
        return f"{self.cluster_id}:{self.version}.{self.serial}"

    @override
    def __bytes__(self) -> bytes:
        return FencingToken.__bytes__(self) + self.serial.to_bytes(_VERSION_BYTES, "big")

    @override
    def _rank(self) -> tuple[int, int]:
        return self.version, self.serial
