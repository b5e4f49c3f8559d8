"""Tunnels: ordered, flow-controlled channels between two members, on top of calls.

The tunnels to one peer share a queue with one call in flight, so idle ones cost nothing. A request is a
sequence of frames, and its response lists the ids of the tunnels that the receiver does not know::

    tunnel id: u64   number: u32   kind: u8   length: u32   payload

Frames are numbered in each direction of a tunnel, so a failed call can be repeated. Another format needs
another service name.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from itertools import islice
from typing import Any

from rapid.errors import CallError, NotExecuted, Overloaded, ServiceAbsent, WireError
from rapid.overlay.member import Endpoint, Member
lazy from rapid._member.runtime.services import Services

WINDOW = 256 * 1024
"""Bytes that a tunnel may send ahead of its reader. A single message may exceed this window."""
OVERHEAD = 256
"""Bytes added to each message's length for flow control, so that the number of tiny messages is bounded."""
BATCH_BYTES = 256 * 1024
HEARTBEAT = 2.0
"""Seconds between the calls to a peer while its tunnels are idle."""
SILENCE_TIMEOUT = 10.0
"""Seconds without an answer after which the tunnels to a peer break."""
RETRY_PAUSE = 0.1
SLOWEST_LINK = 100_000
"""The lowest bandwidth, in bytes per second, that the timeout of a call allows for."""
CLOSE_TIMEOUT = 2.0
"""Seconds that the last frames may take at the shutdown."""

BROKEN = b"broken"
"""The end reason of a tunnel whose peer is gone, or no longer knows the tunnel."""

_DATA, _CREDIT, _END = range(3)
_FRAME = struct.Struct("<QIBI")
_ID = struct.Struct("<Q")
_NUMBERS = 1 << 32


class Tunnel:
    """One end of an ordered, flow-controlled message channel between two members.

    Only one task may receive.
    """

    def __init__(self, tunnels: Tunnels, tunnel_id: int) -> None:
        self.id = tunnel_id
        self.reason: bytes | None = None
        """Why the tunnel has ended; None while it is open."""
        self.on_end: Callable[[], object] | None = None
        self.link: _Link | None = None
        self._tunnels = tunnels
        self._inbox: deque[bytes] = deque()
        self._readable, self._writable = asyncio.Event(), asyncio.Event()
        self._sent = self._received = 0
        self._credit = WINDOW
        self._consumed = 0

    async def send(self, data: bytes) -> bool:
        """Send a message once flow control allows it. Return False when the tunnel has ended."""
        while self._credit <= 0 and self.reason is None:
            self._writable.clear()
            await self._writable.wait()
        return self.post(data)

    def post(self, data: bytes) -> bool:
        """Queue a message for the peer, ignoring flow control. Return False when the tunnel has ended."""
        if self.reason is None:
            self._credit -= len(data) + OVERHEAD
            self._put(_DATA, data)
        return self.reason is None

    async def receive(self) -> bytes | None:
        """Return the next message, or None after the last one."""
        while not self._inbox:
            if self.reason is not None:
                return None
            self._readable.clear()
            await self._readable.wait()
        data = self._inbox.popleft()
        self._consumed += len(data) + OVERHEAD
        if self._consumed >= WINDOW // 2 and self.reason is None:
            self._put(_CREDIT, _ID.pack(self._consumed))
            self._consumed = 0
        return data

    @property
    def is_known(self) -> bool:
        """Whether the peer has opened its end, too."""
        return bool(self._sent or self._received)

    def ping(self) -> None:
        """Send a frame without effect, to learn whether the peer still has the tunnel."""
        self._put(_CREDIT, _ID.pack(0))

    def reject(self) -> None:
        """Close the tunnel because the peer has sent a malformed message, and count that error."""
        self._inbox.clear()
        self._tunnels.count_malformed()
        self.close()

    def close(self, reason: bytes = BROKEN) -> None:
        """End the tunnel, and notify the peer after the messages already queued. Idempotent."""
        if self.reason is None:
            self._put(_END, reason)
            self.end(reason)

    def end(self, reason: bytes) -> None:
        """End the tunnel without telling the peer."""
        if self.reason is None:
            self.reason = reason
            del self._tunnels.by_id[self.id]
            if self.link is not None:
                del self.link.tunnels[self.id]
            self._readable.set()
            self._writable.set()
            if self.on_end is not None:
                self.on_end()

    def accept(self, number: int, kind: int, payload: bytes) -> None:
        """Process a frame from the peer, and ignore duplicates."""
        if kind == _END:  # frames before it are missing when the peer has given up
            self.end(payload if number == self._received else BROKEN)
        elif number == self._received:
            self._received = (number + 1) % _NUMBERS
            if kind == _DATA:
                self._inbox.append(payload)
                self._readable.set()
            else:
                self._credit += _ID.unpack(payload)[0]
                self._writable.set()

    def _put(self, kind: int, payload: bytes) -> None:
        if self.link is not None:
            self.link.put(_FRAME.pack(self.id, self._sent, kind, len(payload)) + payload)
            self._sent = (self._sent + 1) % _NUMBERS
            if kind == _END:
                self.link.ending.add(self.id)


class _Link:
    """The tunnels to one peer, and the queue of frames that the peer has not yet acknowledged."""

    def __init__(self, peer: Member) -> None:
        self.peer = peer
        self.tunnels: dict[int, Tunnel] = {}
        self.frames: deque[bytes] = deque()
        self.ending: set[int] = set()
        """The ids of closed tunnels with frames still queued. They must not be reported as unknown."""
        self.filled = asyncio.Event()

    def put(self, frame: bytes) -> None:
        self.frames.append(frame)
        self.filled.set()

    def peek(self) -> list[bytes]:
        batch, size = list[bytes](), 0
        for frame in self.frames:
            size += len(frame)
            if batch and size > BATCH_BYTES:
                break
            batch.append(frame)
        return batch

    def ping(self, count: int) -> None:
        """Ping up to ``count`` tunnels that the peer knows, the oldest first."""
        for tunnel in islice((one for one in self.tunnels.values() if one.is_known), count):
            tunnel.ping()

    def give_up(self) -> None:
        """Close all tunnels to this peer, and drop all queued frames except the notices of their end."""
        for tunnel in list(self.tunnels.values()):
            tunnel.close()
        self.frames = deque(frame for frame in self.frames if _FRAME.unpack_from(frame)[2] == _END)


class Tunnels:
    """Opens and serves one service's tunnels: ordered message channels between this member and others.

    Create it on the event loop that uses it.
    """

    def __init__(self, services: Services, service: str) -> None:
        self.by_id: dict[int, Tunnel] = {}
        self._services = services
        self._service = service
        self._links: dict[Member, _Link] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._loop, self._context = asyncio.get_running_loop(), copy_context()
        self._closing = False
        self._stop = services.calls.serve(service, self._answer)

    def open(self, tunnel_id: int, peer: Member | None = None) -> Tunnel:
        """Create this end of a tunnel. Without a peer it belongs to the first member that sends on it."""
        tunnel = self.by_id[tunnel_id] = Tunnel(self, tunnel_id)
        if peer is not None:
            self.connect(tunnel, peer)
        return tunnel

    def count_malformed(self) -> None:
        self._services.count("malformed:call")

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Start a task that runs outside of any shard's lease, and that :meth:`close` cancels."""
        task = self._loop.create_task(coroutine, context=self._context.copy())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def close(self) -> None:
        """Send the last frames, and end all tunnels."""
        self._closing = True
        try:
            await asyncio.sleep(0)  # let connections cancelled with their shards set their end reason
            for tunnel in list(self.by_id.values()):
                tunnel.close()
            for link in self._links.values():
                link.filled.set()
            if self._tasks:
                await asyncio.wait(list(self._tasks), timeout=CLOSE_TIMEOUT)
        finally:
            self._stop()
            for task in list(self._tasks):
                task.cancel()

    def connect(self, tunnel: Tunnel, peer: Member) -> None:
        """Attach an open, unattached tunnel to a peer. The tunnel breaks when the peer leaves the view."""
        if tunnel.link is not None or tunnel.reason is not None:
            return
        peer = Member(peer.endpoint, peer.node_id)  # without metadata, which may change
        link = tunnel.link = self._links.get(peer) or _Link(peer)
        link.tunnels[tunnel.id] = tunnel
        if peer not in self._links:
            self._links[peer] = link
            self.spawn(self._run(link))

    async def _answer(self, at: Endpoint, request: bytes) -> bytes:
        if self._services.view is None or (sender := self._services.view.member(at)) is None:
            raise NotExecuted(f"{at} is not in its view")
        unknown: dict[int, None] = {}
        link = self._links.get(Member(at, sender.node_id))
        try:
            frames = _split_frames(request)
        except WireError:
            self.count_malformed()
            raise NotExecuted("the frames are malformed") from None
        for tunnel_id, number, kind, payload in frames:
            if (tunnel := self.by_id.get(tunnel_id)) is not None:
                self.connect(tunnel, sender)
            if tunnel is not None and tunnel.link is not None and tunnel.link.peer.endpoint == at:
                tunnel.accept(number, kind, payload)
            elif link is None or tunnel_id not in link.ending:
                unknown[tunnel_id] = None
        return b"".join(map(_ID.pack, unknown))

    async def _run(self, link: _Link) -> None:
        answered_at = pinged_at = self._loop.time()
        try:
            while link.tunnels or link.frames:
                if not link.frames:
                    link.filled.clear()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(HEARTBEAT):
                            await link.filled.wait()
                if (
                    self._services.closed
                    or self._services.view is None
                    or link.peer not in self._services.view
                ):
                    return
                if self._loop.time() >= pinged_at + HEARTBEAT:
                    # A peer that saw this member removed has forgotten all tunnels, so one ping is enough.
                    pinged_at = self._loop.time()
                    link.ping(1)
                try:
                    await self._send(link)
                    answered_at = self._loop.time()
                except CallError as error:
                    if isinstance(error, ServiceAbsent) or (
                        self._closing and not isinstance(error, Overloaded)
                    ):
                        return
                    if self._loop.time() > answered_at + SILENCE_TIMEOUT:
                        link.give_up()
                        answered_at = self._loop.time()
                    await asyncio.sleep(RETRY_PAUSE)
        finally:
            del self._links[link.peer]
            for tunnel in list(link.tunnels.values()):
                tunnel.end(BROKEN)

    async def _send(self, link: _Link) -> None:
        batch = link.peek()
        request = b"".join(batch)
        timeout = HEARTBEAT + len(request) / SLOWEST_LINK
        unknown = await self._services.calls.request(link.peer.endpoint, self._service, request, timeout)
        if len(unknown) % _ID.size:
            self.count_malformed()
            raise NotExecuted("the response is malformed")
        for _ in batch:
            tunnel_id, _, kind, _ = _FRAME.unpack_from(link.frames.popleft())
            if kind == _END:
                link.ending.discard(tunnel_id)
        forgotten = [link.tunnels[one] for (one,) in _ID.iter_unpack(unknown) if one in link.tunnels]
        for tunnel in forgotten:
            tunnel.end(BROKEN)
        if forgotten:  # the peer may have forgotten the others too
            link.ping(len(link.tunnels))


def _split_frames(request: bytes) -> list[tuple[int, int, int, bytes]]:
    """Return the tunnel id, number, kind and payload of each frame, or raise :class:`WireError`."""
    frames, end = [], 0
    while end < len(request):
        if (start := end + _FRAME.size) > len(request):
            raise WireError("call")
        tunnel_id, number, kind, length = _FRAME.unpack_from(request, end)
        end = start + length
        if end > len(request) or kind > _END or (kind == _CREDIT and length != _ID.size):
            raise WireError("call")
        frames.append((tunnel_id, number, kind, request[start:end]))
    return frames
