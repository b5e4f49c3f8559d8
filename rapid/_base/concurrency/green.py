"""The library's support for gevent and eventlet.

Both run many *greenlets* on one thread, under a scheduler, the *hub*. A greenlet must wait through its hub,
or it stops all others. Its sockets work only on the thread of that hub.
"""

import atexit
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache
from importlib import import_module
from types import SimpleNamespace
from typing import Any
from weakref import finalize

from rapid._base.concurrency import originals
from rapid._base.concurrency.originals import RLock, get_ident
from rapid.errors import StateError

EXIT_TIMEOUT = 1.0
"""Seconds for which the end of the process waits for the library's threads."""

type Waiter = tuple[Callable[[float | None], object], Callable[[], None]]
"""A pair of functions: one sleeps with a timeout in seconds, and the other wakes it from any thread."""

_own_threads: set[int] = set()
"""The library's threads."""
_home: Any = None
"""The hub of the application's greenlets."""


def _is_patched_by_gevent(*modules: str) -> bool:
    ask = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return ask is not None and any(map(ask, modules))


def _is_patched_by_eventlet(*modules: str) -> bool:
    ask = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    return ask is not None and any(map(ask, modules))


def uses_gevent() -> bool:
    """Return whether gevent has patched the process."""
    return _is_patched_by_gevent("socket", "select", "time", "queue", "_thread")


def has_green_threads() -> bool:
    """Return whether a ``threading.Thread`` is a greenlet of gevent."""
    return _is_patched_by_gevent("_thread")


def require_supported() -> None:
    """Raise :class:`StateError` if the process's locks do not work between real threads."""
    if _is_patched_by_eventlet("thread"):
        raise StateError(
            "eventlet.monkey_patch() has replaced the threads of this process, and the library needs a real"
            " thread: call eventlet.monkey_patch(thread=False), use gevent, or run `rapid agent` as a"
            " separate process"
        )


def is_main_thread() -> bool:
    """Return whether the caller may set signal handlers, as every greenlet of the main thread may."""
    if has_green_threads():
        return get_ident() not in _own_threads and bool(sys.modules["gevent"].get_hub().main_hub)
    return threading.current_thread() is threading.main_thread()


def count_threads() -> int:
    """Return the number of real threads. Under gevent, ``threading`` counts greenlets, and takes its lock."""
    return originals.thread._count() + 1 if has_green_threads() else threading.active_count()


def halts_threads() -> bool:
    """Return whether the caller runs in gevent's hub, so that no green thread can run until it returns.

    That is the case in most signal handlers.
    """
    gevent: Any = sys.modules.get("gevent")
    return has_green_threads() and gevent.getcurrent() is gevent.get_hub()


def find_subprocess() -> Any:
    """Return a ``subprocess`` module that works on any thread. gevent's works only on the main thread."""
    is_patched = uses_gevent() or _is_patched_by_eventlet("os", "select", "subprocess")
    return _load_subprocess() if is_patched else import_module("subprocess")


@cache
def _load_subprocess() -> object:
    calls = {name: getattr(originals.system, name) for name in ("close", "read", "waitpid", "write")}
    copies = {name: getattr(originals, name) for name in ("select", "selectors", "time")}
    return originals.load_copy(
        "subprocess", os=SimpleNamespace(**vars(os) | calls), threading=originals, **copies
    )


@contextmanager
def own_thread() -> Iterator[None]:
    """Mark this thread as the library's during a ``with`` block, then free any gevent scheduler on it."""
    _own_threads.add(get_ident())
    try:
        yield
    finally:
        try:
            # a hub is true once it has run; the garbage collector frees the others
            if uses_gevent() and (hub := sys.modules["gevent.hub"]._get_hub()):
                _end_hub(hub)
            if has_green_threads():  # or `threading` would list the thread while one of its sockets exists
                getattr(threading, "_active", {}).pop(threading.get_ident(), None)
        finally:
            _own_threads.remove(get_ident())


def _end_hub(hub: Any) -> None:
    """Destroy a gevent hub, but keep its event loop: sockets that outlive the thread need it to close."""
    if type(hub.loop).__module__ != "gevent.libev.corecext":  # the only loop that frees itself
        finalize(hub, hub.loop.destroy).atexit = False
    hub.destroy(destroy_loop=False)
    hub.loop = SimpleNamespace(closing_fd=lambda _: False)  # the real one would stay open until a collection
    hub.throw()  # it may still be suspended, and would then never be collected


@atexit.register
def _wait_for_own_threads() -> None:
    """Wait briefly at exit for the library's threads: Python crashes if it stops one in a greenlet."""
    if uses_gevent() or _is_patched_by_eventlet("socket"):
        until = originals.monotonic() + EXIT_TIMEOUT
        # after a fork the threads are gone
        while _own_threads.intersection(sys._current_frames()) and originals.monotonic() < until:
            originals.sleep(0.005)


def remember_hub() -> bool:
    """Record an application thread's gevent hub for :func:`spawn`, and return whether a hub is known."""
    global _home
    if get_ident() not in _own_threads and (_home is None or not _home.main_hub or _home.loop is None):
        _home = sys.modules["gevent"].get_hub()
    return _home is not None and _home.loop is not None


def spawn(function: Callable[[], object]) -> None:
    """Run a function in a new greenlet on the application's hub. Thread-safe, and never yields."""
    if not remember_hub():
        raise RuntimeError("gevent's hub is unknown; monkey-patch before the first member starts")
    _home.loop.run_callback_threadsafe(sys.modules["gevent"].spawn, function)


def find_waiter() -> AbstractContextManager[Waiter] | None:
    """Return a waiter that lets other greenlets run, or None if the caller must block its thread.

    The result is None in the hub itself, which cannot wait, and which runs most signal handlers.
    """
    if get_ident() in _own_threads:
        return None
    if uses_gevent():
        gevent = sys.modules["gevent"]
        return None if gevent.getcurrent() is gevent.get_hub() else _wait_in_gevent()
    if _is_patched_by_eventlet("socket"):
        hub = import_module("eventlet.hubs").get_hub()
        return None if sys.modules["eventlet"].getcurrent() is hub.greenlet else _wait_in_eventlet()
    return None


@contextmanager
def _wait_in_gevent() -> Iterator[Waiter]:
    woken, loop = import_module("gevent.event").Event(), sys.modules["gevent"].get_hub().loop
    with loop.async_() as watcher:
        watcher.start(woken.set)
        with _revocable(watcher.send) as wake:
            yield woken.wait, wake


@contextmanager
def _wait_in_eventlet() -> Iterator[Waiter]:
    reader, writer = import_module("socket").socketpair()
    writer.setblocking(False)

    def sleep(seconds: float | None) -> None:
        with suppress(_ElapsedError):
            hubs = import_module("eventlet.hubs")
            hubs.trampoline(reader, read=True, timeout=seconds, timeout_exc=_ElapsedError)

    with reader, writer, _revocable(lambda: writer.send(b"!")) as wake:
        yield sleep, wake


class _ElapsedError(Exception):
    """Signals the timeout of a sleep under eventlet. A ``TimeoutError`` could be the application's."""


@contextmanager
def _revocable(function: Callable[[], object]) -> Iterator[Callable[[], None]]:
    """Yield a wrapper that calls ``function`` at most once, and never after the ``with`` block."""
    lock, pending = RLock(), [function]

    def call() -> None:
        with lock:
            if pending:
                pending.pop()()

    try:
        yield call
    finally:
        with lock:
            pending.clear()
