"""Runs the application's blocking functions on threads, and turns a cancellation into a ``stop`` event."""

import asyncio
import inspect
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import copy_context
from copy import copy
from functools import partial
from math import inf
from typing import Any, override

from rapid._base.arguments import require_callable
from rapid._base.callables import read_signature, seems_async
from rapid._base.concurrency.threads import start_application_thread
from rapid._base.concurrency.waiting import Event
from rapid._base.isolation import isolate
from rapid._member.runtime.services.lease import Lease, current
from rapid.errors import LeaseLost, SettingsError

LAST_STEPS = 0.05
"""Seconds that a cancelled handler gets, so that ``save`` does not meet a short one halfway."""


class Abandoned(asyncio.CancelledError):
    """The cancellation of a handler whose thread runs on."""


class Stop(Event):
    """The ``stop`` event of a function on a thread. It is set on cancellation, or when the lease expires.

    Once set, it stays set. :meth:`is_set` checks the lease itself, so a thread that resumes after a
    suspension sees the expiry before any other thread has run.
    """

    def __init__(self, lease: Lease | None) -> None:
        super().__init__()
        self._lease = lease

    @override
    def is_set(self) -> bool:
        if self._lease is not None and not self._lease.valid:
            self.set()
        return super().is_set()

    @override
    def wait(self, timeout: float | None = None) -> bool:
        super().wait(timeout)
        return self.is_set()


def requires_arguments(function: Callable[..., object], count: int) -> bool:
    """Return whether a function cannot be called with fewer than this many positional arguments."""
    try:
        read_signature(function).bind(*[None] * (count - 1))
    except TypeError:
        return True
    except ValueError:  # a built-in function may have no signature
        pass
    return False


class OnThread:
    """An async wrapper that calls ``function`` on a new thread, with a :class:`Stop` as an extra argument.

    It ends when ``function`` does, with its result. A cancellation sets the event, and so does the end of the
    lease. With ``stops=False`` the function does not get the event.

    Only ``handle`` is not awaited after a cancellation, because callers decide how long it takes. Its lease
    ends instead, and its result is dropped.

    Raises:
        SettingsError: ``function`` cannot be called, or is async. ``name`` is that of the argument, and
            ``what`` says what it should be.
    """

    def __init__(self, name: str, function: Callable[..., object], what: str, *, stops: bool = True) -> None:
        require_callable(name, function, what)
        if seems_async(function):
            raise SettingsError(
                name, f"{function!r} is async, and a thread cannot await it; give a plain function"
            )
        self._function = function
        self._stops = stops
        self._is_handler = name == "handle"

    @override
    def __repr__(self) -> str:
        return repr(self._function)

    async def __call__(self, *arguments: object) -> Any:
        # the arguments before the token name the item
        name = " ".join(["rapid work", *map(str, arguments[:-1] if self._stops else ())])
        return await self._run(lambda stop: self._function(*arguments, *[stop] * self._stops), name)

    async def call_each(self, first: object, values: Iterable[object]) -> None:
        """Call ``function(first, value)`` for each value on one thread, until a failure or a cancellation."""

        def call(stop: Stop) -> object:
            for value in values:
                with isolate():
                    result = copy_context().run(self._function, first, value)
                if stop.is_set() or inspect.iscoroutine(result):
                    return result
            return None

        await self._run(call, "rapid work")

    async def _run(self, call: Callable[[Stop], object], name: str) -> Any:
        if self._is_handler:
            current.set(copy(current.get()))
        stop = Stop(lease := current.get())
        loop = asyncio.get_running_loop()
        ended: asyncio.Future[None] = loop.create_future()
        failures: list[BaseException] = []
        results: list[object] = []

        def work() -> None:
            try:
                if not stop.is_set():  # it may have taken long until this thread runs
                    results.append(call(stop))
            except BaseException as error:
                failures.append(error)
            finally:
                with suppress(RuntimeError):  # an abandoned thread may outlast the loop
                    loop.call_soon_threadsafe(ended.set_result, None)

        start_application_thread(partial(copy_context().run, work), name)
        try:
            await asyncio.wait([ended])
        except asyncio.CancelledError:
            stop.set()
            while not ended.done():  # a thread cannot be cancelled, so its end is the clean-up
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([ended], timeout=LAST_STEPS if self._is_handler else None)
                if self._is_handler and lease is not None and not ended.done():
                    lease._until = lambda: -inf
                    raise Abandoned from None
            if not failures:
                raise
        if failures:
            raise failures[0]
        if stop.is_set():
            raise LeaseLost("the function stopped because its lease had ended")
        if inspect.iscoroutine(result := results[0]):  # as of a lambda, which the constructor cannot tell
            result.close()
            raise TypeError(f"{self!r} has returned a coroutine, and a thread cannot await it")
        return result
