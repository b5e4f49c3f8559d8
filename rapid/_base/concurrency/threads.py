"""Creates all of the library's threads and event loops, so that none inherits state from its creator.

Threads are daemons, and begin with an empty context. Loops use the system's clock and selector, and leave the
caller's event loop and signal wake-up alone. ``tests/test_architecture.py`` forbids other ways.
"""

import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from types import ModuleType, SimpleNamespace
from typing import Any, Protocol
lazy import asyncio
lazy from asyncio import AbstractEventLoop

from rapid._base.concurrency import green, originals
from rapid._base.concurrency.futures import settle, uncancellable_future
from rapid._base.concurrency.waiting import Event, wait_for_result
lazy from rapid._base.concurrency.loop import Loop


class Thread(Protocol):
    """The handle of a started thread: the part of ``threading.Thread``'s interface that the library uses."""

    @property
    def native_id(self) -> int | None: ...
    def is_alive(self) -> bool: ...
    def join(self, timeout: float | None = None) -> None: ...


def start_thread(function: Callable[[], object], name: str, *, inherits: bool = False) -> Thread:
    """Call a function on a new OS thread, even under gevent. Raise ``RuntimeError`` if that fails.

    Sentry and OpenTelemetry pass the caller's context variables on to a new thread. ``inherits`` allows that;
    use it only for a thread that works for the caller alone.
    """
    if not green.has_green_threads():
        return _start_standard(function, name, inherits)
    green.remember_hub()  # two threads that load the first hub at once deadlock in its import
    thread = _BareThread(function, name)
    originals.thread.start_new_thread(_run_as_own, (thread.run,))
    with suppress(RuntimeError):
        green.spawn(thread.join)  # a hub that knows of nothing to wait for raises LoopExit
    return thread


def start_application_thread(function: Callable[[], object], name: str, *, inherits: bool = True) -> Thread:
    """Run application code on a new thread of the kind that the application expects.

    Where gevent has patched threads, that is a greenlet of the application's hub. So the function must wait
    only through :mod:`.waiting`.
    """
    if not green.has_green_threads():
        return _start_standard(function, name, inherits)
    if not green.remember_hub():  # gevent has patched a running member, as gunicorn does after post_fork
        return start_thread(function, name)
    thread, context = _BareThread(function, name), copy_context() if inherits else Context()
    green.spawn(lambda: context.run(threading.Thread(target=thread.run, name=name, daemon=True).start))
    return thread


def call_on_thread[Result](function: Callable[[], Result], name: str) -> Future[Result]:
    """Call a function on a new OS thread, and return a future of its result."""
    future: Future[Result] = uncancellable_future()
    start_thread(lambda: settle(future, function), name)
    return future


def start_timer(seconds: float, function: Callable[[], object]) -> None:
    """Call a function after a delay, on a new thread of its own."""

    def wait() -> None:
        Event().wait(seconds)
        function()

    start_thread(wait, "rapid timer")


@contextmanager
def substitute_real_threads(module: ModuleType) -> Iterator[None]:
    """Make another library's module start OS threads, not greenlets, during a ``with`` block."""

    def create(target: Callable[[], object], **options: object) -> _BareThread:
        return _BareThread(target, module.__name__)

    vars(module)["threading"] = SimpleNamespace(**vars(threading) | {"Thread": create})
    try:
        yield
    finally:
        vars(module)["threading"] = threading


def _start_standard(function: Callable[[], object], name: str, inherits: bool) -> Thread:
    sys.audit("rapid.start_thread", name)  # virtual time refuses it, and needs the caller's context for that
    thread = threading.Thread(target=_run_as_own, args=(function,), name=name, daemon=True)
    (copy_context() if inherits else Context()).run(thread.start)
    return thread


def _run_as_own(function: Callable[[], object]) -> None:
    with green.own_thread():
        function()


class _BareThread:
    """A thread handle that does not rely on ``threading.Thread``, for when gevent has patched that."""

    native_id: int | None = None

    def __init__(self, target: Callable[[], object], name: str) -> None:
        self._target, self._name, self._ended = target, name, Event()

    def start(self) -> None:
        originals.thread.start_new_thread(self.run, ())

    def run(self) -> None:
        try:
            self.native_id, threading.current_thread().name = threading.get_native_id(), self._name
            self._target()
        finally:
            self._ended.set()

    def is_alive(self) -> bool:
        return not self._ended.is_set()

    def join(self, timeout: float | None = None) -> None:
        self._ended.wait(timeout)


def create_loop(kind: Callable[..., AbstractEventLoop] | None = None) -> AbstractEventLoop:
    """Return an event loop for a thread of the library. ``kind`` is a subclass of :class:`.loop.Loop`."""
    if sys.platform == "win32":
        # Neither of Windows' two loops can do everything, so the application's policy chooses. A Proactor
        # loop that is created on the main thread takes the signal wake-up.
        loop = wait_for_result(call_on_thread(asyncio.new_event_loop, "rapid new loop"))
        with suppress(AttributeError):  # a loop in C has a clock of its own
            loop.time = originals.monotonic  # type: ignore[method-assign]  # on this loop only
        return loop
    return Context().run(kind or Loop, call_on_thread)


def start_loop(name: str) -> AbstractEventLoop:
    """Return an event loop that runs on a new thread. Once stopped, it cancels its tasks and is closed."""

    def serve() -> None:
        with asyncio.Runner(loop_factory=lambda: loop):
            loop.run_forever()

    loop = create_loop()
    try:
        start_thread(serve, name)
    except RuntimeError:
        loop.close()
        raise
    return loop


def run_loop[Result](main: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine like ``asyncio.run``, on a library loop. Call it on one of the library's threads."""
    with asyncio.Runner(loop_factory=create_loop) as runner:
        return runner.run(main)
