"""A reply's cause is its field. Only a reply without one, as 0.14.0 sends it, is read for a phrase."""

import pytest

from rapid.overlay.member import Endpoint
from rapid.proto import rapid_pb2 as pb
from rapid.proto.codec import decode
from rapid.protocol.messages import JoinCause

PHRASES = [
    ("it has recently heard of a cluster", JoinCause.HESITATION, 0),
    ("its quorum is lost", JoinCause.QUORUM_LOST, 0),
    ("its probes went unanswered", JoinCause.UNANSWERED, 0),
    ("its host refused the connection", JoinCause.PROBE_REFUSED, 0),
    ("the application's health check finds it unhealthy", JoinCause.UNHEALTHY, 0),
    ("the observer has run out of file descriptors, ports or buffers", JoinCause.EXHAUSTED, 0),
    ("its h is 8, this cluster's is 9", JoinCause.OTHER_H, 9),
    ("its protocol version is 2, this cluster's is 1", JoinCause.NONE, 0),
    ("not in a cluster yet", JoinCause.NONE, 0),
]


def receive(**fields):
    data = pb.Message(join_reply=pb.JoinReply(status=2, **fields)).SerializeToString()
    reply = decode(data, Endpoint("10.0.0.1", 7400))
    return reply.cause, reply.required


@pytest.mark.parametrize(("detail", "cause", "required"), PHRASES)
def test_the_phrase_of_the_last_release_gives_the_cause(detail, cause, required):
    assert receive(detail=detail) == (cause, required)


@pytest.mark.parametrize("detail", [detail for detail, _, _ in PHRASES])
def test_no_phrase_overrides_a_stated_cause(detail):
    assert receive(detail=detail, cause=JoinCause.OTHER) == (JoinCause.OTHER, 0)


def test_the_cause_of_a_later_release_decides_nothing():
    assert receive(detail="it has recently heard of a cluster", cause=1000) == (JoinCause.OTHER, 0)
