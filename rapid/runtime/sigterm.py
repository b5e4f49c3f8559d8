"""Lets members leave at a SIGTERM that the program does not handle. The signal then ends the process.

A handler in Python runs only on the main thread, which may be inside a long call of a C library. So
:mod:`faulthandler`, whose handler is in C, wakes a thread that does the work. The handler in Python only
halts the main thread, so that the program takes no further step, as without the library.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from types import FrameType
from typing import NoReturn, Protocol

from rapid.log import flush, log

SIGTERM = signal.SIGTERM
PING_TIMEOUT = 0.5
"""Seconds for which the library's thread may be stuck before the main thread is allowed to go on."""
PING_INTERVAL = 0.02
MARGIN = 3.0
"""Seconds for the log's last lines, after which the process exits in any case."""
STATUS = 128 + SIGTERM
"""The exit status where the signal cannot end the process: what a shell would report for it."""


class Leaver(Protocol):
    """A member that leaves at SIGTERM."""

    @property
    def departure_timeout(self) -> float: ...
    def depart(self) -> Future[None]: ...
    def call(self, function: Callable[[], object]) -> None: ...


class _Watch:
    """The handler in C, and the thread that it wakes through a pipe."""

    def __init__(self) -> None:
        self.reader, self.writer = os.pipe()
        os.set_blocking(self.writer, False)
        self.thread = threading.Thread(target=self._wait, name="rapid sigterm", daemon=True)
        try:
            self.thread.start()
        except RuntimeError:
            self.close_pipe()
            raise
        if threading.current_thread() is threading.main_thread():
            signal.signal(SIGTERM, _halt)
        self._halts = is_own(signal.getsignal(SIGTERM))
        faulthandler.register(SIGTERM, self.writer, all_threads=False, chain=self._halts)

    def stop(self) -> None:
        """Remove the handler in C, unless the program has replaced it, and end the thread."""
        self.unregister()
        os.write(self.writer, b"\0")  # the end of the pipe would not do: a child may have a copy
        self.thread.join()
        self.close_pipe()

    def unregister(self) -> None:
        # this puts back the handler that stood before, also over one that the program has installed since
        now = signal.getsignal(SIGTERM)
        is_unharmed = callable(now) if self._halts else now is signal.SIG_DFL
        present = None if is_unharmed else _call_python("PyOS_getsig")
        faulthandler.unregister(SIGTERM)
        if present is not None:
            _call_python("PyOS_setsig", present)

    def close_pipe(self) -> None:
        os.close(self.reader)
        os.close(self.writer)

    def _wait(self) -> None:
        if os.read(self.reader, 1) != b"\0":
            _leave_and_end()


_members: dict[Leaver, None] = {}
_watch: _Watch | None = None
_lock = threading.RLock()
_is_ending = False
_fork = threading.local()


def register(member: Leaver) -> None:
    """Have a member leave at SIGTERM, as long as the program neither handles nor ignores the signal."""
    global _watch
    if not (hasattr(faulthandler, "register") and hasattr(signal, "pthread_sigmask")):
        return  # on Windows SIGTERM cannot be handled
    with _lock:
        _members[member] = None
        try:
            if _watch is None and _is_unhandled():
                _watch = _Watch()
        except (OSError, RuntimeError) as error:
            log.warning("the member will not leave at SIGTERM", reason=str(error))


def unregister(member: object) -> None:
    """Forget a member that has ended. The watch ends with the last one."""
    global _members, _watch
    with _lock:
        _members = {one: None for one in _members if one is not member}
        if _members or _watch is None or _is_ending:
            return
        watch, _watch = _watch, None
        watch.stop()


def restore_default() -> None:
    """Remove the handler in Python once no member needs it. Only the main thread can."""
    with _lock:
        if _watch is None and threading.current_thread() is threading.main_thread():
            _remove_halt()


def is_own(handler: object) -> bool:
    """Return whether a result of :func:`signal.getsignal` stands for the default effect."""
    return handler is _halt


def await_end() -> None:
    """Keep a process that has received SIGTERM from exiting with another status."""
    if _is_ending and _watch is not None:
        _watch.thread.join()


def _halt(number: int, frame: FrameType | None) -> None:
    """Halt the main thread until the process ends."""
    if not is_own(signal.getsignal(SIGTERM)):
        return  # the program's own handler calls its predecessor, and decides itself when to end
    if (watch := _watch) is None:
        _end()
    # a program that has restored this handler, as uvicorn does, has not restored the one in C
    with suppress(OSError):
        os.write(watch.writer, b"!")
    while (member := next(iter(_members.copy()), None)) is not None:
        answered = threading.Event()
        member.call(answered.set)
        # the signal may have interrupted this thread while it held a lock that the library needs
        if not answered.wait(PING_TIMEOUT):
            return
        time.sleep(PING_INTERVAL)
    watch.thread.join()
    _end()


def _leave_and_end() -> NoReturn:
    global _is_ending
    _is_ending = True
    try:
        members = list(_members.copy())
        timeout = max((member.departure_timeout for member in members), default=0.0)
        # the process must end even if this thread gets stuck
        limit = threading.Timer(timeout + MARGIN, os._exit, [STATUS])
        limit.daemon = True
        limit.start()
        wait([member.depart() for member in members], timeout)
        flush()
    finally:
        _end()


def _end() -> NoReturn:
    try:
        _call_python("PyOS_setsig", signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [SIGTERM])
        signal.raise_signal(SIGTERM)
    finally:
        os._exit(STATUS)  # the kernel spares PID 1


def _remove_halt() -> None:
    if is_own(signal.getsignal(SIGTERM)):
        signal.signal(SIGTERM, signal.SIG_DFL)


def _is_unhandled() -> bool:
    """Return whether SIGTERM has its default effect. Only Linux reveals the handlers of C libraries."""
    if (handler := signal.getsignal(SIGTERM)) is not signal.SIG_DFL:
        return is_own(handler)
    with suppress(OSError), open("/proc/self/status", "rb") as status:
        caught = [int(line.split()[1], 16) for line in status if line.startswith(b"SigCgt:")]
        return not any(mask >> (SIGTERM - 1) & 1 for mask in caught)
    return True


def _call_python(name: str, *handler: int) -> int:
    """Get or set the address of the handler in C. Unlike :func:`signal.signal`, this works on any thread."""
    import ctypes

    prototype = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int, *(ctypes.c_size_t for _ in handler))
    return int(prototype((name, ctypes.pythonapi))(SIGTERM, *handler))


def _before_fork() -> None:
    # until the child has its default back, its SIGTERM would wake the parent's thread
    _fork.mask = None if _watch is None else signal.pthread_sigmask(signal.SIG_BLOCK, [SIGTERM])


def _after_fork() -> None:
    if (mask := getattr(_fork, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _reset_in_child() -> None:
    global _watch, _lock, _is_ending
    watch, _watch, _lock, _is_ending = _watch, None, threading.RLock(), False
    _members.clear()
    if watch is not None:
        watch.unregister()
        watch.close_pipe()
    _remove_halt()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_reset_in_child)
