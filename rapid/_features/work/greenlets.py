"""Finds the clean-up that a task runs in a greenlet, as SQLAlchemy does after an interrupted query.

A coroutine throws the cancellation into the greenlet, and then awaits whatever the greenlet asks for. No
coroutine handles an exception meanwhile, and a suspended greenlet does not show which one it handles. But its
handler keeps the exception alive, so a weak reference tells when the handler has ended.
"""

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from weakref import ref


def _get_handlers(task: Any) -> list[tuple[ref[Any], ref[BaseException]]]:
    """Return weak references to a task's greenlets that have caught a cancellation, and to the errors."""
    handlers: list[Any] = getattr(task, "_rapid_handlers", [])
    with suppress(AttributeError):  # steps.tap() fails for such a task too, and logs a warning
        task._rapid_handlers = handlers
    return handlers


def run_step(task: asyncio.Task[Any], step: Callable[..., object], *args: Any) -> None:
    """Run a step of a cancelled task, and record the greenlets that catch the cancellation."""
    if (settrace := getattr(sys.modules.get("greenlet"), "settrace", None)) is None:
        step(*args)
        return
    interrupted, handlers = None, _get_handlers(task)

    def trace(event: str, greenlets: Any) -> None:
        """Record a greenlet switch. This runs in the target greenlet, so it sees the target's exception."""
        nonlocal interrupted
        if event in ("switch", "throw"):
            (origin, target), error = greenlets, sys.exception()
            if origin is interrupted and isinstance(error, asyncio.CancelledError):
                handlers.append((ref(origin), ref(error)))
            elif error is None:  # the handler has ended, even if the exception is still alive
                handlers[:] = [one for one in handlers if one[0]() not in (target, None)]
            interrupted = target if event == "throw" else None
        if previous is not None:
            previous(event, greenlets)

    previous = settrace(trace)
    try:
        step(*args)
    finally:
        if (present := settrace(previous)) is not trace:  # the step has set a tracer of its own
            settrace(present)


def is_cleaning_up(task: asyncio.Task[Any]) -> bool:
    """Return whether a suspended greenlet of a task handles a cancellation."""
    # a greenlet is true until it has finished
    return any(greenlet() and error() is not None for greenlet, error in _get_handlers(task))
