"""Limits how many connections a member opens at a time for background calls, such as greetings and polls.

When every member connects to every other on a machine that is short of CPU time, the handshakes delay each
other and the protocol. A fixed limit would be wrong too: a distant or dead peer takes long, but costs
nothing. So the limit grows for as long as this member's timers show that it has time to spare.
"""

import asyncio
from collections import deque

lazy from rapid._member.transport.transport import Transport

AT_ONCE = 4
"""The initial limit, and that of an overloaded member."""
NAPS, NAP = 5, 0.01
"""A *step* is this many sleeps of this many seconds. It doubles the limit, unless it takes twice as long."""
TURN_STEPS = 4
"""Steps after which an attempt no longer counts, so that dead peers cannot stop an overloaded member. Unlike
seconds, steps lengthen with the overload, as the handshakes do."""


class Turns:
    """The queue of connection attempts. Only for the library's thread."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._limit = AT_ONCE
        self._waiting: deque[asyncio.Future[bool]] = deque()
        self._steps_left: dict[asyncio.Future[bool], int] = {}
        self._adapting: asyncio.Task[None] | None = None

    @property
    def is_busy(self) -> bool:
        """Whether attempts are waiting for their turn. Any thread may read it."""
        return bool(self._waiting)

    def request(self, turn: asyncio.Future[bool]) -> None:
        """Set ``turn`` to True when its attempt may begin. A future that is done by then takes no turn."""
        self._waiting.append(turn)
        self._grant()
        if self._waiting and self._adapting is None:
            self._adapting = self._transport.spawn(self._adapt())

    def release(self, turn: asyncio.Future[bool]) -> None:
        """Pass a turn on, because its attempt has ended."""
        self._steps_left.pop(turn, None)
        self._grant()

    def close(self) -> None:
        """Stop adapting the limit, for which the transport would wait."""
        if self._adapting is not None:
            self._adapting.cancel()

    def _grant(self) -> None:
        while self._waiting and (self._waiting[0].done() or len(self._steps_left) < self._limit):
            if not (turn := self._waiting.popleft()).done():
                self._steps_left[turn] = TURN_STEPS
                turn.set_result(True)

    async def _adapt(self) -> None:
        clock = self._transport.loop.time
        while self._waiting:
            late = clock() + 2 * NAPS * NAP
            for _ in range(NAPS):
                await asyncio.sleep(NAP)
            self._limit = 2 * self._limit if clock() < late else AT_ONCE
            self._steps_left = {turn: left - 1 for turn, left in self._steps_left.items() if left > 1}
            self._grant()
        self._limit, self._adapting = AT_ONCE, None
