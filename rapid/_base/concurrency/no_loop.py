"""Refuses blocking calls on a thread that runs an event loop."""

from rapid._base.concurrency.mailbox import find_running_loop
from rapid.errors import StateError

BUSY = "this call would block the event loop that runs on this thread; use rapid.Cluster in async code"


def require_no_loop() -> None:
    """Raise StateError on a thread that runs an event loop."""
    if find_running_loop() is not None:
        raise StateError(BUSY)
