"""Wakes a thread at a signal, even while the main thread is inside a long call of a C library.

A handler in Python would wait for that call. :mod:`faulthandler` has a handler in C, which any thread can
install, and which writes to a file of our choice. Here that file is a pipe.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress

from rapid._base.concurrency.originals import RLock, system
from rapid._base.concurrency.threads import start_thread, start_timer
from rapid._base.system.unix import faulthandler, signal

with suppress(ImportError):
    import ctypes

_STOP = b"\0"
SETTLE = 0.1
"""Seconds after a signal by which the handler in C has returned."""


class Watch:
    """A handler in C, and a thread that calls ``woken(reader)`` when that handler has written to the pipe."""

    def __init__(self, woken: Callable[[int], object]) -> None:
        self._woken = woken
        self._lock = RLock()
        self._armed: dict[int, bool] = {}
        """The watched signals, and whether each interrupts system calls."""
        self._is_settling = False
        self.reader, self.writer = os.pipe()
        if sys.platform != "win32":
            os.set_blocking(self.writer, False)
        try:
            self.thread = start_thread(self._wait, "rapid sigterm")
        except RuntimeError:
            self._close_pipe()
            raise

    def arm(self, number: int, *, chain: bool) -> None:
        """Install the handler in C. With ``chain``, the signal also keeps the effect that it has now."""
        with self._lock:
            if number not in self._armed:
                interrupts = self._armed[number] = _interrupts_calls(number)
                # A dump of no threads is "...". A dump of the current one is empty on a thread of gRPC.
                faulthandler.register(number, self.writer, all_threads=True, chain=chain, max_threads=-1)
                signal.siginterrupt(number, interrupts)

    def disarm(self) -> None:
        """Remove the handlers in C. Call this before setting another handler, which it would overwrite."""
        with self._lock:
            while self._armed:
                number, _ = self._armed.popitem()
                interrupts = _interrupts_calls(number)  # the program may have changed that since
                faulthandler.unregister(number)
                signal.siginterrupt(number, interrupts)

    def stop(self) -> None:
        """Remove the handlers in C, and end the thread."""
        self.disarm()
        system.write(self.writer, _STOP)  # the end of the pipe would not do: a child may have a copy
        self.thread.join()
        self._close_pipe()

    def forget(self) -> None:
        """Remove the handlers in C in a forked child, which has neither the thread nor a usable lock."""
        self._lock = RLock()
        self.disarm()
        self._close_pipe()

    def _close_pipe(self) -> None:
        system.close(self.reader)
        system.close(self.writer)

    def _wait(self) -> None:
        while _STOP not in system.read(self.reader, 4096):
            self._woken(self.reader)
            if not self._is_settling:
                self._is_settling = True
                with suppress(RuntimeError):  # the process is ending
                    start_timer(SETTLE, self._settle)

    def _settle(self) -> None:
        """Let the next signal interrupt system calls again: faulthandler turns that off each time it runs."""
        with self._lock:
            self._is_settling = False
            for number, interrupts in self._armed.items():
                signal.siginterrupt(number, interrupts)


def _interrupts_calls(number: int) -> bool:
    """Return whether a signal lacks ``SA_RESTART``, which Python can set but not read."""
    with suppress(NameError, OSError):  # without ctypes, assume Python's default
        action = ctypes.create_string_buffer(256)
        ctypes.CDLL(None).sigaction(number, None, action)
        mask_size, restart = (128, 0x10000000) if sys.platform == "linux" else (4, 2)
        flags = ctypes.c_int.from_buffer(action, ctypes.sizeof(ctypes.c_void_p) + mask_size)
        return not flags.value & restart
    return True
