"""Locks a file, or bytes of a folder, with a lock that belongs to one open file description.

SQLite uses POSIX locks, which a process loses when any part of it closes the file, for instance after copying
it for a backup. Linux's open file description locks have no such flaw, and they exclude POSIX locks too.
"""

from __future__ import annotations

import errno
import os
import struct
import sys
from pathlib import Path

_FLOCK = struct.Struct("hhqqi0q")
"""``struct flock``: type, whence, start, length and pid."""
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
        _set_lock(descriptor, locked=True)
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
            _set_lock(descriptor, locked=False)
        finally:
            os.close(descriptor)


def open_folder(path: Path) -> int:
    """Return a descriptor for :func:`share_byte`, which :func:`unlock_file` closes. Raises OSError."""
    if sys.platform != "linux":
        raise OSError(errno.ENOTSUP, "this system does not support open file description (OFD) locks")
    _held.add(descriptor := os.open(path, os.O_RDONLY | os.O_DIRECTORY))
    return descriptor


def share_byte(descriptor: int, offset: int, *, locked: bool) -> None:
    """Lock one byte for reading, or unlock it."""
    import fcntl

    _control(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK if locked else fcntl.F_UNLCK, offset, 1)


def is_range_locked(descriptor: int, start: int, stop: int) -> bool:
    """Return whether any other descriptor holds a lock on a byte of the range."""
    import fcntl

    if start >= stop:
        return False
    return _control(descriptor, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, start, stop - start) != fcntl.F_UNLCK


def _set_lock(descriptor: int, *, locked: bool) -> None:
    import fcntl

    _control(descriptor, fcntl.F_OFD_SETLK, fcntl.F_WRLCK if locked else fcntl.F_UNLCK, 0, 0)


def _control(descriptor: int, command: int, kind: int, start: int, length: int) -> int:
    """Run a command on a range, or with length 0 on the whole file. Return the kind of lock in its answer."""
    import fcntl

    answer = fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, start, length, 0))
    return int(_FLOCK.unpack(answer)[0])


def _close_in_child() -> None:
    """Close the inherited descriptors, so that a forked child does not keep the lock of a dead parent."""
    while _held:
        os.close(_held.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
