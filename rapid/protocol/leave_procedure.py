"""Leaving: a member asks its observers to report it, and waits for the agreement on its removal."""

from __future__ import annotations

from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.context import Context
from rapid.protocol.epoch.audience import asked
from rapid.protocol.messages import Leaving
from rapid.protocol.outbox import Outbox


def announce(
    me: Endpoint, node_id: NodeId, configuration: Configuration, outbox: Outbox, attempt: int = 0
) -> None:
    """Send a leave request to the members that report this process's departure."""
    leaving = Leaving(me, node_id, configuration.cluster_id, configuration.version)
    for endpoint in asked(configuration, me, attempt):
        if endpoint != me:
            outbox.send(endpoint, leaving)


class LeaveProcedure:
    """The departure of one member. ``due`` is when it stops waiting, by default after
    ``settings.leave_timeout``.

    A member that learns of the decision on its removal stays for a while, until another member knows it too.
    Otherwise the decision could be lost with this process.
    """

    def __init__(self, context: Context, now: float, timeout: float | None = None) -> None:
        self._context = context
        self._agreed_at: int | None = None
        self._is_unconfirmed = False
        self._attempts = 0
        self.due = now + (context.settings.leave_timeout if timeout is None else timeout)

    @property
    def agreed(self) -> bool:
        return self._agreed_at is not None and not self._is_unconfirmed

    def announce(self, mine: Configuration, node_id: NodeId) -> None:
        """Send the leave request for this configuration, in which this member has ``node_id``."""
        announce(self._context.me, node_id, mine, self._context.outbox, self._attempts)
        self._attempts += 1

    def on_decided(self, without_me: Configuration, now: float, *, is_needed: bool = False) -> None:
        """Record the decided configuration that no longer contains this member.

        ``is_needed``: the others cannot recover the decision without this member's stored vote, so the leave
        counts as agreed only when another member knows it.
        """
        self._agreed_at, self._is_unconfirmed = without_me.version, is_needed
        if not is_needed:
            self.due = min(self.due, now + 2 * self._context.settings.probe_interval)

    def on_heard(self, version: int) -> bool:
        """Record that a member has this version, and return whether the wait is over."""
        if self._agreed_at is None or version < self._agreed_at:
            return False
        self.due = inf
        return True
