"""What a block knows of another member of its view."""

from __future__ import annotations

import asyncio

from rapid.overlay.member import SENDER_KEY, Member

CONFIRMED, UNCONFIRMED = "confirmed", "unconfirmed"
"""The values of ``SENDER_KEY``. A sender states the second before it gives up waiting for a listener."""


def is_sender(member: Member) -> bool:
    """Return whether a member has no handler, and each of its messages is confirmed before it goes on.

    Its end loses nothing, so listeners neither poll it nor call ``missed`` for it.
    """
    return member.metadata.get(SENDER_KEY) == CONFIRMED


class Peer:
    """Another member of the view, and how far its block has got in this one's messages."""

    def __init__(self, member: Member, position: int) -> None:
        self.member = member
        self.position = position
        """The number of the first message that it has not confirmed."""
        self.copied = position
        """The number of the first message of which it was sent no early copy."""
        self.session = 0
        """The session of its block; 0 until it has answered."""
        self.present = True
        """False once it is known not to be in the block. It greets this member when it enters."""
        self.listens = not is_sender(member)
        self.greeted = False
        """Whether it has answered, and so knows of this block or has none."""
        self.finished = False
        """Whether it has confirmed the last batch."""
        self.due = True
        """Whether it needs a batch even when there is no message."""
        self.is_late = False
        """Whether a sender has waited for it in vain, and it has confirmed nothing since."""
        self.needs_polls = False
        """Whether all listeners must poll it: it runs 0.3.0, or its last block has left one uninformed."""
        self.needs_move_notice = False
        """Whether it must still learn that this listener has come from another cluster."""
        self.quiet = self.unanswered = 0
        """The ticks since it was last heard, and since it was polled."""
        self.task: asyncio.Task[None] | None = None

    def lacks(self, end: int) -> bool:
        """Return whether it listens, and has not confirmed all messages before this number."""
        return self.present and self.listens and self.position < end

    def mark_heard(self) -> None:
        self.quiet = self.unanswered = 0
