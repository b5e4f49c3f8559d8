"""A node handles a large cut in steps, and stays correct while other inputs arrive between them."""

from math import inf
from random import Random

import pytest

from rapid.detection.alert import Status
from rapid.overlay import steps
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol import applier
from rapid.protocol.applier import Applier
from rapid.protocol.epoch import epoch
from rapid.protocol.messages import ConfigurationRequest, Cuts, Decided, Probe, ProbeAck, Snapshot
from rapid.protocol.outputs import Installed, Notify, Reply, Send
from rapid.protocol.transitions import enter
from rapid.settings import Settings
from rapid.simulation.random_worlds.by_seed import run_seed
from tests.protocol.builders import configuration, new_node
from tests.support.markers import slow_except

BEFORE = configuration(3)
ME, PEER, _ = BEFORE.members


def joiners(count, port=1):
    return [Member(Endpoint(f"j{number}", port), NodeId.draw(Random(number))) for number in range(count)]


LARGE = Cut.of((), joiners(1500))


def member():
    node = new_node(ME.endpoint, Settings(), Random(1))
    node._context.identity.member = ME
    enter(node._parts, BEFORE, (), 0.0)
    node.drain()
    return node


def applying():
    node = member()
    node.receive(Decided(PEER.endpoint, BEFORE.cluster_id, 1, LARGE.digest, LARGE), 0.0)
    assert node.configuration is BEFORE
    return node


def run(node, until):
    """Wake the node until a time, and return the number of calls."""
    calls = 0
    while (due := node.deadline()) is not None and due < until:
        node.wake(due)
        calls += 1
    return calls


def sent(node):
    return [type(output.message) for output in node.drain() if isinstance(output, Send | Reply)]


def test_a_founder_admits_a_crowd_in_bounded_steps_and_one_view():
    node = new_node(ME.endpoint, Settings(), Random(1))
    node.start(0.0)
    for joiner in LARGE.joined:
        node.epoch.alert(joiner, Status.UP, (1 << 10) - 1, 0.0)
    gossip, building = node.epoch.gossip, False
    while node.configuration.version == 1:
        count = gossip.count
        building |= node.epoch.detector.is_building
        node.wake(node.deadline())
        assert gossip.count - count <= steps.AT_ONCE
    assert building
    assert node.configuration.size == 1 + len(LARGE.joined)


def test_a_member_answers_probes_while_it_applies_a_cut():
    node = applying()
    node.drain()
    for _ in range(100):  # the messages of one frame
        node.receive(Probe(PEER.endpoint, ME.node_id, 1, BEFORE.cluster_id, 2, 0), 0.0)
    assert node.configuration is BEFORE
    assert sent(node) == [ProbeAck] * 100, "it does not request the cut that it has"
    assert run(node, 0.001) > 2
    assert node.configuration.digest == BEFORE.apply(LARGE).digest
    events = [output.event for output in node.drain() if isinstance(output, Notify)]
    assert [event.cut for event in events if isinstance(event, Installed)] == [LARGE]


def test_a_given_function_replaces_the_steps():
    given = Applier(lambda *arguments: arguments)
    assert (given.advance(BEFORE, LARGE, 0.0), given.due) == ((BEFORE, LARGE), inf)


def test_steps_for_an_earlier_configuration_are_discarded():
    steps_of, other = Applier(), configuration(4)
    assert steps_of.advance(BEFORE, LARGE, 0.0) is None
    assert steps_of.advance(other, Cut.of(), 1.0).size == 4


def fall_behind(node):
    node.receive(Probe(PEER.endpoint, ME.node_id, 1, BEFORE.cluster_id, 9, 0), 0.0)
    assert ConfigurationRequest in sent(node)


def test_missed_cuts_continue_after_a_large_one():
    node = member()
    fall_behind(node)
    cuts = (Cut.of(), LARGE, Cut.of((), joiners(1, port=2)))
    node.receive(Cuts(PEER.endpoint, BEFORE.cluster_id, 1, cuts), 0.0)
    assert node.configuration.version == 2
    run(node, 0.001)
    assert (node.configuration.version, node.stats["cuts_caught_up"]) == (4, 3)


def test_a_snapshot_ends_the_steps_of_an_earlier_cut():
    node = member()
    fall_behind(node)
    node.receive(Decided(PEER.endpoint, BEFORE.cluster_id, 1, LARGE.digest, LARGE), 0.0)
    later = BEFORE.apply(LARGE).apply(Cut.of())
    node.receive(Snapshot(PEER.endpoint, later), 0.0)
    assert run(node, 0.001) == 0
    assert node.configuration is later


@pytest.mark.parametrize("seed", slow_except(range(6), 1))
def test_random_worlds_pass_when_every_cut_takes_steps(seed, monkeypatch):
    advance, pauses = Applier.advance, []

    def advance_in_steps(self, parent, cut, now):
        shared, self._apply = self._apply, None
        successor = advance(self, parent, cut, now)
        self._apply = shared
        if successor is None:
            pauses.append(now)
            return None
        result = shared(parent, cut)  # with the world's invariants
        assert result.digest == successor.digest
        return result

    monkeypatch.setattr(Applier, "advance", advance_in_steps)
    monkeypatch.setattr(steps, "STEP", 4)
    monkeypatch.setattr(epoch, "AT_ONCE", 1)
    for module in (applier, epoch):  # long enough for messages to arrive in between
        monkeypatch.setattr(module, "PAUSE", 0.001)
    assert run_seed(seed).problem is None
    assert pauses
