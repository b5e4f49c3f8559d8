"""Network namespaces of Linux: making one, running programs in it, and moving this process to one."""

import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

from rapid._base.system.unix import os

_SIOCSIFFLAGS = 0x8914
_IFF_UP = 0x1
_CURRENT = "/proc/thread-self/ns/net"

OWN = "own"
"""The loopback device carried nothing but the run."""
SHARED = "shared"
"""The loopback device carried the traffic of other programs as well."""


class Namespace:
    """A new network namespace, which requires root.

    It has no name, so the kernel removes it, with its links and rules, as soon as it is closed and no process
    is in it any more. Thus nothing is left behind, even when this process is killed.
    """

    _file: TextIO

    def __init__(self) -> None:
        if sys.platform != "linux":
            raise OSError("network namespaces need Linux")
        with open(_CURRENT) as own:
            os.unshare(os.CLONE_NEWNET)
            try:
                self._file = open(_CURRENT)  # noqa: SIM115 - close() closes it
            finally:
                os.setns(own.fileno())

    @property
    def path(self) -> str:
        """The path by which other processes find it, for as long as it is open."""
        return f"/proc/{os.getpid()}/fd/{self._file.fileno()}"

    def command(self, *command: str) -> list[str]:
        """Return a command that runs ``command`` in the namespace, under the same process id."""
        return ["nsenter", f"--net={self.path}", "--", *command]

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread into the namespace, to open sockets there. Do not await inside the block."""
        if sys.platform != "linux":
            raise OSError("network namespaces need Linux")
        with open(_CURRENT) as own:
            os.setns(self._file.fileno())
            try:
                yield
            finally:
                os.setns(own.fileno())

    def close(self) -> None:
        """Release the namespace."""
        self._file.close()


def leave_network() -> str:
    """Move this thread, and all processes that it starts from now on, to a network with nothing but ``lo``.

    This requires root, or a kernel that lets users make namespaces, and a process with a single thread. It
    cannot be undone, and the new network does not reach the outside.

    Returns:
        ``OWN``, or ``SHARED`` when it is not allowed and nothing has changed.
    """
    if sys.platform != "linux":
        return SHARED
    # some systems let a user make the namespace and then do nothing in it, so another process tries first
    child = os.fork()
    if child == 0:
        try:
            _leave()
        except OSError:
            os._exit(1)
        os._exit(0)
    _, status = os.waitpid(child, 0)
    if status != 0:
        return SHARED
    _leave()
    return OWN


def _leave() -> None:
    if sys.platform != "linux":
        raise OSError("network namespaces need Linux")
    import fcntl

    user, group = os.geteuid(), os.getegid()
    is_root = user == 0
    os.unshare(os.CLONE_NEWNET if is_root else os.CLONE_NEWNET | os.CLONE_NEWUSER)
    if not is_root:
        # the new namespace keeps the ids of user and group
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sh14x", b"lo", _IFF_UP))
