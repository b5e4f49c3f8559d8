"""Command lines, signals and limits of processes.

A *group* is a process with all that it has started. On Unix, the process must lead a process group.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import psutil

KILL: signal.Signals = getattr(signal, "SIGKILL", signal.SIGTERM)
"""The signal that ends a process unconditionally. On Windows SIGTERM does that."""
_OPEN_MAX = 10240
"""The descriptors that any macOS grants. It calls its hard limit infinite, but may refuse more."""


def split_command(line: str) -> list[str]:
    """Split a command line as a POSIX shell does. On Windows, a backslash escapes only a double quote."""
    if sys.platform == "win32":
        # no argument can contain the null character
        return [word.replace("\0", "\\") for word in shlex.split(re.sub(r'\\(?!\\*")', "\0", line))]
    return shlex.split(line)


def name_shell() -> str:
    """Return how a user runs a command in this system's shell."""
    return 'cmd /c "COMMAND"' if sys.platform == "win32" else "sh -c 'COMMAND'"


def find_program(name: str) -> str:
    """Return the name by which a program starts. Windows adds only ``.exe``, but ``az`` is ``az.cmd``."""
    if sys.platform == "win32":
        from shutil import which

        if not which(f"{name}.exe"):
            return which(f"{name}.cmd") or which(f"{name}.bat") or name
    return name


def signal_group(pid: int, number: signal.Signals) -> None:
    """Send a signal to a group, unless it has ended. On Windows, it kills the first process alone."""
    if sys.platform == "win32":
        with suppress(OSError):  # the error for an ended process depends on whether a handle is left
            os.kill(pid, number)
    else:
        # macOS denies access to a group that has ended, but was not waited for yet
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, number)


def kill_group(pid: int) -> None:
    """Kill a group, unless it has ended."""
    if sys.platform == "win32":
        _apply_to_tree(pid, lambda process: process.kill())
    else:
        signal_group(pid, KILL)


def suspend_group(pid: int) -> None:
    """Stop a group from running, unless it has ended."""
    if sys.platform == "win32":
        _apply_to_tree(pid, lambda process: process.suspend())
    else:
        signal_group(pid, signal.SIGSTOP)


def _apply_to_tree(pid: int, action: Callable[[psutil.Process], None]) -> None:
    import psutil

    with suppress(psutil.NoSuchProcess):
        root = psutil.Process(pid)
        for process in (root, *root.children(recursive=True)):
            with suppress(psutil.NoSuchProcess, psutil.AccessDenied):  # it is ending
                action(process)


def read_descriptor_limits() -> tuple[int, int]:
    """Return how many descriptors this process may open, and how far it can raise that limit."""
    if sys.platform == "win32":
        return sys.maxsize, sys.maxsize
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft = sys.maxsize if soft == resource.RLIM_INFINITY else soft
    return soft, max(soft, _OPEN_MAX) if hard == resource.RLIM_INFINITY else hard


def allow_all_descriptors() -> None:
    """Raise the limit of descriptors as far as possible, also for the processes that this one starts."""
    now, most = read_descriptor_limits()
    if sys.platform != "win32" and now < most:
        import resource

        resource.setrlimit(resource.RLIMIT_NOFILE, (most, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
