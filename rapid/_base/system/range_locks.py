"""Locks a file, or bytes of a folder, with a lock that belongs to one open file description.

SQLite uses POSIX locks, which a process loses when any part of it closes the file, for instance after copying
it for a backup. Linux's open file description locks have no such flaw, and they exclude POSIX locks too.
"""

import errno
import os
import struct
import sys
from pathlib import Path
from typing import Literal

from rapid._base.system.files import close_now

_FLOCK = struct.Struct("hhqqi0q")
"""``struct flock``: type, whence, start, length and pid."""
_UNSUPPORTED = "this system does not support open file description (OFD) locks"
_held: set[int] = set()
"""The descriptors of this process that hold a lock."""


def lock_file(path: Path) -> int | None:
    """Create the file if necessary, lock it, and return the descriptor that holds the lock.

    Returns None when the system has no such locks or the file cannot be opened. Raises BlockingIOError when
    the file is locked already.
    """
    if sys.platform != "linux":
        return None
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    except OSError:
        return None
    try:
        _control(descriptor, "lock")
    except OSError as error:
        os.close(descriptor)
        if error.errno in (errno.EAGAIN, errno.EACCES):
            raise BlockingIOError(error.errno, error.strerror) from None
        return None
    _held.add(descriptor)
    return descriptor


def unlock_file(descriptor: int | None) -> None:
    """Release a lock from :func:`lock_file`. Does nothing in a forked child."""
    if descriptor is not None and descriptor in _held:
        _held.remove(descriptor)
        try:
            # closing is not enough while a child that is just starting shares the descriptor
            _control(descriptor, "unlock")
        finally:
            close_now(descriptor)


def open_folder(path: Path) -> int:
    """Return a descriptor for :func:`share_byte`, which :func:`unlock_file` closes. Raises OSError."""
    if sys.platform != "linux":
        raise OSError(errno.ENOTSUP, _UNSUPPORTED)
    _held.add(descriptor := os.open(path, os.O_RDONLY | os.O_DIRECTORY))
    return descriptor


def share_byte(descriptor: int, offset: int, *, locked: bool) -> None:
    """Lock one byte for reading, or unlock it."""
    _control(descriptor, "share" if locked else "unlock", offset, 1)


def is_range_locked(descriptor: int, start: int, stop: int) -> bool:
    """Return whether any other descriptor holds a lock on a byte of the range."""
    return start < stop and _control(descriptor, "test", start, stop - start)


def _control(
    descriptor: int, action: Literal["lock", "share", "unlock", "test"], start: int = 0, length: int = 0
) -> bool:
    """Lock, unlock or test a byte range, by default the whole file.

    For ``"test"``, return whether another descriptor holds a conflicting lock.
    """
    if sys.platform != "linux":
        raise OSError(errno.ENOTSUP, _UNSUPPORTED)
    import fcntl

    command = fcntl.F_OFD_GETLK if action == "test" else fcntl.F_OFD_SETLK
    kind = {"share": fcntl.F_RDLCK, "unlock": fcntl.F_UNLCK}.get(action, fcntl.F_WRLCK)
    answer = fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, start, length, 0))
    return int(_FLOCK.unpack(answer)[0]) != fcntl.F_UNLCK


def _close_in_child() -> None:
    """Close the inherited descriptors, so that a forked child does not keep the lock of a dead parent."""
    while _held:
        close_now(_held.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
