"""The age that a member announces: the version of the view in which it joined, as a mark in its metadata.

A joiner learns that version only from its first view. So it joins with a mark that has no version, which
ranks it behind all others, and then completes the mark with an update. The mark names the node id, because a
process keeps its metadata when it joins again or moves to another cluster.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from math import inf

from rapid.errors import MetadataError
from rapid.overlay.member import METADATA_LIMIT, Member

AGE_KEY = "rapid.joined"
"""The metadata key of the mark. Its value is empty, or ``VERSION:ID`` with the start of the node id."""
ROOM = 100
"""The bytes of metadata that a member keeps free for this mark and the library's other small ones."""
_MARK = re.compile(r"([0-9]{1,20}):([0-9a-f]{8})")


def find_joined(member: Member) -> float:
    """Return the number of the view in which a member joined, from its metadata; infinite if absent."""
    mark = _MARK.fullmatch(member.metadata.get(AGE_KEY, ""))
    return int(mark[1]) if mark and mark[2] == _abbreviate(member) else inf


def mark_founder(member: Member) -> Member:
    """Return a cluster's founder with metadata saying that it joined in view 1, if it publishes its age.

    If the founder published that in a later update, a joiner's update could come first and seem older.
    """
    if AGE_KEY not in member.metadata:
        return member
    return replace(member, metadata={**member.metadata, AGE_KEY: _write(member, 1)})


def require_room(metadata: Mapping[str, str]) -> None:
    """Raise :class:`MetadataError` if the metadata lack room to record when the member joined."""
    size = sum(len(key.encode()) + len(value.encode()) for key, value in metadata.items() if key != AGE_KEY)
    if size > (limit := METADATA_LIMIT - ROOM):
        raise MetadataError(f"the metadata have {size} bytes, but to announce an age the limit is {limit}")


class OwnAge:
    """Maintains the metadata entry that announces this member's age.

    Any thread may call :meth:`announce`. The other methods are for the library's thread.
    """

    def __init__(self) -> None:
        self.is_announced: bool = False
        """Whether the member's metadata carry the mark."""
        self._me: Member | None = None
        self._joined = 0

    def announce(self, metadata: Mapping[str, str]) -> None:
        """Publish in this member's metadata, from now on, the view in which it joined.

        Raises :class:`MetadataError` if ``metadata`` leaves no room for that entry.
        """
        require_room(metadata)
        self.is_announced = True

    def on_view(self, me: Member, version: int) -> None:
        """Record the version of the first view that contains this node id, which is the member's age."""
        if self._me is None or self._me.node_id != me.node_id:
            self._me, self._joined = me, version

    def on_evicted(self) -> None:
        """Forget in which view this member joined, so that it counts as the youngest if it returns."""
        self._me = None

    def with_mark(self, metadata: Mapping[str, str]) -> dict[str, str]:
        """Return the metadata with this member's current age entry, replacing any earlier one."""
        marked = {key: value for key, value in metadata.items() if key != AGE_KEY}
        if self.is_announced:
            marked[AGE_KEY] = "" if self._me is None else _write(self._me, self._joined)
        return marked


def _write(member: Member, version: int) -> str:
    return f"{version}:{_abbreviate(member)}"


def _abbreviate(member: Member) -> str:
    return member.node_id[:4].hex()
