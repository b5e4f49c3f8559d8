"""Lets members ask each other for their wall-clock time, and for the job that each has for a schedule."""

import asyncio
import json
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from logging import WARNING
from math import inf
from statistics import median_low
from typing import NamedTuple

from rapid._base.log import log
from rapid._member.process.clock import clock
from rapid._member.runtime.services.survey import AT_ONCE
from rapid._member.ticks.rules import SECOND
from rapid.errors import CallError
lazy from rapid._member.runtime.services.calls import Calls
lazy from rapid.overlay.member import Endpoint

SERVICE = "schedules"
CLOCK_TOLERANCE = 5 * SECOND
"""The microseconds by which a clock may differ from a record or from other clocks before it counts as
wrong."""
CLOCK_PEERS = 4
"""How many members a schedule's owner asks for the time."""
CLOCK_INTERVAL = 30.0
"""Seconds after which the owner asks its peers for the time again."""


class Entered(NamedTuple):
    """The state of a schedule on one member that has entered its context."""

    job: str
    rule: str
    is_candidate: bool
    """Whether the member may own the schedule: it is eligible, and has not yielded to a different job."""
    owns: bool
    running: int | None
    """The tick whose job is running on the member, or None."""
    hung: bool


class Answer(NamedTuple):
    now: int
    schedules: dict[str, Entered]


def serve(calls: Calls, answer: Callable[[list[str] | None], Answer]) -> None:
    """Answer :func:`ask` on the running loop. ``answer`` gets the names of the schedules, or None for all."""

    async def handle(sender: Endpoint, payload: bytes) -> bytes:
        now, found = answer(json.loads(payload)["names"])
        return json.dumps({"now": now, "schedules": {name: found[name]._asdict() for name in found}}).encode()

    calls.serve(SERVICE, handle)


async def ask(
    calls: Calls, members: Iterable[Endpoint], names: list[str] | None, seconds: float
) -> dict[Endpoint, Answer]:
    """Ask members for their time and their schedules, and return the answers within ``seconds``."""
    found: dict[Endpoint, Answer] = {}
    waiting, deadline = list(members), clock() + seconds
    request = json.dumps({"names": names}).encode()

    async def ask_in_turn() -> None:
        while waiting:
            endpoint = waiting.pop(0)
            with suppress(CallError, ValueError, TypeError, KeyError, AttributeError):
                raw = json.loads(await calls.request(endpoint, SERVICE, request, deadline - clock()))
                rows = raw["schedules"].items()
                entered = {name: Entered(*(row[field] for field in Entered._fields)) for name, row in rows}
                found[endpoint] = Answer(int(raw["now"]), entered)

    await asyncio.gather(*(ask_in_turn() for _ in range(min(AT_ONCE, len(waiting)))))
    return found


class CheckedClock:
    """A member's wall clock, replaced by that of its peers while most of them contradict it."""

    def __init__(self, read: Callable[[], int]) -> None:
        self._read = read
        self.offset = 0
        """The microseconds by which this member's clock is corrected."""
        self._checked_at = -inf
        self._origin = 0.0
        """The wall clock's offset from the monotonic clock at the last check. Setting the clock changes
        it."""
        self._is_checking = False

    async def read(self, calls: Calls, find_peers: Callable[[], Sequence[Endpoint]], seconds: float) -> int:
        """Return the corrected time in microseconds, after comparing clocks with the peers if that is due."""
        while True:
            now, at = self._read(), clock()
            origin = now - at * SECOND
            if self._is_checking:
                await asyncio.sleep(seconds / 20)  # the schedules of a member may run on different loops
            elif at < self._checked_at + CLOCK_INTERVAL and abs(origin - self._origin) < CLOCK_TOLERANCE:
                return now + self.offset
            else:
                self._is_checking = True
                try:
                    answers = await ask(calls, find_peers()[:CLOCK_PEERS], [], seconds)
                finally:
                    self._is_checking = False
                # a suspension during the question would look like a wrong clock
                if (clock() - at) * SECOND < max(CLOCK_TOLERANCE / 2, 2 * seconds * SECOND):
                    self._follow([answer.now - now for answer in answers.values()], slack=clock() - at)
                    self._checked_at, self._origin = at, origin

    def _follow(self, offsets: list[int], slack: float) -> None:
        limit = CLOCK_TOLERANCE + slack * SECOND
        sides = [one for one in offsets if one > limit], [one for one in offsets if one < -limit]
        offset = next((median_low(side) for side in sides if 2 * len(side) > len(offsets) + 1), 0)
        if abs(offset - self.offset) > CLOCK_TOLERANCE and offset:
            log.report(
                WARNING,
                "this member's clock is wrong, and schedules follow its peers",
                seconds=offset // SECOND,
            )
        self.offset = offset
