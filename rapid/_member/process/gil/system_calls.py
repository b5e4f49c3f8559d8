"""The system calls of a starved thread, which do not release the GIL.

Python releases the GIL for each system call, also for one that cannot block, and the caller must then queue
for it again. ``ctypes.PyDLL`` keeps it.
"""

import ctypes
import os
import socket
import sys
from collections.abc import Mapping
from selectors import EVENT_READ, EVENT_WRITE, SelectorKey
from typing import TYPE_CHECKING, Any, override

if TYPE_CHECKING and sys.platform == "win32":  # where this module is not imported
    select: Any
else:
    from rapid._base.concurrency.originals import select

_libc = ctypes.PyDLL(None, use_errno=True)
_poll, _recv, _prctl = _libc.ppoll, _libc.recv, _libc.prctl
_prctl.argtypes = ctypes.c_int, ctypes.c_ulong
_poll.argtypes = ctypes.c_void_p, ctypes.c_ulong, ctypes.c_void_p, ctypes.c_void_p
_recv.argtypes = ctypes.c_int, ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
_recv.restype = ctypes.c_ssize_t
_Timespec = ctypes.c_long * 2
_PR_SET_TIMERSLACK = 29


class _Request(ctypes.Structure):
    _fields_ = (("fd", ctypes.c_int), ("events", ctypes.c_short), ("revents", ctypes.c_short))


def poll(registered: Mapping[Any, SelectorKey], seconds: float) -> list[tuple[SelectorKey, int]]:
    """Return the ready files, as a selector does, after waiting up to ``seconds`` but less than a second.

    The wait keeps the GIL, so no other thread runs Python code meanwhile.
    """
    keys = list(registered.values())
    requests = (_Request * len(keys))(*(_Request(key.fd, _to_flags(key.events)) for key in keys))
    if _poll(requests, len(keys), _Timespec(0, int(min(seconds, 0.999) * 1e9)), None) <= 0:
        return []
    ready = ((key, _to_events(one.revents) & key.events) for key, one in zip(keys, requests, strict=True))
    return [(key, events) for key, events in ready if events]


def _to_flags(events: int) -> int:
    return (select.POLLIN if events & EVENT_READ else 0) | (select.POLLOUT if events & EVENT_WRITE else 0)


def _to_events(flags: int) -> int:
    """Translate as the standard selectors do: an error makes a file both readable and writable."""
    if flags & select.POLLNVAL:  # epoll forgets a closed file
        return 0
    return (EVENT_READ if flags & ~select.POLLOUT else 0) | (EVENT_WRITE if flags & ~select.POLLIN else 0)


class _GilKeepingSocket(socket.socket):
    __slots__ = ()

    @override
    def recv(self, size: int, flags: int = 0, /) -> bytes:
        if self.gettimeout() != 0:
            return super().recv(size, flags)
        buffer = ctypes.create_string_buffer(size)
        if (received := _recv(self.fileno(), buffer, size, flags)) < 0:
            raise OSError(code := ctypes.get_errno(), os.strerror(code))
        return buffer[:received]  # type: ignore[return-value]  # a slice of characters is bytes


def keep_gil_in_reads(file: object) -> None:
    """Make a plain socket keep the GIL during non-blocking reads. Ignore any other kind of file."""
    if type(file) is _GilKeepingSocket.__base__:  # `socket.socket` may have been patched since
        file.__class__ = _GilKeepingSocket


def set_timer_slack(seconds: float) -> None:
    """Set the seconds by which the kernel may prolong this thread's timed waits; 0 selects the default."""
    _prctl(_PR_SET_TIMERSLACK, int(seconds * 1e9))
