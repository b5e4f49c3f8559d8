"""Tells a guard which signals the supervisor has sent to every process of the service, as systemd does."""

import os
import sys
from contextlib import suppress
from math import inf
from pathlib import Path

from rapid._base.system.unix import signal
from rapid._member.process.clock import clock

SURVIVED = ("SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH")
MEMORY = 5.0
"""Seconds for which a supervisor's signal is remembered: enough for a busy member to relay its copy."""


class SupervisorSignals:
    """Keeps signals from terminating the guard process, and records those sent by an ancestor process.

    The guard has a session of its own. So if a supervisor's signal reaches the guard, the supervisor has
    signalled all processes, and the command has the signal too. ``pkill python`` signals the guard but not
    the command. Its signal is not recorded, because ``pkill`` is not an ancestor.
    Only Linux names the sender; elsewhere no signal is remembered.
    """

    def __init__(self) -> None:
        self._numbers = [signal.Signals[name] for name in SURVIVED]
        self._received: dict[int, float] = {}
        if sys.platform == "linux":
            signal.pthread_sigmask(signal.SIG_BLOCK, self._numbers)
        for number in self._numbers:
            # a handler, because the command would inherit SIG_IGN
            signal.signal(number, lambda *_: None)

    def unblock(self) -> None:
        """Restore the signal mask, in the command's process."""
        signal.pthread_sigmask(signal.SIG_UNBLOCK, self._numbers)

    def collect(self) -> None:
        """Consume the pending signals, and record those that an ancestor process has sent."""
        if sys.platform == "linux":
            while (info := signal.sigtimedwait(self._numbers, 0)) is not None:
                if _is_ancestor(info.si_pid):
                    self._received[info.si_signo] = clock()

    def take(self, number: int) -> bool:
        """Return whether the supervisor has recently sent this signal, and clear the record of it."""
        self.collect()
        return clock() - self._received.pop(number, -inf) < MEMORY


def _is_ancestor(pid: int) -> bool:
    """Return whether a process is an ancestor of this one, or outside its PID namespace (0)."""
    ancestor = os.getppid()
    with suppress(OSError):
        while ancestor not in (pid, 0):
            ancestor = read_parent(Path(f"/proc/{ancestor}"))
    return pid in (ancestor, 0, 1)


def read_parent(process: Path) -> int:
    """Return the parent's id from a process's directory in /proc. Raises OSError once it has ended."""
    fields = (process / "stat").read_bytes().rpartition(b")")[2].split()
    if len(fields) < 2:
        raise ProcessLookupError(process.name)
    return int(fields[1])
