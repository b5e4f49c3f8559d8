"""Requests between members, as features see them. :mod:`rapid._member.transport.calls` states the full
contracts.
"""

from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from rapid._member.transport.introduction import ClientAddress
from rapid.overlay.member import Endpoint, Member
from rapid.views.view import View

__all__ = ["Calls", "Payload", "find_caller"]

type Payload = bytes | memoryview


def find_caller(view: View, sender: Endpoint) -> Member | None:
    """Return the client or member that has sent a request; None for a member that is not in the view."""
    return sender.member if isinstance(sender, ClientAddress) else view.member(sender)


class Calls(Protocol):
    """Serves and sends one member's requests. Each is executed at most once. Thread-safe."""

    def serve(
        self, service: str, handler: Callable[[Endpoint, bytes], Coroutine[Any, Any, bytes]]
    ) -> Callable[[], None]:
        """Answer requests with ``handler(sender, payload)``, on the running loop, until the result is called.

        Raises :class:`StateError` when the member already serves this name.
        """

    def serve_uncopied(
        self,
        service: str,
        handler: Callable[[Endpoint, Payload], Coroutine[Any, Any, bytes]],
        describe: Callable[[Payload], str] | None = None,
    ) -> Callable[[], None]:
        """Serve like :meth:`serve`, but pass a large payload as a memoryview instead of copying it.

        ``describe(payload)`` names a request's addressee in warnings. It runs on the library's thread.
        """

    async def request(
        self,
        to: Endpoint,
        service: str,
        payload: bytes,
        timeout: float | None = None,  # noqa: ASYNC109 - the error says whether the request was sent
        head: bytes = b"",
        background: bool = False,
    ) -> bytes:
        """Send ``head + payload`` to a member, which may be this one, and return the response.

        Pass ``background`` for greetings and polls of many members, to open few connections at a time.

        Raises:
            NotExecuted: The handler did not run; :class:`ServiceAbsent` if the member has none for it.
            OutcomeUnknown: The handler may have run. That includes a handler that has raised.
        """

    async def request_uncopied(
        self,
        to: Endpoint,
        service: str,
        payload: bytes,
        timeout: float | None = None,  # noqa: ASYNC109 - as above
        head: bytes = b"",
    ) -> Payload:
        """Send a request like :meth:`request`, but return a large response as a memoryview, uncopied."""

    @property
    def is_connecting(self) -> bool:
        """Whether background requests are waiting for their turn to connect."""

    def hurry(self, to: Endpoint) -> None:
        """Let the background requests to a member connect without waiting for their turn."""

    def notify(self, to: Endpoint, service: str, payload: bytes) -> None:
        """Send a one-way request to another member. There is no response, and no error if it is lost."""
