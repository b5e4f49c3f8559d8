"""A whole node in a crowd while it is still joining: as a seed of others, and as their sponsor."""

from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.messages import (
    Joiners,
    JoinReply,
    JoinRequest,
    JoinStatus,
    ObserveRequest,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import Reply, Send
from rapid.settings import Settings
from tests.protocol.admission.joiners import joiner, request
from tests.protocol.builders import new_node

ME, FOUNDER, CLUSTER = Endpoint("me", 1), joiner(99), ClusterId(b"c" * 16)
WARD = joiner(0)


def run(node, until):
    """Return what the node has sent by this time."""
    while (due := node.deadline()) is not None and due <= until:
        node.wake(due)
    return [one for one in node.drain() if isinstance(one, Send | Reply)]


def joining():
    """Return a second seed that has asked the founder's observers."""
    node = new_node(ME, Settings.lan(), Random(1))
    node.join((FOUNDER.endpoint, ME), 0.0)
    [asked] = [one.message for one in run(node, 0.0) if isinstance(one.message, JoinRequest)]
    observers = (FOUNDER.endpoint,) * 10
    reply = JoinReply(FOUNDER.endpoint, JoinStatus.SAFE_TO_JOIN, CLUSTER, 1, observers, attempt=asked.attempt)
    node.receive(reply, 0.0)
    node.drain()
    return node


def crowded():
    node = joining()
    for number in range(CROWD + 1):
        node.receive(request(number), 0.0, f"asked {number}")
    replies = [(one.token, one.message.status) for one in run(node, 0.0)]
    assert replies[-2:] == [
        (f"asked {CROWD - 1}", JoinStatus.NOT_A_MEMBER),
        (f"asked {CROWD}", JoinStatus.WAITING),
    ]
    return node


def verify_ward(node, *, also_sent=()):
    """Let the joiner answer its probe, and return the node's messages after that."""
    probe, *others = run(node, 0.06)
    assert others == [*also_sent]
    assert (probe.to, type(probe.message)) == (WARD.endpoint, Probe)
    node.receive(ProbeAck(WARD.endpoint, WARD.node_id, probe.message.sequence, None, 0, 0), 0.06)
    return run(node, 0.1)


REPORT = [Send(FOUNDER.endpoint, Joiners(ME, CLUSTER, 1, (WARD,), True, False))]
ASKED = ObserveRequest(WARD.endpoint, WARD, CLUSTER, 1, relay=True)


def test_a_joiner_verifies_an_assigned_ward_and_passes_the_first_view_on():
    node = joining()
    node.receive(Joiners(FOUNDER.endpoint, CLUSTER, 1, (WARD,)), 0.01)
    assert verify_ward(node) == REPORT
    view = Configuration.of(CLUSTER, 2, [FOUNDER, WARD, Member(ME, node.node_id)], 10)
    node.receive(Snapshot(FOUNDER.endpoint, view), 0.1)
    assert [one.to for one in run(node, 0.1) if isinstance(one.message, Snapshot)] == [WARD.endpoint]
    node.receive(Snapshot(FOUNDER.endpoint, view), 0.1)
    assert node.stats["late_snapshot"] == 1, "a repeated snapshot is counted as late"


def test_a_seed_verifies_the_joiners_of_its_crowd_for_the_cluster_that_it_has_asked():
    node = crowded()
    node.receive(ASKED, 0.0, "entry")
    announcement = Send(FOUNDER.endpoint, Joiners(ME, CLUSTER, 1, (WARD,), False, False))
    assert verify_ward(node, also_sent=[announcement]) == REPORT


@pytest.mark.parametrize("change", [{"relay": False}, {"sender": FOUNDER.endpoint}])
def test_other_requests_to_observe_wait_until_it_is_a_member(change):
    node = crowded()
    node.receive(replace(ASKED, **change), 0.0, "entry")
    assert run(node, 0.1) == []
