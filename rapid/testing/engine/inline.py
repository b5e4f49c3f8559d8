"""Calls the functions that are meant for worker threads on the event loop, where they take no time."""

import asyncio
from collections.abc import Callable
from typing import Any


def call_inline[Result](function: Callable[..., Result], *arguments: Any) -> Result:
    """Call a function as a worker thread would: without a running event loop."""
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    try:
        return function(*arguments)
    finally:
        asyncio._set_running_loop(loop)
