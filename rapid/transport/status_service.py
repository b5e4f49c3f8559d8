"""Answers requests for a member's status, on its own port and in any state.

A request has no body, and none is read, so there is nothing to malform. The answer is one frame of JSON.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

from rapid.grpc_import import grpc
from rapid.transport.streams import ENDED, SERVER_METADATA

STATUS_METHOD = "/rapid.v1.Status/Ask"
WITH_MEMBERS = ("rapid-members", "1")
"""The metadata of a request for the addresses in the view. A client asks one member of each view for them."""
ANSWER_LIMIT = 1024 * 1024
"""The most bytes of an answer."""
RATE, BURST = 10.0, 20.0
"""A member answers so many requests a second, and so many at once after a pause."""
SHARE = 0.05
"""The share of the library's thread that answers may take. Costly ones count as several."""
REFUSAL_DELAY = 0.25
"""Seconds before a request beyond the rate is refused. That slows a flood: a connection has two streams."""
WAITING_LIMIT = 64
"""The most requests that wait for their refusal. Further ones get it at once."""
WRITE_TIMEOUT = 2.0
"""Seconds that a client may leave its answer unread."""


class StatusService:
    """Serves status requests on the library's thread, so a blocked application does not delay them."""

    def __init__(self, stats: Counter[str]) -> None:
        self.describe: Callable[[bool], bytes] | None = None
        """Returns the answer; its argument asks for the members. None while no member uses the transport."""
        self._stats = stats
        self._tokens = BURST
        self._counted_at: float | None = None
        self._waiting = 0

    async def serve(self, _: object, context: Any) -> None:
        """Answer one request, or refuse it when there are too many."""
        clock = asyncio.get_running_loop().time
        if self.describe is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "it is closing")
        elif not self._take_token(began := clock()):
            await self._refuse(context)
        else:
            answer = self.describe(WITH_MEMBERS in tuple(context.invocation_metadata() or ()))
            self._tokens -= min(BURST, max(0.0, (clock() - began) / SHARE * RATE - 1))
            self._stats["status_requests"] += 1
            try:
                async with asyncio.timeout(WRITE_TIMEOUT):
                    await context.send_initial_metadata(SERVER_METADATA)
                    await context.write(answer)
            except TimeoutError:
                await context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "the answer was not read")
            except ENDED:
                self._stats["dropped:reply"] += 1

    def _take_token(self, now: float) -> bool:
        if self._counted_at is not None:
            self._tokens = min(BURST, self._tokens + (now - self._counted_at) * RATE)
        self._counted_at = now
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    async def _refuse(self, context: Any) -> None:
        self._stats["rejected:status"] += 1
        if self._waiting < WAITING_LIMIT:
            self._waiting += 1
            try:
                await asyncio.sleep(REFUSAL_DELAY)
            finally:
                self._waiting -= 1
        await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many requests for its status")
