"""The pool for threads."""

from functools import partial
from typing import Any, Self, override

from rapid._base.callables import refuse_coroutine
from rapid._base.concurrency.originals import monotonic
from rapid._base.concurrency.threads import Thread, start_application_thread
from rapid._base.concurrency.waiting import Event
from rapid._base.values import named_in
from rapid._member.runtime.pool import CLOSE_WAIT, BasePool


@named_in("rapid.blocking")
class Pool[Value](BasePool[Value]):
    """As :class:`rapid.Pool`, for ``with pool.use() as client:``. Threads may share it."""

    def __enter__(self) -> Self:
        self._woken, self._closing = Event(), list[Thread]()
        try:
            self._open()
            self._thread = start_application_thread(self._run, "rapid pool")
        except BaseException:
            self._close_all()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        if self._services.is_mine:
            self._close_all()
            self._thread.join(CLOSE_WAIT)

    @override
    def _wake(self) -> None:
        self._woken.set()

    def _run(self) -> None:
        while self._snapshot is not None or self._retired:
            self._woken.wait()
            self._woken.clear()
            self._close_due()

    def _close_all(self) -> None:
        self._end()
        self._close_due()
        self._wake()
        deadline = monotonic() + CLOSE_WAIT
        for thread in self._closing:
            thread.join(max(0.0, deadline - monotonic()))

    def _close_due(self) -> None:
        with self._lock:
            closes = [partial(self._close, value) for value in self._take_due()]
            begun = [start_application_thread(close, "rapid close") for close in closes]
            self._closing = [thread for thread in self._closing + begun if thread.is_alive()]

    def _close(self, value: Any) -> None:
        try:
            if close := getattr(value, "close", None) or getattr(value, "aclose", None):
                refuse_coroutine("factory", value, close())
        except Exception as error:
            self._feed.callback_failed(value, error)
