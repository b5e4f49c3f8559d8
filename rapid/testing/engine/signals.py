"""Keeps the signal handlers of each virtual process, and plays the library's own handler of SIGTERM."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from importlib import import_module
from signal import SIG_DFL, SIGINT, Signals, default_int_handler
from typing import Any
from unittest.mock import patch

from rapid._base.concurrency.futures import resolve
from rapid._member.process.environment import environment
from rapid._member.process.sigterm import PING_TIMEOUT
lazy from rapid.testing.engine.process import Process


@contextmanager
def patching_signals() -> Iterator[None]:
    """Let ``signal.signal`` and ``getsignal`` in a virtual process use the handlers of that process."""
    # `signal` looks these functions up at each call, so this also serves `from signal import signal`
    module: Any = import_module("_signal")
    set_real: Callable[[int, object], object] = module.signal
    get_real: Callable[[int], object] = module.getsignal

    def get_handler(number: int, /) -> object:
        process: Any = environment()
        if not process.is_virtual:
            return get_real(number)
        return process.handlers.get(Signals(number), default_int_handler if number == SIGINT else SIG_DFL)

    def set_handler(number: int, handler: object, /) -> object:
        process: Any = environment()
        if not process.is_virtual:
            return set_real(number, handler)
        previous, process.handlers[number] = get_handler(number), handler
        return previous

    with patch.object(module, "signal", set_handler), patch.object(module, "getsignal", get_handler):
        yield


async def leave_at_sigterm(process: Process) -> None:
    """Take the steps of :mod:`rapid._member.process.sigterm`: hand off the work, halt the program, and leave.

    Run this on the library's loop, which stands for that handler's thread.
    """
    members, now = process.list_leavers(), asyncio.get_running_loop().time
    began = now()
    for end, seconds in [pair for member in members for pair in member.hand_off()]:
        await _wait(end, began + seconds)
    process.block()
    deadline = now() + max((member.departure_timeout for member in members), default=0.0) + PING_TIMEOUT
    for end in [member.depart() for member in members]:
        await _wait(end, deadline)


async def _wait(end: Future[None], deadline: float) -> None:
    loop = asyncio.get_running_loop()
    ended = loop.create_future()
    end.add_done_callback(lambda _: resolve(ended, None))
    await asyncio.wait([ended], timeout=deadline - loop.time())
