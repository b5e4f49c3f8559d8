"""Stops code that would leave the simulation, where time is real and no seed decides."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any, NoReturn

from rapid.errors import StateError
from rapid.runtime.environment import environment

if TYPE_CHECKING:
    from rapid.testing.engine.scheduler import Scheduler

_REMEDIES = {
    "a thread": "call the function directly, and use rapid.Cluster in place of rapid.blocking",
    "a socket": "replace the client with a fake in memory",
    "a process": "replace it with a coroutine",
    "a signal": "leave the handler out",
}
_AUDITED = {
    "_thread.start_new_thread": ("a thread", "Thread.start()"),
    "_thread.start_joinable_thread": ("a thread", "Thread.start()"),
    "socket.connect": ("a socket", "socket.connect()"),
    "socket.sendto": ("a socket", "socket.sendto()"),
    "socket.getaddrinfo": ("a socket", "socket.getaddrinfo()"),
    "socket.gethostbyname": ("a socket", "socket.gethostbyname()"),
    "subprocess.Popen": ("a process", "subprocess.Popen()"),
    "os.fork": ("a process", "os.fork()"),
}


class LeftSimulation(StateError):
    """Code in virtual time used a thread, a socket, a process or a signal. The run fails in any case."""


def refuse(scheduler: Scheduler, what: str, how: str) -> NoReturn:
    """Raise :class:`LeftSimulation`, and fail the run too, because a retry could hide the error."""
    scheduler.fail(error := _create_error(what, how))
    raise error


@contextmanager
def refusing_escapes(scheduler: Scheduler) -> Iterator[None]:
    """Refuse threads and sockets in the virtual processes of a run."""
    _add_audit_hook()
    if sys.version_info >= (3, 12):
        yield
        return

    # Python 3.11 audits no start of a thread: a new one reports itself, or is still there at the end
    def report(*_: object) -> None:
        sys.setprofile(None)
        scheduler.fail(_create_error("a thread", f"Thread.start() of {threading.current_thread().name}"))

    before, profile = set(threading.enumerate()), threading.getprofile()
    threading.setprofile(report)
    try:
        yield
    finally:
        if not before.issuperset(threading.enumerate()):
            scheduler.fail(_create_error("a thread", "Thread.start()"))
        threading.setprofile(profile)


def _create_error(what: str, how: str) -> LeftSimulation:
    return LeftSimulation(
        f"{how} needs {what}, which cannot run in virtual time: {_REMEDIES[what]}, "
        "or test in real time with rapid.testing.Network"
    )


@cache
def _add_audit_hook() -> None:
    sys.addaudithook(_audit)  # it cannot be removed, and ignores other code


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in _AUDITED:
        process: Any = environment()
        if process.is_virtual and not process.scheduler.has_ended:
            refuse(process.scheduler, *_AUDITED[event])
