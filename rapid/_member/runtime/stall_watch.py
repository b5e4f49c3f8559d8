"""Records why the library's thread was delayed: by a busy interpreter, a slow disk or a suspension."""

import asyncio
import weakref
from collections import Counter
from collections.abc import Callable
from contextvars import Context
from math import inf
from operator import attrgetter
from typing import NamedTuple

from rapid._base.concurrency.mailbox import find_running_loop
from rapid._base.concurrency.originals import monotonic
from rapid._base.log import log
from rapid._member.runtime import causes
from rapid._member.runtime.disk_watch import DiskWatch
from rapid.protocol.reasons import Reason
lazy from rapid._member.process.gil.selector import GilSelector
lazy from rapid._member.runtime.options import Options
lazy from rapid._member.runtime.services.member_lease import MemberLease

PAUSE = 2
"""Probe intervals by which a check must be late to show that the process did not run."""
NOTABLE = 0.25
"""The fraction of ``probe_timeout`` from which a wait for the GIL counts towards the sum of long waits."""
LEAST_LEFT, LOOK_AGAIN = 0.5, 0.1
"""The fraction of a lease that is always left if renewals are on time, and the fraction between two checks
when less is left."""
PREPARE_AFTER = 4.0
"""Seconds after its start at which a member without a lease loads the system calls against GIL starvation."""
WARN_EVERY = 60.0
"""The fewest seconds between two warnings of a busy interpreter."""


class Stall(NamedTuple):
    """One delay of the library's thread."""

    ended_at: float
    seconds: float
    is_gil: bool
    """Whether the thread waited for the GIL. Otherwise the process was suspended, or had no processor."""


class StallWatch:
    """Explains one member's delays. Any thread may ask for the counts and the explanations.

    ``loop`` is the library's. Only a :class:`GilLoop` measures the waits for the GIL.
    """

    def __init__(
        self,
        options: Options,
        loop: asyncio.AbstractEventLoop,
        clock: Callable[[], float],
        counts: Counter[str],
    ) -> None:
        self._settings, self._loop, self._clock = options.settings, loop, clock
        self._shares_gil = options.share_gil
        self._gil: GilSelector | None = getattr(loop, "gil", None)
        self._began_at, self._baseline = monotonic(), self._read_totals()
        self._final: Counter[str] | None = None
        self.disk = DiskWatch(options.settings, loop, clock, counts)
        self._guarded = weakref.WeakSet([loop])
        self._checked_at = inf
        self._warned_at = -inf
        self.pause = Stall(-inf, 0.0, is_gil=False)
        """The last pause that made :meth:`check` late. Unlike the meter, it notices a sleeping machine."""
        if self._gil is not None:
            self._gil.members[self] = options.share_gil

    def stop(self) -> None:
        """Freeze the counters, and withdraw this member's ``share_gil`` setting from the process."""
        self._final = self.counts()
        if self._gil is not None:
            self._gil.members.pop(self, None)

    def counts(self) -> Counter[str]:
        """Return the process's waits for the GIL during the life of this member."""
        return self._read_totals() - self._baseline if self._final is None else self._final

    def _read_totals(self) -> Counter[str]:
        counts = Counter[str]()
        if (gil := self._gil) is not None:
            counts["gil_wait_milliseconds"] = int(1000 * gil.meter.waited)
            counts["gil_starvations"] = gil.starvations
        return counts

    def check(self) -> None:
        """Record a pause of the process if this call is late. Call it once in each probe interval.

        After the member's start, this also loads the system calls that the thread needs when it is starved
        of the GIL.
        """
        self.pause, self._checked_at = self._find_pause(), self._clock()
        if self._gil is not None and monotonic() > self._began_at + PREPARE_AFTER:
            self._gil.prepare()

    def warn_if_busy(self, local: object) -> None:
        """Log a wait for the GIL that was long enough to cost a lease."""
        if self._gil is None or not self._gil.is_starved or self._checked_at < self._warned_at + WARN_EVERY:
            return
        for _, is_gil, reason in self.list_notable(2 * self._settings.probe_interval):
            if is_gil:
                self._warned_at = self._checked_at
                log.warning("the interpreter is busy", local=str(local), reason=reason)

    def _find_pause(self) -> Stall:
        now, interval = self._clock(), self._settings.probe_interval
        late = now - self._checked_at - interval
        return Stall(now, late + interval / 2, is_gil=False) if late > PAUSE * interval else self.pause

    def explain_stall(self, within: float, at_least: float) -> Reason | None:
        """Describe the longest delay of the last ``within`` seconds; None if it was below ``at_least``."""
        stalls, pause = self._list_stalls(within), self._find_pause()
        writes = self.disk.list_stalls(within)
        explained = sum(one.seconds for one in stalls) + sum(one.seconds for one in writes)
        if self._clock() - pause.ended_at < within and explained < pause.seconds / 2:
            stalls.append(pause)  # the meter has not seen it
        longest = _find_longest(stalls, at_least)
        write = max(writes, key=attrgetter("seconds"), default=None)
        if write is not None and write.seconds >= (at_least if longest is None else longest.seconds):
            return write.explain()
        return longest and self._explain(longest)

    def list_notable(self, within: float) -> list[tuple[float, bool, Reason]]:
        """Return the longest wait for the GIL and the longest pause, if they could cost a lease.

        Each entry has the delay's age in seconds, whether it was a wait for the GIL, and its explanation.
        """
        stalls, found = self._list_stalls(within), []
        for is_gil in (True, False):
            if longest := _find_longest([one for one in stalls if one.is_gil is is_gil], self._harmful):
                found.append((monotonic() - longest.ended_at, is_gil, self._explain(longest)))
        return found

    @property
    def _harmful(self) -> float:
        """The seconds of a delay that is worth a warning."""
        return max(1.0, LEAST_LEFT * self._settings.lease)

    def _explain(self, stall: Stall) -> Reason:
        if not stall.is_gil:
            return causes.explain_pause(stall.seconds)
        return causes.explain_gil_wait(
            f"{stall.seconds:.1f} s", self._find_obstacle(), self._advise(stall.seconds)
        )

    def explain_crowding(self, within: float, at_least: float) -> Reason | None:
        """Describe the long GIL waits of the last ``within`` seconds, if they total ``at_least``."""
        notable = NOTABLE * self._settings.probe_timeout
        waits = [one.seconds for one in self._list_stalls(within) if one.is_gil and one.seconds >= notable]
        if sum(waits) < at_least:
            return None
        summary = f"{sum(waits):.1f} s in all, and up to {max(waits):.1f} s at a time"
        return causes.explain_gil_wait(summary, self._find_obstacle(), self._advise(sum(waits)))

    def _advise(self, seconds: float) -> str:
        """Return advice on the settings that would make a wait for the GIL of this length harmless."""
        allowance, lease = self._settings.busy_timeout, "raise lease to keep exclusive work"
        if seconds < allowance:
            return lease
        return f"{'raise' if allowance else 'set'} busy_timeout to stay a member and {lease}"

    def _find_obstacle(self) -> str | None:
        """Return advice on how to let the library change the switch interval, or None if it already may."""
        assert self._gil is not None, "it has measured the wait"
        if not self._gil.may_switch:
            return "set share_gil=True on all members of this process"
        if self._gil.patience.is_application_set:
            return "remove the call of sys.setswitchinterval(), so that the library can choose the interval"
        return None

    def _list_stalls(self, within: float) -> list[Stall]:
        if (gil := self._gil) is None:
            return []
        # the library's thread may not have noticed its last wait yet
        if find_running_loop() is self._loop:
            gil.read(monotonic())
        else:
            gil.step_aside()
        since = max(monotonic() - within, self._began_at)
        return [stall for stall in map(Stall._make, gil.meter.stalls.copy()) if stall.ended_at > since]

    def guard_answers(self) -> None:
        """Have the calling event loop yield the GIL to the library's thread when that thread is overdue."""
        if self._gil is not None and self._shares_gil:
            self._gil.guard(asyncio.get_running_loop())

    def guard_renewals(self, lease: MemberLease) -> None:
        """Have the calling event loop yield the GIL to the library's thread whenever a renewal is overdue.

        Only a holder of the GIL can shorten the switch interval. So a loop that becomes busy at once could
        otherwise keep the GIL from the library until the lease has ended.
        """
        if self._gil is not None:
            self._gil.prepare()
        loop = find_running_loop()
        if self._gil is not None and self._shares_gil and loop is not None and loop not in self._guarded:
            self._guarded.add(loop)
            loop.call_soon(_watch_renewals, self._gil, weakref.ref(lease), context=Context())


def _find_longest(stalls: list[Stall], at_least: float) -> Stall | None:
    return max((one for one in stalls if one.seconds >= at_least), key=attrgetter("seconds"), default=None)


def _watch_renewals(gil: GilSelector, reference: weakref.ref[MemberLease]) -> None:
    if (lease := reference()) is None or lease.closed:
        return
    duration = lease.durations.held
    slack = lease.until - LEAST_LEFT * duration - lease.clock()
    if slack <= 0:
        gil.step_aside()
    seconds = max(slack, LOOK_AGAIN * duration) if lease.is_wanted else duration / 2
    asyncio.get_running_loop().call_later(seconds, _watch_renewals, gil, reference)
