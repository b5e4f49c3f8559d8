"""The one place where the runtime gets its clocks, its randomness and its event loop.

In production that is the machine. :mod:`rapid.testing` gives each virtual process an environment of its own,
and a context variable tells which one the running code belongs to.
"""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from random import Random, SystemRandom
from typing import Protocol
lazy from asyncio import AbstractEventLoop

from rapid._base.concurrency import originals
lazy from rapid._member.process import sigterm
lazy from rapid._member.process.loop_thread import loop_thread

__all__ = ["Environment", "current", "environment"]


class LibraryLoop(Protocol):
    """The event loop on which members run; see :class:`rapid._member.process.loop_thread.LoopThread`.

    ``lost`` is called when the loop will run nothing anymore: with the error, or None after a virtual crash.
    """

    def enter(self, lost: Callable[[BaseException | None], None] = ..., /) -> AbstractEventLoop: ...
    def leave(self, lost: Callable[[BaseException | None], None] = ..., /) -> None: ...


def _of_this_system() -> Callable[[], float]:
    time = originals.time
    if sys.platform == "win32":
        return time.monotonic
    # on Linux CLOCK_MONOTONIC stands still during a suspension, on macOS time.monotonic() does
    number = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic if number is None else partial(time.clock_gettime, number)


class Environment:
    """The clocks, the randomness and the library's loop of one process."""

    is_virtual = False
    is_dead = False
    """Whether the process was killed. It can be true only for a virtual process in a test."""
    default_host = "0.0.0.0"
    """The host of a client without ``listen``. A virtual process has its own address here."""

    def __init__(self) -> None:
        self.clock: Callable[[], float] = _of_this_system()
        """Return the time in seconds. It never goes backwards, and advances during a suspension."""
        self.random: Random = SystemRandom()
        """The source of randomness: unpredictable in production, and different in each forked child."""

    def wall_clock_ns(self) -> int:
        """Return the nanoseconds since the Unix epoch. This clock may be set at any time."""
        return time.time_ns()

    def library_loop(self) -> LibraryLoop:
        """Return the event loop of this process's members."""
        return loop_thread()

    def leave_at_sigterm(self, member: sigterm.Leaver) -> None:
        """Have a member leave at a SIGTERM that the program does not handle."""
        sigterm.register(member)

    def at(self, host: str) -> Environment:
        """Return the environment of a member that listens on this host."""
        return self

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Run the ``with`` block, and the tasks and callbacks that it creates, in this environment."""
        with current.set(self):
            yield


MACHINE = Environment()

current: ContextVar[Environment] = ContextVar("environment", default=MACHINE)

environment: Callable[[], Environment] = current.get
"""Return the environment of the running code."""
