"""Lets features send their last messages before this member leaves."""

import asyncio
from collections.abc import Callable, Coroutine

from rapid._base.log import log

FAREWELL_TIMEOUT = 0.5
"""Seconds that a leave waits for the features' last messages, which only spare the others a false alarm."""

type Farewell = Callable[[], Coroutine[object, object, None]]


class Farewells:
    """The async functions that send features' last messages before one member leaves. Thread-safe.

    ``call`` runs a function on the library's thread.
    """

    def __init__(self, call: Callable[[Callable[[], object]], None]) -> None:
        self._call = call
        self._farewells: list[Farewell] = []
        self._tasks: list[asyncio.Task[None]] = []
        """Strong references to the running tasks, because an event loop keeps only weak ones."""

    def add(self, farewell: Farewell) -> None:
        self._farewells.append(farewell)

    def send(self, leave: Callable[[], None]) -> None:
        """Run all farewells at once, and then call ``leave``, even if one of them fails or hangs."""
        if self._farewells:
            self._call(lambda: self._tasks.append(asyncio.create_task(self._send_all(leave))))
        else:
            leave()

    async def _send_all(self, leave: Callable[[], None]) -> None:
        sending = [asyncio.create_task(_send(farewell)) for farewell in self._farewells]
        self._tasks += sending
        await asyncio.wait(sending, timeout=FAREWELL_TIMEOUT)
        leave()


async def _send(farewell: Farewell) -> None:
    try:
        await farewell()
    except Exception as error:
        log.error("a farewell has failed; the member leaves all the same", exc_info=error)
