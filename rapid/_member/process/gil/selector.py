"""The selector of the library's event loop, which detects and counters a starvation of the GIL."""

import asyncio
import socket
import sys
from contextvars import Context
from functools import cache
from math import inf
from types import ModuleType
from typing import override
from weakref import WeakSet

from rapid._base.concurrency.originals import monotonic, selectors, sleep
from rapid._base.log import log
from rapid._base.system.unix import os
from rapid._member.process.gil.meter import STALL, STRAY_WAKEUPS, Meter
from rapid._member.process.gil.patience import Patience

REVIEW = 10.0
"""Seconds after a stall at which the thread no longer counts as starved, unless most of its wake-ups have
still had to wait for the GIL."""
RECOUNT = 2.0
"""The most seconds between two counts of the waiting threads."""
LINGER = 0.25
"""The fraction of a switch interval for which the thread keeps the GIL without work, if its last wait was a
stall. gRPC's threads confirm a write, or deliver the next frame, in that time."""
OVERDUE = 0.02
"""Seconds by which the library's thread must be late before another thread yields the GIL to it."""
STEP_ASIDE, ATTEMPTS = 0.001, 5
"""The seconds for which another thread then sleeps to release the GIL, and the most times that it does."""
LOOK_EVERY = 0.5
"""Seconds between two checks by an event loop of the application whether the library's thread is overdue."""


@cache
def _load_system_calls() -> ModuleType | None:
    try:
        from rapid._member.process.gil import system_calls
    except (ImportError, OSError, AttributeError) as error:  # Python lacks ctypes, or is linked statically
        log.warning("a busy interpreter may delay the member longer", reason=str(error))
        return None
    return system_calls


class GilSelector(selectors.DefaultSelector):
    """A selector that measures the event loop's waits for the GIL, and takes measures against long ones.

    After a wait of ``STALL`` seconds, the thread counts as *starved*, and competes harder for the GIL.
    """

    def __init__(self) -> None:
        super().__init__()
        self.meter, self.patience = Meter(), Patience()
        self.members: dict[object, bool] = {}
        """The members on this loop, each with whether it allows a change of the switch interval."""
        self.starvations = 0
        self.signals = WeakSet[socket.socket]()
        """The sockets through which gRPC and other threads wake the loop."""
        self.guarded = WeakSet[asyncio.AbstractEventLoop]()
        """The application's event loops that step aside for this thread."""
        self._due = inf
        """When the thread should have taken its next reading."""
        self._review_at = inf
        """When to decide whether the thread is still starved; infinite while it is not."""
        self._balance = 0
        """The wake-ups since the last stall or review that waited for the GIL, minus those that did not."""
        self._count_at = 0.0
        self._linger = 0.0
        self._calls: ModuleType | None = None
        os.register_at_fork(after_in_child=self.stop)

    @property
    def is_starved(self) -> bool:
        return self._review_at < inf

    @property
    def may_switch(self) -> bool:
        """Whether all members allow a change of the switch interval."""
        return all(self.members.copy().values())

    def prepare(self) -> None:
        """Load the ctypes system calls now, so that no stall has to wait for the import. Thread-safe."""
        if self._calls is None and (calls := _load_system_calls()) is not None:
            self._calls, self.patience.apply_slack = calls, calls.set_timer_slack
            self.meter.wakeups_of_work = STRAY_WAKEUPS  # the start is over

    @override
    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        limit = inf if timeout is None else max(timeout, 0.0)
        if (began := monotonic()) > self._due:  # it has not slept for a while
            self.read(began)
        if self._review_at < inf and self._calls is not None:
            found = list(self._calls.poll(self.get_map(), min(limit, self._linger)))
            if found or limit <= self._linger:
                return found
        elif not limit:
            return super().select(0)
        self._due = began + limit
        ready = super().select(timeout)
        now = monotonic()
        longest = min(limit, now - began)
        self.read(now, 0.0 if ready else longest, longest)
        return ready

    def read(self, now: float, slept: float = 0.0, may_have_slept: float = 0.0) -> None:
        """Measure the last wait for the GIL, and start, adjust or end the measures against long waits."""
        wait = self.meter.read(now, self.patience.slack, slept, may_have_slept)
        self._due, is_stall = now + OVERDUE, wait.seconds >= STALL
        if is_stall or now >= self._count_at:
            self._count_at = now + RECOUNT
            # the first stall may be all that the load has lasted
            waiters = self.meter.count_waiters(now, inf if self.is_starved else wait.seconds)
            if is_stall and self._calls is None:  # the import is quicker with the right interval
                self.patience.adjust(wait.step, waiters, may_switch=self.may_switch)
                self.prepare()
            if is_stall:
                self._starve(now)
            if self.is_starved:
                self.patience.adjust(wait.step if is_stall else inf, waiters, may_switch=self.may_switch)
        if self._review_at < inf and may_have_slept:
            self._linger = LINGER * min(sys.getswitchinterval(), STALL) * is_stall
            self._balance += 1 if wait.seconds else -1
            if now >= self._review_at:
                self._review(now)
        if self._review_at == inf:
            self.patience.rest()

    def start(self) -> None:
        """Start measuring waits for the GIL on the calling thread, which may be new to this event loop."""
        self.meter.restart()
        self.patience.slack = 0.0

    def stop(self) -> None:
        """End any measures against long waits for the GIL, because the event loop no longer runs."""
        self._due = inf
        if self.is_starved:
            self._relax()

    def step_aside(self) -> None:
        """Sleep briefly if the library's thread is overdue, to give it the GIL. For other threads."""
        for _ in range(ATTEMPTS):
            if monotonic() < self._due + OVERDUE:
                return
            sleep(STEP_ASIDE)

    def guard(self, loop: asyncio.AbstractEventLoop) -> None:
        """Have the calling event loop step aside regularly, until the last member has ended.

        The library's thread needs the GIL to notice a starvation, and a busy loop can withhold it for good.
        """
        if loop not in self.guarded:
            self.guarded.add(loop)
            loop.call_later(LOOK_EVERY, self._look, loop, monotonic(), context=Context())

    def _look(self, loop: asyncio.AbstractEventLoop, began: float) -> None:
        self.guarded.discard(loop)
        # a test's loop that skips idle time would spin on an endless timer
        if self.members and monotonic() - began > LOOK_EVERY / 2:
            self.step_aside()
            self.guard(loop)

    def _starve(self, now: float) -> None:
        if not self.is_starved:
            self.starvations += 1
            if self._calls is not None:
                for signal in self.signals:
                    self._calls.keep_gil_in_reads(signal)
        self._review_at, self._balance = now + REVIEW, 0

    def _review(self, now: float) -> None:
        if self._balance > 0:
            self._review_at, self._balance = now + REVIEW, 0
        else:
            self._relax()

    def _relax(self) -> None:
        self._review_at, self._linger = inf, 0.0
        self.patience.restore()
