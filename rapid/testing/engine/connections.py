"""Connections in virtual time, with the delays, windows and keepalives of HTTP/2."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from math import inf, sqrt
from typing import Any, override

from rapid._base.concurrency.futures import resolve
from rapid._base.grpc_import import grpc
from rapid._member.transport.grpc_options import Options
from rapid.testing.streams import BROKEN, EOF, Server, Stream
lazy from rapid.testing.engine.wires import VirtualHost

WINDOW = 65535
"""Bytes that may be unread in one direction, unless the receiver's options allow more."""
SEGMENT = 64 * 1024
"""The most bytes that one stream has in the queue of a slow link."""
PACKET = 1448
"""The bytes of data in one TCP packet on Ethernet."""
RETRANSMISSION_TIMEOUT, LONGEST_TIMEOUT = 0.204, 120.0
"""Linux's bounds, in seconds. The timeout doubles until an acknowledgement arrives."""
SILENT_AFTER = 1.0
"""The retransmission timeout above which a connection counts as silent, so that its keepalive can expire."""
REFUSED = grpc.StatusCode.UNAVAILABLE, "connection refused"
_OPEN = object()


class Pipe:
    """One direction of a connection. It loses and reorders no frame: a cut or lossy link delays them."""

    def __init__(
        self,
        source: VirtualHost,
        target: VirtualHost,
        arrived: Callable[[Any], None],
        changed: Callable[[], None],
    ) -> None:
        self.window = WINDOW
        self.last_arrival = source.wires.scheduler.now
        self.inbox: deque[Any] = deque()
        self.is_shut = False
        """Whether the writer may write no more."""
        self.is_silent = False
        """Whether a packet was lost so often that a keepalive may expire. ``changed()`` announces it."""
        self.is_severed = False
        """Whether the network has forgotten this connection, and drops all its packets."""
        self._source, self._target, self._wires = source, target, source.wires
        self._link, self._back = source.wires.link(source, target), source.wires.link(target, source)
        self._changed = changed
        self._is_stalled = False
        """Whether the oldest packet waits for its retransmission."""
        self._name = f"{source.machine.name}>{target.machine.name}"
        self._arrived = arrived
        self._flying: deque[Any] = deque()
        self._stuck = 0
        """The number of items in ``_flying`` that are held up by a cut link or a lost packet."""
        self._unread = 0
        self._credits: deque[tuple[float, int]] = deque()
        """Pending window updates: the time at which each reaches the writer, and its number of bytes."""
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None

    def send(self, item: object, after: float = 0.0) -> None:
        """Queue an item for delivery to the other end, ignoring the flow-control limit."""
        if not self.is_shut:
            self._flying.append(item)
            self._schedule_arrival(after)

    def shut(self, *, drop: bool = False) -> None:
        """Send the end of the stream. With ``drop``, discard the items still in flight."""
        if drop:
            self._flying = deque(item if item is EOF else None for item in self._flying)
        self.send(EOF)
        self.is_shut = True
        resolve(self._writer, None)

    async def write(self, frame: bytes) -> None:
        """Send a frame once flow control allows it, and return when the link has taken it."""
        while not self.is_shut and (wait := self._time_to_room(len(frame))):
            loop = asyncio.get_running_loop()
            self._writer = room = loop.create_future()
            if wait < inf:
                self._wires.scheduler.call_at(self._wires.scheduler.now + wait, partial(resolve, room, None))
            await room
        if self.is_shut:
            raise asyncio.InvalidStateError("the stream has ended")
        link, now = self._link, self._wires.scheduler.now
        self._unread += len(frame)
        self._wires.trace(f"{now} {self._name} {len(frame)}")
        bandwidth = link.bandwidth
        if link.loss and len(frame) > PACKET and (round_trip := sum(link.latency + self._back.latency) / 2):
            # loss keeps the congestion window small: about sqrt(3 / 2p) packets in each round trip
            bandwidth = min(bandwidth, PACKET * sqrt(1.5 / link.loss) / round_trip)
        if bandwidth == inf:
            self.send(frame)
            return
        # streams take turns on the link as TCP's do, so a probe does not wait for a whole frame of a call
        for start in range(0, len(frame) or 1, SEGMENT):
            now = self._wires.scheduler.now
            link.busy_until = max(link.busy_until, now) + min(SEGMENT, len(frame) - start) / bandwidth
            if start + SEGMENT >= len(frame):
                self.send(frame, link.busy_until - now)
            await asyncio.sleep(link.busy_until - now)

    async def read(self) -> Any:
        while not self.inbox:
            self._reader = asyncio.get_running_loop().create_future()
            await self._reader
        if self.inbox[0] is EOF:
            return EOF
        item = self.inbox.popleft()
        if type(item) is bytes:
            back = self._back.latency
            self._credits.append((self._wires.scheduler.now + (back[0] + back[1]) / 2, len(item)))
            resolve(self._writer, None)
        return item

    def deliver(self, item: object) -> None:
        self.inbox.append(item)
        resolve(self._reader, None)

    def reconsider(self) -> None:
        """Resume delivery if the link works again, and wake the writer."""
        if self._stuck and not self._is_stalled and self._is_passable():
            stuck, self._stuck = self._stuck, 0
            for _ in range(stuck):
                self._schedule_arrival(0.0)
        resolve(self._writer, None)

    def _time_to_room(self, size: int) -> float:
        if self._unread + size <= self.window:
            return 0.0
        if not self._wires.is_routed(self._target, self._source):
            return inf
        credits, now = self._credits, self._wires.scheduler.now
        while credits and credits[0][0] <= now + 1e-9:
            self._unread -= credits.popleft()[1]
        if not self._unread or self._unread + size <= self.window:
            return 0.0
        return credits[0][0] - now if credits else inf

    def _schedule_arrival(self, after: float) -> None:
        wires, (low, high) = self._wires, self._link.latency
        # each arrival takes the oldest item, so the jitter reorders nothing
        wires.scheduler.call_at(
            wires.scheduler.now + after + low + (high - low) * wires.random.random(), self._arrive
        )

    @property
    def is_blocked(self) -> bool:
        """Whether the oldest item cannot pass, even if other connections of this link work."""
        oldest = self._flying[0] if self._flying else None
        return self.is_severed or (type(oldest) is bytes and len(oldest) > self._link.largest_packet)

    def _is_passable(self) -> bool:
        is_routed, source, target = self._wires.is_routed, self._source, self._target
        # a handshake needs both directions
        is_handshake = bool(self._flying) and self._flying[0] is _OPEN
        if is_handshake and (self._link.drops_new or not is_routed(target, source)):
            return False
        return is_routed(source, target) and not self.is_blocked

    def _arrive(self) -> None:
        if self._is_stalled or not self._is_passable():
            self._stuck += 1
            if self.is_blocked:
                self._changed()
        elif self._link.loss or self._back.loss:
            self._transmit(1, RETRANSMISSION_TIMEOUT)
        else:
            self._hand_over()

    def _hand_over(self) -> None:
        if (item := self._flying.popleft()) is not None:
            self.last_arrival = self._wires.scheduler.now
            self._arrived(item)

    def _transmit(self, count: int, timeout: float) -> None:
        """Simulate one TCP transmission of the oldest ``count`` items, and retry after ``timeout`` if lost.

        Later items follow once the packet is acknowledged.

        This is the model of :attr:`rapid.simulation.Link.tcp`, which is compared with the kernel.
        """
        wires, draw = self._wires, self._wires.random.random
        self._is_stalled = True
        if self._is_passable() and draw() >= self._link.loss:
            while count and not self.is_blocked:
                self._hand_over()
                count -= 1
            # a response repeats the acknowledgement, so that has two chances
            self._is_stalled = draw() < self._back.loss**2 or count > 0
        if self.is_silent != (is_silent := self._is_stalled and timeout > SILENT_AFTER):
            self.is_silent = is_silent
            self._changed()
        if self._is_stalled:
            retry = partial(self._transmit, count, min(2 * timeout, LONGEST_TIMEOUT))
            wires.scheduler.call_at(wires.scheduler.now + timeout, retry)
        elif self._stuck:
            count, self._stuck = self._stuck, 0
            self._transmit(count, RETRANSMISSION_TIMEOUT)


class Connection(Stream):
    """A stream between two hosts of a virtual network."""

    _requests: Pipe
    _responses: Pipe

    def __init__(self, host: VirtualHost, peer: VirtualHost | None, port: int, options: Options) -> None:
        super().__init__()
        self._host, self._peer, self._port = host, peer or host, port
        self._exists = peer is not None
        self._options = dict(options)
        self._wires = host.wires
        self._requests = Pipe(host, self._peer, self._at_server, self._watch_outage)
        self._responses = Pipe(self._peer, host, self._at_client, self._watch_outage)
        self._responses.window = self._options.get("grpc.http2.lookahead_bytes", WINDOW)
        self._server: Server | None = None
        self._outage: object | None = None
        """A token for the current period without answers to pings; None while the connection works."""

    @override
    async def _connect(self) -> str | None:
        if not self._exists:
            return "no route to host"
        self._wires.connections[self] = None
        # TCP's handshake takes a round trip first
        self._requests.send(_OPEN, sum(self._wires.link(self._host, self._peer).latency))
        return None

    async def write(self, frame: bytes) -> None:
        await self._requests.write(frame)

    async def close(self) -> None:
        self._requests.shut(drop=self._server is None)

    # faults

    @property
    def ends(self) -> tuple[VirtualHost, VirtualHost]:
        """The client's host and the server's."""
        return self._host, self._peer

    def sever(self) -> None:
        """Drop all further packets, if the connection is open."""
        if self._server is not None:
            self._requests.is_severed = self._responses.is_severed = True
            self._watch_outage()

    def reset(self, host: VirtualHost) -> None:
        """End the connection if it belongs to the process that was killed on this host."""
        if host is self._host:
            self._requests.shut(drop=host.is_off or self._server is None)
        if host is self._peer and self._server is not None:
            self._responses.shut(drop=host.is_off)

    def reconsider(self) -> None:
        """React to a change of faults: resume delivery, or start the keepalive timers of an outage."""
        self._requests.reconsider()
        self._responses.reconsider()
        self._watch_outage()

    def _watch_outage(self) -> None:
        host, peer, is_routed = self._host, self._peer, self._wires.is_routed
        is_stopped = host.process.is_suspended or peer.process.is_suspended
        is_silent = any(pipe.is_silent or pipe.is_blocked for pipe in (self._requests, self._responses))
        if is_routed(host, peer) and is_routed(peer, host) and not (is_stopped or is_silent):
            self._outage = None
        elif self._outage is None and self._server is not None:
            self._outage = object()
            self._await_ping(self._options, self._responses, self._requests, host)
            self._await_ping(self._server.options, self._requests, self._responses, peer)

    def _await_ping(self, options: dict[str, int], inward: Pipe, outward: Pipe, host: VirtualHost) -> None:
        scheduler, outage = self._wires.scheduler, self._outage
        interval, timeout = (options[f"grpc.keepalive_{name}_ms"] / 1000 for name in ("time", "timeout"))

        def give_up() -> None:
            if self._outage is not outage:
                return
            if outward.is_shut:
                # gRPC makes the ping's timeout TCP_USER_TIMEOUT, which also ends the socket of a dead process
                outward.shut(drop=True)
                return
            if host.process.is_suspended:
                scheduler.call_at(scheduler.now + timeout, give_up)
                return
            if inward is self._responses:
                self._status = grpc.StatusCode.UNAVAILABLE, "keepalive watchdog timeout"
            inward.deliver(EOF)
            outward.shut(drop=True)

        next_ping = interval - (scheduler.now - inward.last_arrival) % interval
        scheduler.call_at(scheduler.now + next_ping + timeout, give_up)

    # arrivals

    def _at_client(self, item: object) -> None:
        self._responses.deliver(item)
        if item is EOF:
            self._requests.shut()
            self._wires.connections.pop(self, None)

    def _at_server(self, item: object) -> None:
        if item is not _OPEN:
            self._requests.deliver(item)
            if item is EOF:
                self._responses.shut()
        elif (link := self._wires.link(self._host, self._peer)).rejects_new:
            self._end(*REFUSED)
        elif (server := self._peer.servers.get(self._port)) is None or not server.serving:
            self._end(*(BROKEN if link.has_proxy else REFUSED))
        else:
            self._server = server
            self._requests.window = server.options.get("grpc.http2.lookahead_bytes", WINDOW)
            server.loop.call_soon(self._accept, server)

    @override
    def _end(self, code: grpc.StatusCode, details: str) -> None:
        if not self._responses.is_shut and self._status is BROKEN:
            self._status = code, details
        self._responses.shut()
