"""Files whose lock shows that a process is alive.

On each system, a lock belongs to one opening of a file, and lasts until it is released or its process has
ended. docs/internals/ownership.md has the sources for Windows, under "With a directory".
"""

import os
import socket
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePath

_descriptors: set[int] = set()
"""The open files of this process. A forked child closes them, or it would keep a dead parent's lock."""


def format_sqlite_uri(path: PurePath) -> str:
    """Return the SQLite URI of an absolute path. The server of a UNC path must be in the URI's path."""
    uri = path.as_uri()
    return uri if uri.startswith("file:///") else f"file://{uri.removeprefix('file:')}"


class LockedFile:
    """Creates a file that is locked and written before it appears under its name. Raises OSError."""

    def __init__(self, path: Path, content: bytes) -> None:
        hidden = path.with_name(f".{path.name}.new")
        self._path = path
        self._descriptor = _open(hidden, create=True)
        self._pin: int | None = None
        try:
            _lock(self._descriptor, exclusive=True)
            self.append(content)
            hidden.rename(path)
            if sys.platform == "win32":
                # This forbids deleting the file. While it is open, its name could not be used again.
                self._pin = os.open(path, os.O_RDONLY)
        except OSError:
            _close(self._descriptor)
            hidden.unlink(missing_ok=True)
            raise

    def append(self, data: bytes) -> None:
        """Write at the end of the file, also if it was deleted."""
        os.write(self._descriptor, data)

    def touch(self, nanoseconds: int) -> None:
        """Set the file's modification time."""
        os.utime(self._path if sys.platform == "win32" else self._descriptor, ns=(nanoseconds, nanoseconds))

    def close(self) -> None:
        """Release the lock. Does nothing in a forked child."""
        try:
            # Closing is not enough: a child that is just starting shares the descriptor, and Windows may
            # free the lock only later.
            if self._descriptor in _descriptors:
                _unlock(self._descriptor)
        finally:
            _close(self._descriptor)
            if self._pin is not None:
                os.close(self._pin)


class WatchedFile:
    """Opens any process's :class:`LockedFile`, to read it and test its lock. Raises OSError.

    Use it on one thread.
    """

    def __init__(self, path: Path) -> None:
        self._descriptor = _open(path, create=False)

    def is_locked(self) -> bool:
        """Return whether the file's creator still holds its lock. Other watchers do not affect this."""
        try:
            _lock(self._descriptor, exclusive=False)
        except BlockingIOError:
            return True
        return False

    def stat(self) -> os.stat_result:
        return os.fstat(self._descriptor)

    def read(self, offset: int, size: int) -> bytes:
        os.lseek(self._descriptor, offset, os.SEEK_SET)
        return os.read(self._descriptor, size)

    def close(self) -> None:
        _close(self._descriptor)


@cache
def find_machine() -> str:
    """Return the identity of the running kernel, which its containers share, or else the host's name."""
    if sys.platform == "linux":
        with suppress(OSError):
            return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    return socket.gethostname()


def find_network() -> int | None:
    """Return the identity of this process's network namespace, where the system has those."""
    if sys.platform == "linux":
        with suppress(OSError):
            return Path("/proc/self/ns/net").stat().st_ino
    return None


def describe_owner(path: Path) -> str:
    """Return a remark for an error if the path is known to belong to another user, or an empty text."""
    if sys.platform != "win32":
        with suppress(OSError):
            if (user := path.stat().st_uid) != os.geteuid():
                return f" (it belongs to user {user}, and this is user {os.geteuid()})"
    return ""


def _open(path: Path, *, create: bool) -> int:
    if sys.platform == "win32":
        from rapid._base.system.windows import open_shared

        _descriptors.add(descriptor := open_shared(path, create=create))
    else:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL if create else os.O_RDONLY
        _descriptors.add(descriptor := os.open(path, flags, 0o644))
        if create:
            with suppress(OSError):  # some file systems have no modes
                os.fchmod(descriptor, 0o644)  # whatever the umask: the service must read root's file
    return descriptor


def _lock(descriptor: int, *, exclusive: bool) -> None:
    if sys.platform == "win32":
        from rapid._base.system.windows import lock

        lock(descriptor, exclusive=exclusive)
    else:
        import fcntl

        fcntl.flock(descriptor, (fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH) | fcntl.LOCK_NB)


def _unlock(descriptor: int) -> None:
    if sys.platform == "win32":
        from rapid._base.system.windows import unlock

        unlock(descriptor)
    else:
        import fcntl

        fcntl.flock(descriptor, fcntl.LOCK_UN)


def close_now(descriptor: int) -> None:
    """Close the descriptor of a pipe or folder now. gevent's ``os.close`` may defer that forever."""
    os.closerange(descriptor, descriptor + 1)


def _close(descriptor: int) -> None:
    if descriptor in _descriptors:
        _descriptors.remove(descriptor)
        os.close(descriptor)


def _close_in_child() -> None:
    while _descriptors:
        os.close(_descriptors.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
