"""The route from the grantor to one member: the direct link or, while that fails, a relaying member."""

from collections.abc import Awaitable, Callable, Sequence

from rapid._member.runtime.services.relay import request_through
lazy from rapid._member.runtime.services.calls import Calls
lazy from rapid.overlay.member import Endpoint

FIRST_TIMEOUT = 1.0
"""The initial timeout of a call in seconds. Only a timeout reveals a link that drops packets."""
LONGEST_TIMEOUT = 10.0
RELAYS_IN_A_ROW = 2
"""How many relays are tried before the direct link is tried again."""


class Route:
    """Chooses whether the grantor calls a member directly or through a relay. Safety does not depend on it.

    A failed call does not distinguish a broken link from a slow member. So the route alternates between the
    direct link and relays, and doubles the timeout after each failed round.

    Args:
        calls: The call service of the grantor's member.
        to: The member to reach.
        service: The name of the service that answers the polls there.
        list_relays: Returns the members that may relay, the most promising first.
    """

    def __init__(
        self, calls: Calls, to: Endpoint, service: str, list_relays: Callable[[], Sequence[Endpoint]]
    ) -> None:
        self._calls, self._to, self._service, self._list_relays = calls, to, service, list_relays
        self.relay: Endpoint | None = None
        """The member that relays the calls; None for the direct link."""
        self.timeout = FIRST_TIMEOUT
        self._relays_tried = 0

    def request(self, payload: bytes, parked: float = 0.0) -> Awaitable[bytes]:
        """Call the member, which may hold the request for ``parked`` seconds before it responds."""
        if self.relay is None:
            return self.request_directly(payload, parked)
        return request_through(
            self._calls, self.relay, self._to, self._service, payload, self.timeout + parked
        )

    def request_directly(self, payload: bytes, parked: float = 0.0) -> Awaitable[bytes]:
        return self._calls.request(self._to, self._service, payload, self.timeout + parked)

    def switch(self) -> None:
        """Switch to the next relay, or back to the direct link with a longer timeout, after a failed poll."""
        relays = self._list_relays()
        if relays and (self.relay is None or self._relays_tried % RELAYS_IN_A_ROW):
            self.relay = relays[self._relays_tried % len(relays)]
            self._relays_tried += 1
        else:
            self.relay, self.timeout = None, min(2 * self.timeout, LONGEST_TIMEOUT)

    def confirm(self, seconds: float) -> None:
        """Record that the current route works, and adapt the timeout to a call that took ``seconds``."""
        self.timeout = min(max(FIRST_TIMEOUT, 4 * seconds), LONGEST_TIMEOUT)
        self._relays_tried = 0
