"""Tells a peer whose GIL is held from one that is frozen or unreachable, by asking its gRPC core.

That core runs on threads of its own, and needs no GIL to end a call whose deadline has passed. So a call that
carries a deadline for the server alone gets an answer from any running process. It uses the open connection,
because a TLS handshake does need the GIL.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from math import isfinite
from typing import Any

from rapid._base.grpc_import import grpc
from rapid._base.log import log
from rapid._member.transport.outbound_stream import Dialler, OutboundStream
from rapid._member.transport.streams import BUSY_TIMEOUT_KEY, ENDED
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Probe

RUNS_METHOD = "/rapid.v1.Membership/Runs"
"""The gRPC method that is called to test whether a peer's process runs. No member implements it."""
SERVER_DEADLINE = (("grpc-timeout", "1m"),)
"""Metadata that gives a call a deadline of one millisecond on the server only. The client's library does not
read this header, and so keeps waiting for the server."""
PEERS_LIMIT = 1024
PROBES_KEPT = 4
BUSY_AFTER = 2
"""Probe intervals without an answer after which a running peer is called busy."""


class _Silence:
    """The state of a peer that has not answered its probes since ``began``."""

    def __init__(self, began: float, granted: float) -> None:
        self.began, self.allowance = began, granted
        self.probes = deque[Probe](maxlen=PROBES_KEPT)
        self.ran_at = began
        """When the peer's gRPC core last answered."""
        self.is_asking = self.is_reported = self.is_overdue = False


class BusyPeers:
    """Detects peers that miss probes only because their GIL is held, so that they are not removed as failed.

    It calls ``runs(endpoint, probe)`` for each unanswered probe of such a peer, for up to ``busy_timeout``.

    A peer states its ``busy_timeout`` when it accepts a stream. The larger of that and this member's own
    applies, which also covers a peer that became busy before it could accept the stream.
    """

    def __init__(self, host: Dialler, clock: Callable[[], float]) -> None:
        self._host, self._clock = host, clock
        self.runs: Callable[[Endpoint, Probe], None] = lambda endpoint, probe: None
        self._silences = BoundedDict[Endpoint, _Silence](PEERS_LIMIT)

    def on_probe(self, stream: OutboundStream, probe: Probe) -> None:
        """Record an outgoing probe. If an earlier one is unanswered, check whether the peer's process runs.

        The check goes to the peer's gRPC threads, which answer without the GIL.
        """
        own = self._host.settings.busy_timeout
        if (silence := self._silences.get(stream.endpoint)) is None:
            if allowance := max(own, _read_allowance(stream.greeting)):
                self._silences[stream.endpoint] = _Silence(self._clock(), allowance)
        elif self._clock() < silence.began + silence.allowance:
            silence.probes.append(probe)
            if not silence.is_asking and stream.channel is not None:
                silence.is_asking = True
                self._host.spawn(self._ask(stream, stream.channel, silence))
        elif self._is_busy(silence) and not silence.is_overdue:
            silence.is_overdue = True
            self._host.stats["busy_timeouts"] += 1
            log.warning(
                "a member is busy for longer than busy_timeout",
                local=str(self._host.me),
                peer=str(stream.endpoint),
                seconds=silence.allowance,
                consequence="it is removed as silent",
            )

    def forget(self, peer: Endpoint) -> None:
        """Stop tracking a peer's silence, because it has answered or its process has ended."""
        if self._silences:
            self._silences.pop(peer, None)

    def current(self) -> dict[Endpoint, float]:
        """Return the peers that run but do not answer, each with the seconds since it last did."""
        now = self._clock()
        return {peer: now - one.began for peer, one in self._silences.items() if self._is_busy(one)}

    def _is_busy(self, silence: _Silence) -> bool:
        recently = 2 * BUSY_AFTER * self._host.settings.probe_interval
        return silence.is_reported and self._clock() < silence.ran_at + recently

    async def _ask(self, stream: OutboundStream, channel: Any, silence: _Silence) -> None:
        settings, peer = self._host.settings, stream.endpoint
        try:
            runs = await ask_core(channel, settings.probe_timeout)
        finally:
            silence.is_asking = False
        if not runs or self._silences.get(peer) is not silence:
            return
        silence.ran_at, stream.unanswered = self._clock(), 0  # the connection works, and needs no spare
        if not silence.is_reported and silence.ran_at > silence.began + BUSY_AFTER * settings.probe_interval:
            silence.is_reported = True
            self._host.stats["busy_subjects"] += 1
            local, seconds = str(self._host.me), silence.allowance
            log.info("a member is busy, and stays", local=local, peer=str(peer), seconds=seconds)
        while silence.probes:
            self.runs(peer, silence.probes.popleft())


async def ask_core(channel: Any, seconds: float) -> bool:
    """Return whether the process at the other end of a channel answers in time, with or without the GIL."""
    try:
        if channel.get_state() is not grpc.ChannelConnectivity.READY:
            return False
        async with asyncio.timeout(seconds):
            await channel.unary_unary(RUNS_METHOD)(b"", metadata=SERVER_DEADLINE)
    except grpc.aio.AioRpcError as error:
        # earlier calls keep their places until the interpreter returns, so the core resets further ones
        is_reset = "RST_STREAM" in (error.details() or "")
        return is_reset or error.code() in (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNIMPLEMENTED)
    except (TimeoutError, *ENDED):
        pass
    return False


def _read_allowance(greeting: Iterable[tuple[str, Any]]) -> float:
    for key, value in greeting:
        if key == BUSY_TIMEOUT_KEY:
            try:
                seconds = float(value)
            except ValueError:
                break
            return min(max(seconds, 0.0), 3600.0) if isfinite(seconds) else 0.0
    return 0.0
