"""Tells a dead connection from a dead peer, by repeating an unanswered probe on a new connection.

A NAT or firewall that forgets a connection drops its packets without notice, and gRPC's keepalive finds that
later than the failure detector reports the peer. The *spare* stream races the silent one, and the first to
get an answer stays. The detector never waits for the race, so a dead host is found as soon as without it.
"""

from collections.abc import Callable

from rapid._member.transport.outbound_stream import Dialler, OutboundStream
from rapid.overlay.member import Endpoint
from rapid.proto.codec import pad

SPARE_AFTER = 3
"""Unanswered probe messages before a spare is opened. Each probe is sent twice, so a dead connection costs
one miss. An earlier spare would add a connection to each late answer of a busy peer."""


class Spares:
    """Tells a dead connection from a dead peer, by repeating unanswered probes on a second, spare stream.

    A spare that gets an answer first replaces the silent stream.
    """

    def __init__(self, host: Dialler, clock: Callable[[], float]) -> None:
        self._host, self._clock = host, clock
        self.tolerates_a_miss = True
        """Whether the failure detector keeps a subject that has missed one probe."""
        self._spares: dict[Endpoint, OutboundStream] = {}
        self._replaced: dict[Endpoint, OutboundStream] = {}
        """The streams that spares have replaced. They stay open, as one may be sending a large message."""

    def on_probe(self, stream: OutboundStream, probe: bytes) -> None:
        """Repeat a probe on a second (spare) stream if the peer's current stream has stopped answering."""
        if (spare := self._spares.get(stream.endpoint)) is not None:
            spare.put(probe)
        elif stream.is_open and self._is_silent(stream):
            self._host.stats["streams_doubted"] += 1
            stream.unanswered = 0
            spare = self._spares[stream.endpoint] = OutboundStream(
                self._host, stream.endpoint, failed_at=None
            )
            # if the path loses large packets, a spare for small ones would only hide that
            spare.put(pad(probe, stream.largest_message))

    def on_answer(self, stream: OutboundStream, present: OutboundStream | None) -> bool:
        """Record a probe's answer, and return whether its stream now replaces the peer's ``present`` one.

        That happens when a spare, opened because ``present`` was silent, gets the first answer.
        """
        stream.unanswered = 0
        spare = self._spares.pop(stream.endpoint, None) if self._spares else None
        if spare is None:
            return False
        if spare is not stream or present is None:
            spare.close()
            return False
        self._host.stats["streams_replaced"] += 1
        if (earlier := self._replaced.get(stream.endpoint)) is not None:
            earlier.close()
        self._replaced[stream.endpoint] = present
        settings = self._host.settings
        stream.wary_until = self._clock() + 2 * settings.detector_window * settings.probe_interval
        return True

    def forget(self, stream: OutboundStream) -> bool:
        """Forget a failed stream. Return True if it was a peer's second stream, which needs no report."""
        for streams in (self._spares, self._replaced):
            if streams.get(stream.endpoint) is stream:
                del streams[stream.endpoint]
                return True
        return False

    def close_unused(self, since: float) -> None:
        """Close the second streams to peers (spare or replaced) with no message queued after ``since``."""
        for stream in (*self._spares.values(), *self._replaced.values()):
            if stream.last_put < since:
                self.forget(stream)
                stream.close()

    def _is_silent(self, stream: OutboundStream) -> bool:
        now = self._clock()
        if not stream.unanswered:
            stream.asked_at = now
        stream.unanswered += 1
        patience = SPARE_AFTER if self.tolerates_a_miss and now >= stream.wary_until else 1
        # the time counts too, because several parts of the protocol may probe at the same moment
        has_waited = now - stream.asked_at > (patience - 0.5) * self._host.settings.probe_timeout / 2
        return stream.unanswered > patience and has_waited
