"""The member's side of a guard process: starts it, passes on the lease, and learns how the command ended."""

import asyncio
import json
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from rapid._base.system.unix import os, signal
from rapid._member.process.clock import clock

TERMINATE_BEFORE = 0.1
"""The command gets SIGTERM when this fraction of the lease duration is left. Renewals come earlier."""
KILL_BEFORE = 0.05
"""The command gets SIGKILL when this fraction of the lease duration is left."""
SEND_TIMEOUT = 5.0
"""Seconds for a guard to read a command whose environment is larger than the socket's buffer."""


class GuardedCommand:
    """One run of a command under a guard process, which terminates it before the lease expires.

    The guard starts the command at the first :meth:`extend`.

    Args:
        command: The program and its arguments.
        environment: The whole environment of the command.
        lease: The duration of a lease, in seconds.
        grace: Seconds between the request to stop and SIGKILL, if the lease lasts that long.
        started: Called with the process id of the command.
        ignored: The signals that the command ignores at its start.
    """

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        lease: float,
        grace: float,
        started: Callable[[int], None],
        ignored: Sequence[int] = (),
    ) -> None:
        self.ended = asyncio.Event()
        """Set once the command and all its processes have ended."""
        self.returncode: int | None = None
        """As in :mod:`subprocess`; None when the command has not started or not ended."""
        self.errno: int | None = None
        """The error number if the command could not start."""
        self.expired = False
        """Whether the guard ended the command, or did not start it, because the lease was about to end."""
        self.stopping = False
        """Whether the member has asked the command to end."""
        self.lease = lease
        self._started = started
        self._pid: int | None = None
        self._unread = b""
        self._backstop: asyncio.TimerHandle | None = None
        self._socket, theirs = socket.socketpair()
        with theirs:
            self._guard = subprocess.Popen(
                [sys.executable, "-P", "-m", "rapid._tools.agent.command.guard", str(theirs.fileno())],
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        self._socket.settimeout(SEND_TIMEOUT)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket, self._receive)
        self._send(command=list(command), environment=dict(environment), grace=grace, ignored=list(ignored))

    def extend(self, expires_at: float) -> None:
        """Tell the guard when the lease ends."""
        if self.ended.is_set():
            return
        kill_at = expires_at - KILL_BEFORE * self.lease
        self._send(terminate_at=expires_at - TERMINATE_BEFORE * self.lease, kill_at=kill_at)
        if self._backstop is not None:
            self._backstop.cancel()
        # the guard itself may be suspended, so the member also kills the command before the lease expires
        self._backstop = self._loop.call_later((kill_at + expires_at) / 2 - clock(), self._expire)

    def send_signal(self, number: int) -> None:
        """Pass a signal on to the command's process group."""
        self._send(signal=number)

    def stop(self, number: int = signal.SIGTERM, *, relayed: bool = False) -> None:
        """Stop the command with this signal, unless it is already stopping, and SIGKILL after ``grace``.

        ``relayed`` says that a supervisor may be sending the same signal to all processes right now.
        """
        self.stopping = True
        self._send(stop=number, relayed=relayed)

    def _send(self, **message: object) -> None:
        with suppress(OSError):  # the guard has ended, which _receive() handles
            self._socket.sendall(json.dumps(message).encode() + b"\n")

    def _receive(self) -> None:
        try:
            data = self._socket.recv(4096)
        except OSError:
            data = b""
        if not data:
            self._finish()
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            match json.loads(line):
                case {"pid": int(pid)}:
                    self._pid = pid
                    self._started(pid)
                case {"returncode": int(returncode)}:
                    self.returncode = returncode
                case {"errno": int(errno)}:
                    self.errno = errno
                case {"expired": True}:
                    self.expired = True

    def _expire(self) -> None:
        self.expired = True
        self._kill_group()
        self._guard.send_signal(signal.SIGCONT)

    def _kill_group(self) -> None:
        # a guard that has exited normally has reaped the group, whose id may be in use again
        if self._pid is not None and self._guard.poll() != 0:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._pid, signal.SIGKILL)

    def _finish(self) -> None:
        self._loop.remove_reader(self._socket)
        self._socket.close()
        if self._backstop is not None:
            self._backstop.cancel()
        self._guard.wait()  # its exit has closed the socket
        self._kill_group()
        self.ended.set()
