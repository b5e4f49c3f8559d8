"""Probes overtake a backlog, and all other messages keep their order."""

from rapid._member.runtime.inbox import LIMIT, SLICE, Inbox
from rapid.overlay.member import ClusterId, Endpoint, NodeId
from rapid.protocol.messages import Admitted, LeaseRequest, Probe

PEER, CLUSTER = Endpoint("a", 1), ClusterId(bytes(16))
PROBE = Probe(PEER, NodeId(bytes(16)), 1, None, 0, 0)


class Busy:
    def __init__(self, requests):
        self.handled, self.turns = [], []
        self.inbox = Inbox(lambda ready: self.handled.extend(one for one, _ in ready), self.turns.append)
        self.requests = [LeaseRequest(PEER, CLUSTER, 1, number, 2.0) for number in range(requests)]
        for request in self.requests:
            self.inbox.put([request], None)

    def finish(self):
        while self.turns:
            self.turns.pop()()


def test_a_probe_waits_for_one_slice_at_most() -> None:
    busy = Busy(10 * SLICE)
    busy.inbox.put([PROBE], None)
    busy.finish()
    assert busy.handled == [*busy.requests[:SLICE], PROBE, *busy.requests[SLICE:]]


def test_messages_pass_at_once_again_after_a_backlog() -> None:
    busy = Busy(2 * SLICE)
    busy.finish()
    busy.inbox.put(busy.requests[:1], None)
    assert busy.handled == [*busy.requests, busy.requests[0]]


def test_a_message_that_may_not_wait_overtakes_nothing() -> None:
    busy, admitted = Busy(2 * SLICE), Admitted(PEER, CLUSTER, 1)
    busy.inbox.put([admitted], None)
    assert busy.handled == [*busy.requests, admitted]


def test_the_backlog_is_bounded_and_nothing_is_dropped() -> None:
    busy = Busy(SLICE + LIMIT + 1)
    assert busy.handled == busy.requests
