"""Events, queues and waits that work between threads and greenlets. All blocking waits use them."""

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from math import inf
from typing import Any, override

from rapid._base.concurrency import green
from rapid._base.concurrency.originals import Lock, RLock, monotonic

SIGNAL_PAUSE = 0.1
"""Seconds between two checks for Ctrl-C on Windows, where no signal interrupts the wait for a lock."""


class Event(threading.Event):
    """An event that also works between threads and greenlets, and in signal handlers: it holds no lock."""

    def __init__(self) -> None:
        self._flag = False
        self._waiters: dict[Callable[[], None], None] = {}

    @override
    def is_set(self) -> bool:
        return self._flag

    @override
    def set(self) -> None:
        self._flag = True
        for wake in self._waiters.copy():
            self._waiters.pop(wake, None)
            wake()

    @override
    def clear(self) -> None:
        self._flag = False

    @override
    def wait(self, timeout: float | None = None) -> bool:
        if self._flag or (timeout is not None and timeout <= 0):
            return self._flag
        with green.find_waiter() or _block_thread() as (sleep, wake):
            try:
                self._waiters[wake] = None
                if not self._flag:
                    sleep(None if timeout is None or timeout >= threading.TIMEOUT_MAX else timeout)
                return self._flag or wake not in self._waiters
            finally:
                self._waiters.pop(wake, None)


@contextmanager
def _block_thread() -> Iterator[green.Waiter]:
    lock = Lock()
    lock.acquire()

    def sleep(seconds: float | None) -> None:
        if sys.platform == "win32" and threading.get_ident() == threading.main_thread().ident:
            until = inf if seconds is None else monotonic() + seconds
            while (left := until - monotonic()) > 0 and not lock.acquire(timeout=min(left, SIGNAL_PAUSE)):
                pass
        else:
            lock.acquire(timeout=-1 if seconds is None else seconds)

    def wake() -> None:
        with suppress(RuntimeError):  # two threads have set the event at once
            lock.release()

    yield sleep, wake


class Queue[Result]:
    """A thread-safe queue with one reader. gevent replaces the standard queues with unsafe ones."""

    def __init__(self) -> None:
        self._items, self._filled = deque[Result](), Event()

    def __len__(self) -> int:
        return len(self._items)

    def put(self, item: Result) -> None:
        self._items.append(item)
        self._filled.set()

    def get(self, timeout: float | None = None) -> Result:
        """Remove and return the oldest item. Raise ``TimeoutError`` if none arrives in time."""
        while not self._items:
            if not self._filled.wait(timeout):
                raise TimeoutError
            self._filled.clear()
        return self._items.popleft()


def wait_for_all(futures: Iterable[Future[Any]], timeout: float | None = None) -> bool:
    """Wait until all futures are done, and return whether that happened in time."""
    until = None if timeout is None else monotonic() + timeout
    events = [_create_event(future) for future in futures]
    return all(done.wait(None if until is None else until - monotonic()) for done in events)


def wait_for_result[Result](future: Future[Result], timeout: float | None = None) -> Result:
    """Wait for a future and return its result, like ``future.result(timeout)`` but safe under gevent."""
    if not wait_for_all([future], timeout):
        raise TimeoutError
    return future.result()


@contextmanager
def released(lock: RLock) -> Iterator[None]:
    """Fully release a reentrant lock during a ``with`` block, if this thread holds it, then restore it."""
    depth = 0
    try:
        with suppress(RuntimeError):
            while True:
                lock.release()
                depth += 1
        yield
    finally:
        for _ in range(depth):
            lock.acquire()


def _create_event(future: Future[Any]) -> Event:
    done = Event()
    future.add_done_callback(lambda _: done.set())
    return done
