"""Futures that several threads wait for, and that several events may complete."""

from __future__ import annotations

from concurrent.futures import Future
from typing import Any, TypeVar

Result = TypeVar("Result")


def uncancellable_future() -> Future[Any]:
    """Return a future that its waiters cannot cancel, so that its result can always be set."""
    future: Future[Any] = Future()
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
