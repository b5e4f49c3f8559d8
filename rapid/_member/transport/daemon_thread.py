"""Calls functions that may hang on threads that do not delay the end of the process."""

import asyncio
from collections.abc import Callable
from functools import partial

from rapid._base.concurrency.threads import start_application_thread, start_thread


async def on_daemon_thread[Result](function: Callable[[], Result], *, of_application: bool = False) -> Result:
    """Call a function on a thread of its own, and return or raise what it does.

    A name server or a file system can hang for long. Python would wait for the threads of
    ``asyncio.to_thread()`` before the process ends. Cancelling this does not stop the function. Raises
    OSError when no thread can be started. ``of_application`` is for a function that the application gave.
    """
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[Result] = loop.create_future()

    def settle(complete: Callable[[], None]) -> None:
        if not answer.done():
            complete()

    def call() -> None:
        complete: Callable[[], None]
        try:
            complete = partial(answer.set_result, function())
        except Exception as error:  # raised again for the caller that awaits the answer
            complete = partial(answer.set_exception, error)
        try:
            loop.call_soon_threadsafe(settle, complete)
        except RuntimeError:
            return  # the loop is closed, so nothing awaits the answer

    try:
        start = start_application_thread if of_application else start_thread
        start(call, "rapid-blocking")
    except RuntimeError as error:  # no more threads
        raise OSError(str(error)) from error
    return await answer
