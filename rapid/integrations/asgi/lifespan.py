"""Runs an application's start-up for daphne, which does not implement ASGI's lifespan protocol."""

import asyncio
import sys
from contextvars import Context

from rapid.errors import StateError
from rapid.integrations.asgi.messages import Application, Message, Scope


def lacks_lifespan(scope: Scope) -> bool:
    """Return whether a connection comes straight from the daphne server, which sends no lifespan events.

    A scope with a ``router`` comes through an outer application instead.
    """
    return "state" not in scope and "router" not in scope and "daphne.server" in sys.modules


class OwnLifespan:
    """Drives an application's lifespan for a server that does not.

    Start-up begins immediately. There is no shutdown event: the member leaves when the process ends.
    """

    def __init__(self, app: Application, first: Scope) -> None:
        self._scope: Scope = {"type": "lifespan", "asgi": {"version": "3.0"}, "state": {}}
        if "app" in first:
            self._scope["app"] = first["app"]
        self._events: asyncio.Queue[Message] = asyncio.Queue()
        self._events.put_nowait({"type": "lifespan.startup"})
        self._answered = asyncio.Event()
        self.failure: str | None = None
        # in an empty context, because it outlives the connection that has caused it
        self._task = asyncio.create_task(self._run(app), context=Context())

    async def complete(self, scope: Scope) -> Scope:
        """Wait for the end of the start-up, and return a copy of ``scope`` with the lifespan's state."""
        await self._answered.wait()
        if self.failure is not None:
            raise StateError(f"the application's start-up has failed: {self.failure}")
        return {**scope, "state": dict(self._scope["state"])}

    async def _run(self, app: Application) -> None:
        try:
            await app(self._scope, self._events.get, self._take)
        except Exception as error:
            self.failure = self.failure or repr(error)
        finally:
            self._answered.set()

    async def _take(self, message: Message) -> None:
        if message["type"] == "lifespan.startup.failed":
            self.failure = message.get("message", "")
        self._answered.set()
