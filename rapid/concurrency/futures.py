"""Futures that several threads wait for, and that several events may complete."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from threading import Condition
from typing import Any, TypeVar

from rapid.concurrency import green
from rapid.concurrency.originals import RLock

Result = TypeVar("Result")


def create_future() -> Future[Any]:
    """Return a future with a lock of the system. Threads wait for it through :mod:`.waiting`."""
    future: Future[Any] = Future()
    if green.has_green_threads():
        future._condition = Condition(RLock())
    return future


def settle(future: Future[Result], function: Callable[[], Result]) -> None:
    """Call a function, and complete a future with its result or exception."""
    try:
        result = function()
    except BaseException as error:
        future.set_exception(error)
    else:
        future.set_result(result)


def uncancellable_future() -> Future[Any]:
    """Return a future that its waiters cannot cancel, so that its result can always be set."""
    future = create_future()
    future.set_running_or_notify_cancel()
    return future


def resolve(future: Future[Result] | None, result: Result) -> None:
    """Set the result of a future that is not done yet."""
    if future is not None and not future.done():
        future.set_result(result)


def fail(future: Future[Any] | None, error: Exception) -> None:
    """Set the exception of a future that is not done yet."""
    if future is not None and not future.done():
        future.set_exception(error)
