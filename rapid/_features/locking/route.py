"""The way from the grantor to one member: the direct link or, while that fails, another member."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from rapid._member.runtime.services.relay import request_through

if TYPE_CHECKING:
    from rapid._member.runtime.services.calls import Calls
    from rapid.overlay.member import Endpoint

FIRST_TIMEOUT = 1.0
"""Seconds for a call until calls have failed. A link that drops packets reports no error."""
LONGEST_TIMEOUT = 10.0
RELAYS_IN_A_ROW = 2
"""Relays that are tried before the direct link gets its next turn."""


class Route:
    """Chooses how to call one member's block. No safety rule depends on the choice.

    A failure does not tell a broken link from a slow member. So the ways take turns, and each round that
    fails doubles the timeout.

    Args:
        calls: The grantor's member.
        to: The member to reach.
        service: The service of its block.
        list_relays: Returns the members that may relay, the most promising first.
    """

    def __init__(
        self, calls: Calls, to: Endpoint, service: str, list_relays: Callable[[], Sequence[Endpoint]]
    ) -> None:
        self._calls, self._to, self._service, self._list_relays = calls, to, service, list_relays
        self.relay: Endpoint | None = None
        """The member in between; None for the direct link."""
        self.timeout = FIRST_TIMEOUT
        self._relays_tried = 0

    def request(self, payload: bytes, parked: float = 0.0) -> Awaitable[bytes]:
        """Call the block, which may keep the request for ``parked`` seconds before it responds."""
        if self.relay is None:
            return self.request_directly(payload, parked)
        return request_through(
            self._calls, self.relay, self._to, self._service, payload, self.timeout + parked
        )

    def request_directly(self, payload: bytes, parked: float = 0.0) -> Awaitable[bytes]:
        return self._calls.request(self._to, self._service, payload, self.timeout + parked)

    def switch(self) -> None:
        """Take the next way, because a poll has failed."""
        relays = self._list_relays()
        if relays and (self.relay is None or self._relays_tried % RELAYS_IN_A_ROW):
            self.relay = relays[self._relays_tried % len(relays)]
            self._relays_tried += 1
        else:
            self.relay, self.timeout = None, min(2 * self.timeout, LONGEST_TIMEOUT)

    def confirm(self, seconds: float) -> None:
        """Keep the present way, on which a session has begun within so many seconds."""
        self.timeout = min(max(FIRST_TIMEOUT, 4 * seconds), LONGEST_TIMEOUT)
        self._relays_tried = 0
