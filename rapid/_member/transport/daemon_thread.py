"""Calls functions that may hang on threads that do not delay the end of the process."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

from rapid._base.concurrency.futures import settle, uncancellable_future
from rapid._base.concurrency.threads import start_application_thread, start_thread


async def on_daemon_thread[Result](function: Callable[[], Result], *, of_application: bool = False) -> Result:
    """Call a function on a thread of its own, and return or raise what it does.

    A name server or a file system can hang for long. Python would wait for the threads of
    ``asyncio.to_thread()`` before the process ends. Cancelling this does not stop the function. Raises
    OSError when no thread can be started. ``of_application`` is for a function that the application gave.
    """
    answer: Future[Result] = uncancellable_future()
    try:
        start = start_application_thread if of_application else start_thread
        start(partial(settle, answer, function), "rapid-blocking")
    except RuntimeError as error:  # no more threads
        raise OSError(str(error)) from error
    return await asyncio.wrap_future(answer)
