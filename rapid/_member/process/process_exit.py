"""Ends members with their process. Those without a state file leave, so that the others need not detect a
failure."""

import atexit
import os
import warnings
from concurrent.futures import Future
from typing import Protocol, override

from rapid._base.concurrency.waiting import wait_for_all
from rapid._base.log import flush
from rapid._member.process import sigterm

MARGIN = 0.5
"""Seconds that a member may take to free its port, in addition to its own ``exit_timeout``."""


class Retiring(Protocol):
    """The interface through which the exit handler of the process makes a member leave or stop."""

    @property
    def exit_timeout(self) -> float: ...
    def hand_off_at_exit(self) -> list[tuple[Future[None], float]]: ...
    def retire(self) -> Future[None]: ...
    def stop(self) -> Future[None]: ...
    @override
    def __str__(self) -> str: ...


_members: set[Retiring] = set()
_pid: int | None = None


def register(member: Retiring) -> None:
    """End a member cleanly at process exit, unless :func:`unregister` is called first. Thread-safe."""
    global _pid
    if _pid != os.getpid():
        # after a fork, the members of the parent process are not members of this one
        _members.clear()
        _pid = os.getpid()
        atexit.register(retire_all)
    _members.add(member)


def unregister(member: Retiring) -> None:
    """Forget a member that has ended."""
    _members.discard(member)
    sigterm.unregister(member)


def retire_all() -> None:
    """Hand off and retire all members of this process together, and wait until they end or time out."""
    if _pid != os.getpid():
        return
    sigterm.await_end()
    members = list(_members)
    _members.clear()
    try:
        sigterm.await_hand_offs([wait for member in members for wait in member.hand_off_at_exit()])
        wait_for_all(
            [member.retire() for member in members],
            timeout=max((member.exit_timeout for member in members), default=0.0) + MARGIN,
        )
    finally:
        wait_for_all([member.stop() for member in members], MARGIN)  # after Ctrl-C, they log what it costs
        flush()
    for member in members:
        warnings.warn(
            f"{member} was not closed before the process ended, so it was closed at exit: use `async with`,"
            " `with`, or call leave()",
            ResourceWarning,
            stacklevel=2,
        )
