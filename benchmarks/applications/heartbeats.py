"""The baseline for the store: servers that send heartbeats to all others, and trust every failure report.

A server that has received nothing from another one for a while reports to all that it is dead, and all
believe it. A server that receives a report of its own death denies it with a higher incarnation, which others
pass on. There is no agreement: each server has its own view, and as a rule they are soon the same.
"""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, override

from examples.datastore.server import Server

INTERVAL = 1.0
"""Seconds between heartbeats, as between Rapid's probes."""
TIMEOUT = 4.0
"""Seconds without a message; Rapid's failure detector takes as long for four failed probes."""
PAUSE = 0.05
"""Seconds before a serialiser that was deposed, but is still the first of the living, takes a new term."""

type Message = dict[str, Any]


class Heartbeats:
    """One server's state. It does no I/O, and returns the messages to broadcast. Times are in seconds."""

    def __init__(self, me: str, everyone: Sequence[str], now: float) -> None:
        self._me = me
        self._incarnations = dict.fromkeys(everyone, 0)
        self._heard = dict.fromkeys(everyone, now)
        self._dead: dict[str, int] = {}
        """Incarnations that are dead, as all lower ones of the same server."""

    @property
    def living(self) -> list[str]:
        """Return this server and all servers that it considers alive, sorted."""
        return sorted(name for name in self._incarnations if not self._is_dead(name))

    def beat(self) -> Message:
        """Return the heartbeat that is due."""
        return {"alive": self._me, "incarnation": self._incarnations[self._me], "direct": True}

    def check(self, now: float) -> list[Message]:
        """Report servers as dead that have been silent for too long."""
        silent = [name for name in self.living if name != self._me and now - self._heard[name] > TIMEOUT]
        for name in silent:
            self._dead[name] = self._incarnations[name]
        return [{"dead": name, "incarnation": self._dead[name]} for name in silent]

    def receive(self, message: Message, now: float) -> list[Message]:
        """Handle a message, and return the messages to broadcast in response."""
        match message:
            case {"dead": name, "incarnation": incarnation}:
                return self._died(name, incarnation)
            case {"alive": name, "incarnation": incarnation}:
                return self._lives(name, incarnation, now, direct="direct" in message)
        raise ValueError(f"not a message of a server: {message}")

    def _died(self, name: str, incarnation: int) -> list[Message]:
        if name == self._me:
            if incarnation < self._incarnations[name]:
                return []
            self._incarnations[name] = incarnation + 1
            return [self.beat()]
        self._dead[name] = max(incarnation, self._dead.get(name, 0))
        return []

    def _lives(self, name: str, incarnation: int, now: float, *, direct: bool) -> list[Message]:
        if incarnation <= self._dead.get(name, -1):
            # it does not know that it was declared dead
            return [{"dead": name, "incarnation": self._dead[name]}] if direct else []
        is_news = incarnation > self._incarnations[name]
        self._incarnations[name] = max(incarnation, self._incarnations[name])
        if direct or is_news:
            self._heard[name] = now
        return [{"alive": name, "incarnation": incarnation}] if is_news and direct else []

    def _is_dead(self, name: str) -> bool:
        return self._incarnations[name] <= self._dead.get(name, -1)


class _Member(asyncio.DatagramProtocol):
    """One server on the network: it exchanges messages with the others, and leads while it is the first."""

    def __init__(
        self, me: str, data: Mapping[str, str], server: Server, on_leader: Callable[[str], object]
    ) -> None:
        self._me = me
        self._everyone = list(data)
        self._data = data
        self._server = server
        self._on_leader = on_leader
        self._loop = asyncio.get_running_loop()
        self._detector = Heartbeats(me, self._everyone, self._loop.time())
        self._leading: asyncio.Task[None] | None = None
        self._transport: asyncio.DatagramTransport

    @override
    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override] # as asyncio
        self._transport = transport

    @override
    def datagram_received(self, data: bytes, addr: object) -> None:
        self._send(self._detector.receive(json.loads(data), self._loop.time()))
        self._choose()

    async def run(self) -> None:
        """Send heartbeats until cancelled. Propagates an error that ends the leadership."""
        try:
            while True:
                self._send([self._detector.beat(), *self._detector.check(self._loop.time())])
                self._choose()
                if self._leading is not None and self._leading.done():
                    self._leading.result()  # it ends only by an error
                await asyncio.sleep(INTERVAL)
        finally:
            self._transport.close()
            if self._leading is not None:
                self._leading.cancel()

    def _send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            for other in self._everyone:
                if other != self._me:
                    self._transport.sendto(json.dumps(message).encode(), _address(other))

    def _choose(self) -> None:
        """Start or stop leading, depending on which living server is first."""
        first = self._detector.living[0]
        if first == self._me and self._leading is None:
            self._leading = asyncio.create_task(self._lead())
        elif first != self._me and self._leading is not None:
            self._leading.cancel()
            self._leading = None
        leader = self._data[first]
        if leader != self._server.leader:
            self._server.leader = leader
            self._on_leader(leader)

    async def _lead(self) -> None:
        count, mine = len(self._everyone), self._everyone.index(self._me)
        while True:
            # there is no agreement on terms, so each server draws from its own range of numbers
            turn = self._server.storage.term // count + 1
            await self._server.serialise(turn * count + mine)
            await asyncio.sleep(PAUSE)


def _address(name: str) -> tuple[str, int]:
    host, _, port = name.rpartition(":")
    return host, int(port)


async def follow(
    me: str, data: Mapping[str, str], server: Server, on_leader: Callable[[str], object]
) -> None:
    """Have the server lead while it is the first of the living, until cancelled.

    Args:
        me: The address of this one for heartbeats, by UDP.
        data: Maps these addresses of all servers to those for their data.
        server: The server itself.
        on_leader: Called with the address for data of each new leader.
    """
    member = _Member(me, data, server, on_leader)
    await asyncio.get_running_loop().create_datagram_endpoint(lambda: member, local_addr=_address(me))
    await member.run()
