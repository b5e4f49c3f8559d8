"""Compatibility with the wire behaviour of earlier releases.

Release 0.0.1 sends frames of up to 4 MiB, and cannot read a view in pieces. So a join between it and a later
release fails if the view is larger than a frame.
"""

from __future__ import annotations

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, JoinStatus, Message, Snapshot

_REMEDY = f"set message_limit={4 * 1024 * 1024} in all newer members"

FRAME_TOO_LARGE = (
    f"it sent a frame above message_limit, as release 0.0.1 does for a view above 64 KiB; {_REMEDY}"
)
ABSENT_IN_0_2 = b"it does not offer "
"""The start of the error text with which release 0.2.0 refuses a call to an unknown service."""


def refuse_pieces(message: Message, receiver: Endpoint | None, attempt: int) -> JoinReply | None:
    """Return a join refusal to send instead of a large snapshot if the receiver runs 0.0.1, else None.

    That release cannot read a snapshot in pieces.
    """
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
