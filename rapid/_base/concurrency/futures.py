"""Futures that several threads wait for, and that several events may complete."""

from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from threading import Condition
from typing import Any
lazy from asyncio import AbstractEventLoop, Task
lazy from asyncio import Future as LoopFuture

from rapid._base.concurrency import green
from rapid._base.concurrency.originals import RLock


def create_future() -> Future[Any]:
    """Return a future whose lock works between real threads. Wait for it through :mod:`.waiting`."""
    future: Future[Any] = Future()
    if green.has_green_threads():  # gevent's locks can lose a wake-up from another thread
        future._condition = Condition(RLock())
    return future


def settle[Result](future: Future[Result], function: Callable[[], Result]) -> None:
    """Call a function, and complete a future with its result or exception."""
    try:
        result = function()
    except BaseException as error:
        future.set_exception(error)
    else:
        future.set_result(result)


def submit[Result](coroutine: Coroutine[Any, Any, Result], loop: AbstractEventLoop) -> Future[Result]:
    """Run a coroutine on ``loop`` from any thread, and return a future from :func:`create_future`."""
    future: Future[Result] = create_future()

    def begin() -> None:
        def pass_cancellation(done: Future[Result]) -> None:
            if done.cancelled():
                with suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(task.cancel)

        task = loop.create_task(coroutine)
        task.add_done_callback(end)
        future.add_done_callback(pass_cancellation)

    def end(task: Task[Result]) -> None:
        if task.cancelled():
            future.cancel()
        if future.set_running_or_notify_cancel():
            settle(future, task.result)

    loop.call_soon_threadsafe(begin)
    return future


def uncancellable_future() -> Future[Any]:
    """Return a future that its waiters cannot cancel, so that its result can always be set."""
    future = create_future()
    future.set_running_or_notify_cancel()
    return future


def resolve[Result](future: Future[Result] | LoopFuture[Result] | None, result: Result) -> None:
    """Set the result of a future that is not done yet."""
    if future is not None and not future.done():
        future.set_result(result)


def fail(future: Future[Any] | None, error: Exception) -> None:
    """Set the exception of a future that is not done yet."""
    if future is not None and not future.done():
        future.set_exception(error)
