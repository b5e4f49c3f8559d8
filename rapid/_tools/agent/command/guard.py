"""The guard: a process that runs one command, and terminates it before the member's lease expires.

The member may be suspended or killed at any time, so the guard enforces the deadline, in a session of its
own. Member and guard exchange JSON lines over the socket whose descriptor is the only argument;
``guarded.py`` is the member's end. All times come from :data:`rapid._member.process.clock.clock`,
which the processes of a host share.
"""

import ctypes
import json
import select
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any

from rapid._base.system.unix import os, signal, socket
from rapid._member.process.clock import clock
from rapid._tools.agent.command.supervisor_signals import SupervisorSignals, read_parent

LONGEST_WAIT = 0.05
"""The most seconds between two deadline checks. Unlike a timeout, the clock counts a system suspend."""
RELAY_DELAY = 0.1
"""Seconds by which relaying a signal to the command is delayed, so that it is not delivered twice.

systemd signals the main process first, and then all other processes of the service.
"""
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


class Guard:
    """Runs the command of ``rapid run`` from a separate process, and kills it before the lease expires.

    :meth:`run` returns once all processes of the command have ended.
    """

    def __init__(self, member: socket.socket) -> None:
        self._member: socket.socket | None = member
        self._unread = b""
        self._order: dict[str, Any] = {}
        self._terminate_at = self._kill_at = -inf
        self._grace_ends = inf
        self._child: subprocess.Popen[bytes] | None = None
        self._supervisor = SupervisorSignals()
        self._relays: list[tuple[float, int]] = []
        """The signals that are still to be sent, each with its time."""

    def run(self) -> None:
        wakeup = _wake_at_signals()
        while self._member is not None and self._terminate_at == -inf:
            self._receive(LONGEST_WAIT, wakeup)
        self._receive(0.0, wakeup)
        if self._grace_ends < inf or clock() >= self._terminate_at:
            self._report(expired=True)
            return
        for number in self._order["ignored"]:
            signal.signal(number, signal.SIG_IGN)
        try:
            self._child = child = _spawn(
                self._order["command"], self._order["environment"], self._supervisor.unblock
            )
        except OSError as error:
            self._report(errno=error.errno)
            return
        self._report(pid=child.pid)
        while self._reap(child):
            now = clock()
            if self._grace_ends == inf and now >= self._terminate_at:
                self._report(expired=True)
                self._stop(signal.SIGTERM)
            self._send_due_signals()
            kill_at = min(self._kill_at, self._grace_ends)
            if now >= kill_at:
                self._kill()
            times = (self._terminate_at, kill_at, *(at for at, _ in self._relays))
            due = min((at for at in times if at > now), default=inf)
            self._receive(min(due - now, LONGEST_WAIT), wakeup)

    def _receive(self, timeout: float, wakeup: int) -> None:
        """Wait for a message or a signal, and handle all messages that have arrived."""
        waits_for = [wakeup] if self._member is None else [wakeup, self._member.fileno()]
        if wakeup in select.select(waits_for, [], [], timeout)[0]:
            os.read(wakeup, 4096)
        while self._member is not None:
            try:
                data = self._member.recv(65536, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self._member.close()
                self._member = None
                self._stop(signal.SIGTERM)
            *lines, self._unread = (self._unread + data).split(b"\n")
            for line in lines:
                self._handle(json.loads(line))

    def _handle(self, message: dict[str, Any]) -> None:
        match message:
            case {"command": _}:
                self._order = message
            case {"terminate_at": terminate_at, "kill_at": kill_at}:
                self._terminate_at, self._kill_at = terminate_at, kill_at
            case {"signal": signal.SIGKILL}:
                self._signal(signal.SIGKILL)
            case {"signal": number}:
                self._relays.append((clock() + RELAY_DELAY, number))
            case {"stop": number, "relayed": relayed}:
                self._stop(number, RELAY_DELAY if relayed else 0.0)

    def _stop(self, number: int, delay: float = 0.0) -> None:
        """Schedule the signal that stops the command, and start the grace period. Later calls do nothing."""
        if self._grace_ends == inf:
            at = min(clock() + delay, max(clock(), self._terminate_at))
            self._grace_ends = at + self._order.get("grace", 0.0)
            self._relays += [(at, number), (at, signal.SIGCONT)]  # a stopped process handles no signal

    def _send_due_signals(self) -> None:
        """Send the command each signal that is due, unless the supervisor (systemd) has already sent it."""
        self._supervisor.collect()
        now = clock()
        for at, number in self._relays:
            if at <= now and not self._supervisor.take(number):
                self._signal(number)
        self._relays = [relay for relay in self._relays if relay[0] > now]

    def _signal(self, number: int) -> bool:
        """Signal the command's process group, and return whether it exists."""
        if self._child is None:
            return False
        try:
            os.killpg(self._child.pid, number)
        except ProcessLookupError, PermissionError:
            return False
        return True

    def _kill(self) -> None:
        """Kill the command's process group and the guard's children, which include adopted orphans."""
        self._signal(signal.SIGKILL)
        for pid in _list_children():
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)

    def _reap(self, child: subprocess.Popen[bytes]) -> bool:
        """Reap the child processes that have exited, and return whether any process is left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return self._signal(0)
            if pid == 0:
                break
            if pid == child.pid:
                child.returncode = os.waitstatus_to_exitcode(status)
                self._report(returncode=child.returncode)
                self._stop(signal.SIGTERM)
        if child.returncode is not None and not self._signal(0):
            self._kill()  # only processes outside the group are left, and they got no SIGTERM to act on
        return True

    def _report(self, **message: object) -> None:
        if self._member is not None:
            with suppress(OSError):
                self._member.sendall(json.dumps(message).encode() + b"\n")


def _wake_at_signals() -> int:
    """Return a descriptor that becomes readable when a child ends."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    return int(readable)


def _spawn(
    command: list[str], environment: dict[str, str], unblock: Callable[[], None]
) -> subprocess.Popen[bytes]:
    """Start the command in a process group of its own. On Linux it cannot outlive the guard."""
    if sys.platform != "linux":
        return subprocess.Popen(command, env=environment, process_group=0)
    import fcntl

    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)

    def prepare() -> None:
        prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        with suppress(OSError):  # before the exec, because the guard may be killed at any time
            fcntl.fcntl(tripwire, fcntl.F_SETOWN, -os.getpid())
            fcntl.fcntl(tripwire, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(tripwire, fcntl.F_SETFL, os.O_ASYNC)
        unblock()

    # only the guard holds the writing end; when that closes, the kernel sends SIGKILL to the whole group
    tripwire, _ = os.pipe()
    return subprocess.Popen(
        command, env=environment, process_group=0, pass_fds=[tripwire], preexec_fn=prepare
    )


def _list_children() -> list[int]:
    """Return the children of this process, where the system lists them in /proc."""
    children = []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if read_parent(path) == os.getpid():
                children.append(int(path.name))
    return children


if __name__ == "__main__":
    # the original descriptor closes at the exit, which tells the member that all processes have ended
    Guard(socket.socket(fileno=os.dup(int(sys.argv[1])))).run()
