"""One object in a pool, and its users."""

import asyncio
from contextlib import suppress
from types import EllipsisType, TracebackType
from typing import Protocol

from rapid.errors import StateError
from rapid.overlay.member import Member
from rapid.views.hashing import RingKey


class Lender[Value](Protocol):
    """The pool, as its users see it."""

    _loop: asyncio.AbstractEventLoop | None

    def _acquire(self, user: Use[Value], key: RingKey | Member | EllipsisType) -> Entry[Value]: ...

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
        """Whether to close the object now. Only the close can end the requests of threads."""
        if self.is_aborted:
            return not any(user.is_async for user in self.users)
        return self.is_retired and not self.users

    def abort(self, reason: str) -> None:
        if not self.is_aborted:
            self.is_aborted = True
            for user in self.users:
                user.interrupt(reason)


class Use[Value]:
    """The context manager of :meth:`Pool.use`. It gives the object, and can be entered once."""

    _entry: Entry[Value] | None = None
    _loop: asyncio.AbstractEventLoop | None = None
    _limit: asyncio.Timeout | None = None

    def __init__(self, pool: Lender[Value], key: RingKey | Member | EllipsisType) -> None:
        self._pool, self._key = pool, key

    @property
    def is_async(self) -> bool:
        return self._loop is not None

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
        self._limit = await asyncio.timeout(None).__aenter__()
        return value

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._limit is not None, "it was entered"
        limit, self._limit = self._limit, None
        try:
            await limit.__aexit__(kind, error, trace)
        except TimeoutError:
            raise ConnectionError(f"{self._reason}; a request may have run") from error
        finally:
            self.__exit__()

    def interrupt(self, reason: str) -> None:
        """End an ``async with`` block with a ``ConnectionError``. Thread-safe."""
        self._reason = reason
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._expire)

    def _expire(self) -> None:
        if self._limit is not None:
            self._limit.reschedule(0)

    def _acquire(self) -> Value:
        if self._entry is not None:
            raise StateError("this context can be entered only once; call pool.use() again")
        self._entry = self._pool._acquire(self, self._key)
        return self._entry.value
