"""Finds the gunicorn worker around a member, and observes the signals that a web server handles."""

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from traceback import walk_stack
from types import FrameType
from typing import Any

type Observer = Callable[[signal.Signals], None]


def find_gunicorn_worker() -> Any:
    """Return the gunicorn worker on the stack, or None. The application gets no other reference to it."""
    if (base := sys.modules.get("gunicorn.workers.base")) is None:
        return None
    # in the hook post_fork, no method of the worker runs yet
    found = (frame.f_locals.get(name) for frame, _ in walk_stack(None) for name in ("self", "worker"))
    return next((one for one in found if isinstance(one, base.Worker) and one.pid == os.getpid()), None)


def has_stopped_accepting(worker: Any) -> bool:
    """Return whether a gunicorn worker is ending. Until it has booted, it may still replace its sockets."""
    sockets = (getattr(listener, "sock", listener) for listener in worker.sockets)
    return bool(worker.booted) and not (worker.alive and all(one and one.fileno() >= 0 for one in sockets))


class _Observed:
    """A signal handler that calls the server's handler, and then the observer."""

    def __init__(self, handler: Callable[[int, FrameType | None], object], observer: Observer) -> None:
        self.handler = handler
        self.observer: Observer | None = observer
        self.__self__ = getattr(handler, "__self__", None)  # sse-starlette finds the server there

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self.handler(number, frame)
        if self.observer is not None:
            self.observer(signal.Signals(number))


@contextmanager
def observe_stop_signals(observer: Observer) -> Iterator[None]:
    """Call ``observer`` after the handlers of SIGTERM and SIGINT. An unhandled signal keeps its effect."""
    with _observe(signal.SIGTERM, observer), _observe(signal.SIGINT, observer):
        yield


@contextmanager
def _observe(number: signal.Signals, observer: Observer) -> Iterator[None]:
    handler = signal.getsignal(number)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    observed = _Observed(handler, observer)
    signal.signal(number, observed)
    try:
        yield
    finally:
        observed.observer = None
        # the applications of one process, as in a test, end in any order
        while isinstance(outermost := signal.getsignal(number), _Observed) and outermost.observer is None:
            signal.signal(number, outermost.handler)
