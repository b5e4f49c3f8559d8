"""Refuses blocking calls on a thread that runs an event loop."""

import asyncio

from rapid.errors import StateError

BUSY = "this call would block the event loop that runs on this thread; use rapid.Cluster in async code"


def require_no_loop() -> None:
    """Raise StateError on a thread that runs an event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise StateError(BUSY)
