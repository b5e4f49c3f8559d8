"""Ends a join when the server that hosts the member is told to stop."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import FrameType

from rapid.errors import JoinError


@asynccontextmanager
async def abort_on_signal() -> AsyncIterator[None]:
    """Cancel the body of the ``async with`` at SIGTERM or SIGINT, and raise :class:`JoinError`.

    An ASGI server notes these signals, but acts on them only after the application has started. The server's
    handlers are still called. Signals without a handler keep their default effect.
    """
    loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
    on_main_thread = threading.current_thread() is threading.main_thread()
    handlers = {
        int(number): handler
        for number in (signal.SIGTERM, signal.SIGINT)
        if on_main_thread and callable(handler := signal.getsignal(number))
    }
    received: list[str] = []
    is_open = True

    def abort() -> None:
        if is_open and not limit.expired():
            limit.reschedule(loop.time())

    def handle(number: int, frame: FrameType | None) -> None:
        received.append(signal.Signals(number).name)
        handlers[number](number, frame)
        loop.call_soon_threadsafe(abort)

    try:
        async with limit:
            for number in handlers:
                signal.signal(number, handle)
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise JoinError(f"the server received {received[0]} while joining; the member is closed") from None
    finally:
        is_open = False
        for number, handler in handlers.items():
            if signal.getsignal(number) is handle:
                signal.signal(number, handler)
