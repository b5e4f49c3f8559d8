"""Finds the senders that cannot reach this listener, without a connection between every two members.

A sender that cannot reach a listener cannot tell it of a loss either, so listeners poll quiet members. While
all is well, each polls only its *neighbours*: on the ring of node ids, the members up to the fourth listener
in each direction. An *alarm* has every listener poll every member for a while. It passes from neighbour to
neighbour, and is raised

- by a context with messages that a listener does not confirm, and
- by a listener with a neighbour that is silent, or that cannot raise one itself.

So a listener that lacks a message always gets an alarm. If working links between neighbours connect it to the
sender, the sender's alarm reaches it. Otherwise some listener that it is connected to has a silent neighbour.
"""

import asyncio
import struct
from heapq import nlargest

from rapid._features.messaging.peer import NEIGHBOURS, Peer, is_sender
from rapid._member.process.environment import environment
lazy from rapid._features.messaging.exchange import Exchange
lazy from rapid._features.messaging.inbox import Inbox
lazy from rapid._member.runtime.services import Services
lazy from rapid.overlay.member import Endpoint

TICK = 3.0
"""Seconds per polling round, or tick. Silence is counted in ticks, so a local pause is not silence."""
QUIET_TICKS = {True: 2, False: 5}
"""Polling rounds without contact after which a member is polled, by whether it is in the context."""
POLLS_PER_TICK = 30
"""The maximum number of new polls per round, separately for members in and outside the context."""
SILENT_TICKS = 3
"""``missed`` is called each time a poll has stayed unanswered for this many more polling rounds."""
SKIPPED_TICKS = 5
"""The most polling rounds in a row that wait for the connections of earlier greetings and polls."""
ALARM_TICKS = 6
"""Polling rounds for which an alarm makes a listener poll all members. A lasting cause renews it."""
ALARMS_PER_TICK = 3
"""The maximum number of alarms that a member forwards per round. By then everyone polls everyone."""

_ALARM = struct.Struct("<16sH")
"""An alarm on the wire: the node id of the member to poll first, and the number of hops left."""


class Watch:
    """Detects lost messages by asking quiet members how many they have published.

    It can also send an *alarm*, a message that makes all listeners ask too.
    """

    def __init__(self, services: Services, service: str, exchange: Exchange, inbox: Inbox) -> None:
        self._services = services
        self._service = service
        self._exchange = exchange
        exchange.raise_alarm = self._spread
        self._inbox = inbox
        self._alarm_ticks = 0
        self._passed_on: list[bytes] = []
        """The node ids named in the alarms that were forwarded in this polling round."""
        self._behind: dict[Peer, int] = {}
        """The first unconfirmed message of each listener that was behind in the last polling round."""

    async def run(self) -> None:
        await asyncio.sleep(TICK * environment().random.random())  # members that enter together poll apart
        skipped = 0
        while True:
            self._passed_on.clear()
            if self._is_stuck():
                self._spread(self._services.node_id)
            # while its own connections queue up, silence proves nothing, and an alarm would add more
            skipped = skipped + 1 if self._services.calls.is_connecting and skipped < SKIPPED_TICKS else 0
            if self._exchange.listens and not skipped:
                self._tick()
            await asyncio.sleep(TICK)

    async def answer(self, sender: Endpoint, request: bytes) -> bytes:
        """Receive an alarm about possibly lost messages: forward it, and poll the member that it names."""
        if len(request) != _ALARM.size:
            self._services.count("malformed:call")
            return b""
        suspect, hops = _ALARM.unpack(request)
        self._exchange.follow_view()
        self._spread(suspect, hops)
        # a neighbour is polled in time anyway, and an earlier poll would leave it less time to answer
        peer = next((one for one in self._exchange.peers.values() if one.member.node_id == suspect), None)
        if peer is not None and not peer.unanswered and peer not in self._find_neighbours():
            self._exchange.poll(peer)
        return b""

    def _tick(self) -> None:
        peers = [peer for peer in self._exchange.peers.values() if not is_sender(peer.member)]
        for peer in peers:
            peer.quiet += 1
            peer.unanswered += bool(peer.unanswered)
            if peer.unanswered and peer.unanswered % SILENT_TICKS == 0:
                self._inbox.suspect(peer.member, "is silent")
        neighbours = self._find_neighbours()
        for peer in neighbours:
            if peer.unanswered or peer.needs_polls:
                self._spread(peer.member.node_id)
        unpolled = [
            peer
            for peer in peers
            if not peer.unanswered and (self._alarm_ticks or peer in neighbours or not peer.greeted)
        ]
        self._alarm_ticks = max(0, self._alarm_ticks - 1)
        for present, ticks in QUIET_TICKS.items():
            quiet = [peer for peer in unpolled if peer.present is present and peer.quiet >= ticks]
            for peer in nlargest(POLLS_PER_TICK, quiet, key=lambda peer: peer.quiet):
                self._exchange.poll(peer)
        self._inbox.forget_former(self._services.view or ())

    def _is_stuck(self) -> bool:
        """Return whether a listener lacks this member's messages, and has confirmed none since last asked."""
        before, self._behind = self._behind, {peer: peer.position for peer in self._exchange.find_behind()}
        return any(before.get(peer) == at for peer, at in self._behind.items()) or self._exchange.owes_count

    def _spread(self, suspect: bytes, hops: int | None = None) -> None:
        self._alarm_ticks = ALARM_TICKS
        hops = min(len(self._exchange.peers), 0xFFFF) if hops is None else hops
        if hops and suspect not in self._passed_on and len(self._passed_on) < ALARMS_PER_TICK:
            self._passed_on.append(suspect)
            alarm = _ALARM.pack(suspect, hops - 1)
            for peer in filter(_passes_alarms, self._find_neighbours()):
                self._services.calls.notify(peer.member.endpoint, self._service, alarm)

    def _find_neighbours(self) -> dict[Peer, None]:
        me = self._services.node_id
        peers = (peer for peer in self._exchange.peers.values() if not is_sender(peer.member))
        ring = sorted(peers, key=lambda peer: (peer.member.node_id < me, peer.member.node_id))
        neighbours: dict[Peer, None] = {}
        for direction in (ring, reversed(ring)):
            listeners = 0
            for peer in direction:
                neighbours[peer] = None
                if (listeners := listeners + _passes_alarms(peer)) == NEIGHBOURS:
                    break
        return neighbours


def _passes_alarms(peer: Peer) -> bool:
    return bool(peer.session) and peer.present and peer.listens and not peer.needs_polls
