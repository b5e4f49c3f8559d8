"""A timeout for an operation that is repeated often."""

import asyncio
from types import TracebackType


class RearmingTimeout:
    """``with timeout: await ...`` raises TimeoutError after ``seconds``, like ``asyncio.timeout()``.

    It can be used any number of times, but not by two tasks at once. All uses share one timer, which is set
    again only when it fires, so operations that finish at once cost next to nothing. :meth:`close` cancels
    the timer.
    """

    __slots__ = ("_expired", "_loop", "_task", "_timer", "_until", "seconds")

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[object] | None = None
        self._until = 0.0
        self._expired = False
        self._timer: asyncio.TimerHandle | None = None

    def __enter__(self) -> None:
        self._task = asyncio.current_task(self._loop)
        self._until = self._loop.time() + self.seconds
        if self._timer is None:
            # early, at a multiple of the duration: the timers of all streams then wake the process together
            self._timer = self._loop.call_at(self._until - self._until % self.seconds, self._look)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        task, self._task = self._task, None
        expired, self._expired = self._expired, False
        # the task may have been cancelled by others as well
        if expired and task is not None and not task.uncancel() and kind is asyncio.CancelledError:
            raise TimeoutError from error

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _look(self) -> None:
        self._timer = None
        if self._task is None:
            return
        if self._until <= self._loop.time():
            self._expired = True
            self._task.cancel()
        else:
            self._timer = self._loop.call_at(self._until, self._look)
