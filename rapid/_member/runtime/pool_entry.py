"""One object in a pool, and its users."""

import asyncio
import sys
from contextlib import suppress
from inspect import CO_COROUTINE
from itertools import chain
from types import EllipsisType, TracebackType
from typing import Any, Protocol
from weakref import ref

from rapid._base.concurrency.awaits import follow_awaits
from rapid._base.concurrency.blocks import is_inside
from rapid.errors import StateError
from rapid.overlay.member import Member
from rapid.views.hashing import RingKey

type Target = RingKey | Member | EllipsisType
"""The argument of :meth:`Pool.use`. An endpoint and a node id have the types of keys."""


class Lender[Value](Protocol):
    """The pool, as its users see it."""

    _loop: asyncio.AbstractEventLoop | None

    def _acquire(self, user: Use[Value], key: Target) -> Entry[Value]: ...

    def _release(self, user: Use[Value], entry: Entry[Value]) -> None: ...


class Entry[Value]:
    """The object that the factory has made for a member. The pool's lock guards it."""

    is_retired = False
    """Whether the object gets no new users."""
    is_aborted = False
    """Whether its users were told to end."""

    def __init__(self, member: Member, value: Value) -> None:
        self.member, self.value = member, value
        self.users: dict[Use[Value], None] = {}

    @property
    def is_due(self) -> bool:
        """Whether to close the object now. A client that is closed during a request may send it again."""
        return self.is_retired and not self.users

    def abort(self, reason: str) -> None:
        if not self.is_aborted:
            self.is_aborted = True
            for user in tuple(self.users):  # a garbage collection may end a generator's use
                user.interrupt(reason)


class Use[Value]:
    """The context manager of :meth:`Pool.use`. It gives the object, and can be entered once."""

    _entry: Entry[Value] | None = None
    _loop: asyncio.AbstractEventLoop | None = None
    _task: ref[asyncio.Task[Any]] | None = None
    """The task that has entered. Weak, or its traceback would keep a dropped generator from exiting."""
    _caller: ref[Any] | None = None
    """The coroutine that has entered, which a tracer's wrapper may hide from the task's chain of awaits."""
    _cancelled: asyncio.Task[Any] | None = None

    def __init__(self, pool: Lender[Value], key: Target) -> None:
        self._pool, self._key = pool, key

    def __enter__(self) -> Value:
        if self._pool._loop is not None and self._pool._loop is asyncio._get_running_loop():
            raise StateError("on an event loop, write `async with pool.use()`, which a failure can interrupt")
        return self._acquire()

    def __exit__(self, *exception: object) -> None:
        assert self._entry is not None, "it was entered"
        self._pool._release(self, self._entry)

    async def __aenter__(self) -> Value:
        self._loop = asyncio.get_running_loop()
        value = self._acquire()
        if (task := asyncio.current_task()) is not None:
            self._task = ref(task)
            self._cancelling = task.cancelling()
            frame = sys._getframe(1)
            if frame.f_code.co_flags & CO_COROUTINE:
                self._caller = ref(frame.f_generator)
        return value

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._task = None
        self.__exit__()
        if self._cancelled is not None and self._cancelled.uncancel() <= self._cancelling:
            error = error or sys.exception()  # a wrapper may exit through AsyncExitStack.aclose()
            if isinstance(error, asyncio.CancelledError):
                raise ConnectionError(f"{self._reason}; a request may have run") from error

    def interrupt(self, reason: str) -> None:
        """End the block with a ``ConnectionError``, if its task waits inside it. Thread-safe."""
        self._reason = reason
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        task = None if self._task is None else self._task()
        if task is None or task.done():
            return
        coroutines = chain([self._caller and self._caller()], follow_awaits(task.get_coro()))
        if is_inside(self, coroutines) and task.cancel():
            self._cancelled = task

    def _acquire(self) -> Value:
        if self._entry is not None:
            raise StateError("this context can be entered only once; call pool.use() again")
        self._entry = self._pool._acquire(self, self._key)
        return self._entry.value
