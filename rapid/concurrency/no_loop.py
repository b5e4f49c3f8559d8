"""Keeps calls that block away from event loops."""

import asyncio

from rapid.errors import StateError

BUSY = "this thread runs an event loop, which the call would block: use rapid.Cluster there"


def require_no_loop() -> None:
    """Raise StateError on a thread that runs an event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise StateError(BUSY)
