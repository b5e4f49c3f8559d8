"""Explains the one join that cannot work with release 0.0.1: that of a view larger than a frame.

That release sends frames of up to 4 MiB, and cannot read a view in pieces.
"""

from __future__ import annotations

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, JoinStatus, Message, Snapshot

_REMEDY = f"set message_limit={4 * 1024 * 1024} in all newer members"

FRAME_TOO_LARGE = (
    f"it sent a frame above message_limit, as release 0.0.1 does for a view above 64 KiB; {_REMEDY}"
)


def refuse_pieces(message: Message, receiver: Endpoint | None, attempt: int) -> JoinReply | None:
    """Return the refusal to send in place of a view in pieces, or None when the receiver can read those."""
    if not isinstance(message, Snapshot) or receiver is None:
        return None
    view = message.configuration
    member = view.member(receiver)
    if member is None or member.node_id.level > 1:
        return None
    detail = f"release 0.0.1 cannot read a view this large from a newer one; upgrade it, or {_REMEDY}"
    return JoinReply(
        message.sender, JoinStatus.INCOMPATIBLE, view.cluster_id, view.version, detail=detail, attempt=attempt
    )
