"""Waiting for a condition that no event announces. A wait that times out fails the test."""

import asyncio
import inspect
import time

WITHIN = 45.0
"""Seconds until a wait fails. It is generous, because the machine may be busy."""
EVERY = 0.005


async def until(condition, describe="", *, within=WITHIN, every=EVERY):
    """Return the first true result of ``condition``, which may be a coroutine function.

    ``describe`` is a text, or a function that returns one, for the message of a timeout. The clock is the
    event loop's, so this also waits in virtual time.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + within
    while True:
        result = condition()
        if inspect.iscoroutine(result):
            result = await result
        if result:
            return result
        if now() >= deadline:
            raise _timeout(describe, within)
        await asyncio.sleep(every)


def wait_until(condition, describe="", *, within=WITHIN, every=EVERY):
    """Block the thread as :func:`until` blocks a task."""
    deadline = time.monotonic() + within
    while not (result := condition()):
        if time.monotonic() >= deadline:
            raise _timeout(describe, within)
        time.sleep(every)
    return result


def _timeout(describe, within):
    return AssertionError(f"timed out after {within:g} s: {describe() if callable(describe) else describe}")
