"""What earlier releases send and read differently.

Release 0.0.1 sends frames of up to 4 MiB, and cannot read a view in pieces. So one join cannot work with it:
that of a view larger than a frame.
"""

from __future__ import annotations

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, JoinStatus, Message, Snapshot

_REMEDY = f"set message_limit={4 * 1024 * 1024} in all newer members"

FRAME_TOO_LARGE = (
    f"it sent a frame above message_limit, as release 0.0.1 does for a view above 64 KiB; {_REMEDY}"
)
ABSENT_IN_0_2 = b"it does not offer "
"""How release 0.2.0, which has no kind of reply for that, begins to refuse a call to an unknown service."""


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
