"""The join handler of one member, without the node around it."""

from collections import Counter
from dataclasses import replace
from itertools import count
from math import inf
from random import Random
from typing import Any

from rapid.detection.alert import Alert
from rapid.detection.failure_detector import WindowedDetector
from rapid.detection.monitor import Monitor
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.admission.join_handler import JoinHandler
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    JoinCause,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
    Message,
    ObserveRequest,
    Probe,
    Snapshot,
)
from rapid.protocol.outputs import Reply, Send
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.fakes import CLUSTER, named
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()
JOINER, OTHER = named(1), named(2)
TOKEN = "connection"
"""Of a joiner whose request came on a connection that waits for the answer."""
AGAIN = Member(JOINER.endpoint, id_of("a"))
"""A later process at the joiner's address."""


class Observer:
    """The join handler of the member at ``at(0)``, in a view of ``size`` members with version 5."""

    def __init__(self, size: int = 3, *, checks: bool = False, voters: int | None = None) -> None:
        self.context = context = new_context(at(0), LAN, Random(1), {})
        detector = WindowedDetector(LAN.detector_window, LAN.detector_failures)
        self.monitor = Monitor(LAN, Random(1), detector)
        self.handler = JoinHandler(context, self.monitor, checks=checks)
        others = [
            Member(at(number), NodeId.draw(Random(number)), votes=voters is None or number < voters)
            for number in range(1, size)
        ]
        self.now = 100.0
        self.enter(Configuration.of(CLUSTER, 5, [context.member, *others], LAN.k))

    @property
    def view(self) -> Configuration:
        return self.epoch.configuration

    def enter(self, configuration: Configuration) -> None:
        before = self.context.install(configuration)
        self.epoch = Epoch(self.context, configuration, self.now)
        self.handler.enter(before, self.epoch, None, self.now)

    def admit(self, *joiners: Member) -> None:
        """Enter the next view, which has these joiners."""
        self.enter(self.view.apply(Cut.of((), joiners)))

    def ask(self, member: Member = JOINER, token: str | None = TOKEN, **other: Any) -> None:
        """Receive a joiner's first request."""
        fields = {"protocol": PROTOCOL_VERSION, "k": LAN.k, "h": LAN.h, "l": LAN.l, "attempt": 7, **other}
        request = JoinRequest(member.endpoint, member.node_id, **fields)
        self.handler.on_join_request(request, token, self.now)

    def observe(self, member: Member = JOINER, token: str | None = TOKEN, **other: Any) -> None:
        """Receive a request to observe a joiner."""
        fields = {"sender": member.endpoint, "cluster_id": CLUSTER, "version": self.view.version, **other}
        self.handler.on_observe_request(ObserveRequest(member=member, **fields), token, self.now)

    def answers(self, member: Member = JOINER) -> None:
        """The joiner answers its probe."""
        self.handler.on_answered(member.endpoint, member.node_id, self.now)

    def give_up(self, member: Member = JOINER, token: str | None = TOKEN) -> None:
        leaving = Leaving(member.endpoint, member.node_id, CLUSTER, self.view.version)
        self.handler.withdrawn(leaving, token, self.now)

    def silence(self) -> None:
        """Let the time for the joiners' answers pass."""
        while self.handler.due < inf:
            self.now = self.handler.due
            self.handler.wake(self.now)

    def said(self) -> list[tuple[object, Message]]:
        """The messages since the last call, with the connection or the address that each goes to. Without
        probes."""
        sent = [output for output in self.context.outbox.drain() if isinstance(output, Send | Reply)]
        return [
            (output.to if isinstance(output, Send) else output.token, output.message)
            for output in sent
            if not isinstance(output.message, Probe)
        ]

    def probed(self) -> list[Endpoint]:
        outputs = self.context.outbox.drain()
        return [o.to for o in outputs if isinstance(o, Send) and isinstance(o.message, Probe)]

    def reported(self) -> list[Alert]:
        """The alerts since the last call."""
        return self.epoch.batch.take()

    def counted(self, **expected: int) -> bool:
        """Whether these events were counted, and no others."""
        return +self.context.stats == Counter(expected)

    def referral(self, member: Member = JOINER, **other: Any) -> JoinReply:
        """The answer that names the joiner's observers."""
        return replace(
            JoinReply(
                at(0),
                JoinStatus.SAFE_TO_JOIN,
                CLUSTER,
                self.view.version,
                self.view.subjects(member.endpoint),
                node_id=self.context.node_id,
            ),
            **other,
        )

    def refusal(self, status: JoinStatus, detail: str, **other: Any) -> JoinReply:
        fields = {"status": status, "detail": detail, "observers": (), "cause": JoinCause.OTHER}
        return replace(self.referral(), **fields | other)

    @property
    def snapshot(self) -> Snapshot:
        return Snapshot(at(0), self.view, self.context.lineage.ids)

    def rings(self, member: Member = JOINER) -> int:
        """The rings on which this member will observe a joiner."""
        return ring_bits(self.view.subjects(member.endpoint), at(0))

    def joiner(self, *, observed: bool = True, first: bool = False, after: int = 0) -> Member:
        """One that this member will observe, or will not; as the ``first`` of its observers, or as another
        one. Its number is above ``after``."""
        return next(
            member
            for member in map(named, count(after + 1))
            if bool(self.rings(member)) is observed
            and (self.view.subjects(member.endpoint)[0] == at(0)) is first
        )
