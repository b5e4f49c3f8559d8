"""Checks for the private names of asyncio that virtual time needs. Nothing else in the library needs them."""

import asyncio

from rapid.errors import StateError

_NEEDED = (
    (asyncio, "_get_running_loop", "asyncio"),
    (asyncio, "_set_running_loop", "asyncio"),
    (asyncio.tasks, "_GatheringFuture", "asyncio.tasks"),
    (asyncio.Future, "_log_traceback", "asyncio.Future"),
    (asyncio.Future, "_loop", "asyncio.Future"),
)


def require_asyncio_internals() -> None:
    """Raise :class:`StateError` if asyncio lacks a private name that virtual time needs."""
    if missing := [f"{path}.{name}" for owner, name, path in _NEEDED if not hasattr(owner, name)]:
        raise StateError(
            f"virtual time needs {', '.join(missing)}, which this Python lacks: upgrade rapid-membership, "
            "or test in real time with rapid.testing.Network"
        )
