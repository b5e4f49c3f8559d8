"""Whole nodes in virtual time: joins, crashes, departures and invalid messages."""

import hashlib
import os
from functools import partial
from itertools import pairwise

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.messages import GossipBatch, Message, Probe, ProbeAck
from rapid.protocol.outputs import Installed, Left
from rapid.settings import Settings
from tests.support.markers import SLOW
from tests.support.node_ids import id_of
from tests.support.processes import run_python

from .harness import Net, agree, at, view
from .scripted_network import ScriptedNetwork, without_votes


@pytest.mark.parametrize("size", [2, 3, 5, 30, 60])
def test_joiners_that_wait_are_let_in_by_few_view_changes(size: int) -> None:
    net = Net()
    nodes = net.form(size)
    assert view(nodes[0]).version <= 3


@pytest.mark.parametrize(
    ("size", "crashed"),
    [(3, 1), (4, 1), (5, 2), pytest.param(30, 5, marks=SLOW), pytest.param(60, 6, marks=SLOW)],
)
def test_simultaneous_crashes_are_one_view_change(size: int, crashed: int) -> None:
    net = Net()
    nodes = net.form(size)
    net.run(1.0)
    before = view(nodes[0]).version
    net.crash(*nodes[1 : 1 + crashed])
    survivors = [nodes[0], *nodes[1 + crashed :]]
    assert net.until(lambda: agree(survivors, size - crashed))
    net.run(5.0)
    assert {net.versions(node)[-1] for node in survivors} == {before + 1}


@pytest.mark.parametrize("seed", range(8))
def test_two_concurrent_cuts_end_in_one_sequence(seed: int) -> None:
    """Some members propose one crash, the others another; all decide the same, in the same order."""
    net = Net(seed)
    nodes = net.form(6)
    net.run(1.0)
    one, other = nodes[4], nodes[5]
    configuration = view(nodes[0])
    for node, victim in ((nodes[0], one), (nodes[1], one), (nodes[2], other), (nodes[3], other)):
        endpoint = victim.member.endpoint
        watchers = configuration.observers(endpoint)
        alerts = tuple(
            Alert(watcher, Member(endpoint, victim.node_id), Status.DOWN, 1 << ring)
            for ring, watcher in enumerate(watchers)
        )
        gossip = GossipBatch(
            nodes[0].member.endpoint, configuration.cluster_id, configuration.version, alerts
        )
        node.receive(gossip, net.now)
    net.crash(one, other)
    for node in nodes[:4]:
        net.settle(node)
    assert net.until(lambda: agree(nodes[:4], 4))
    stories = []
    for node in nodes[:4]:
        told = [event for event in net.events[node.member.endpoint] if isinstance(event, Installed)]
        stories.append([(event.configuration.version, event.configuration.digest) for event in told[-2:]])
    assert all(story == stories[0] for story in stories)


@pytest.mark.parametrize("size", [2, 3, 5, pytest.param(12, marks=SLOW)])
def test_all_members_can_leave_at_once_before_their_timeout(size: int) -> None:
    net = Net()
    nodes = net.form(size)
    began = net.now
    for number, node in enumerate(nodes):
        node.leave(net.now)
        net.settle(node)
        net.run(0.01 * number)
    assert net.until(lambda: all(Left(agreed=True) in net.events[at(n)] for n in range(size)), 4.0)
    assert net.now - began < 4.0


@pytest.mark.parametrize("size", [3, 5, pytest.param(30, marks=SLOW)])
def test_a_restart_is_one_view_change(size: int) -> None:
    net = Net()
    nodes = net.form(size)
    net.run(3.0)
    version, began = view(nodes[0]).version, net.now
    net.crash(nodes[2])
    again = net.add(2, 0)
    members = [*nodes[:2], again, *nodes[3:]]
    assert net.until(lambda: agree(members, size) and view(nodes[0]).version > version, 3.0)
    assert net.now - began < 1.0
    assert view(nodes[0]).version == version + 1
    last = net.events[at(0)][-1]
    assert isinstance(last, Installed)
    assert last.cut is not None
    assert [removal.node_id for removal in last.cut.removed] == [nodes[2].node_id]
    assert [member.node_id for member in last.cut.joined] == [again.node_id]


@pytest.mark.parametrize(
    ("missed", "skipped"), [(1, 0), pytest.param(3, 0, marks=SLOW), pytest.param(12, 11, marks=SLOW)]
)
def test_a_member_that_missed_view_changes_catches_up(missed: int, skipped: int) -> None:
    # the failure detector never finds the absent member faulty, and H leaves room for the rings that it holds
    net = Net(settings=Settings.lan(h=5, view_history=8, detector_window=1000, detector_failures=1000))
    nodes = net.form(8)
    away = at(4)
    net.keep = lambda source, to, message: away not in (source, to)
    version = view(nodes[0]).version
    for number in range(missed):
        joiner = net.add(10 + number, 0)
        nodes.append(joiner)
        here = [node for node in nodes if node.member.endpoint != away]
        grown = view(nodes[0]).size + 1
        assert net.until(partial(agree, here, grown))
    # those who came meanwhile have no past to tell of
    old = [*map(at, range(8))]
    net.keep = lambda source, to, message: to != away or source in old
    assert net.until(lambda: agree(nodes, 8 + missed), 3.0)
    told = [event for event in net.events[away] if isinstance(event, Installed)]
    assert sum(event.skipped for event in told) == skipped
    assert told[-1].configuration.version == version + missed


@pytest.mark.slow
@pytest.mark.parametrize(("history", "skipped"), [(256, 0), (64, 199)])
def test_a_member_that_missed_two_hundred_views_catches_up_within_three_seconds(
    history: int, skipped: int
) -> None:
    net = Net(settings=Settings.lan(h=5, view_history=history, detector_window=1000, detector_failures=1000))
    nodes = net.form(5)
    away = at(4)
    net.keep = lambda source, to, message: away not in (source, to)
    here, version = nodes[:4], view(nodes[0]).version
    for number in range(100):
        relayed = net.add(10 + number, 0)
        assert net.until(partial(agree, [*here, relayed], 6))
        relayed.leave(net.now)
        net.settle(relayed)
        assert net.until(partial(agree, here, 5))
        net.crash(relayed)
    net.keep = lambda source, to, message: True
    assert net.until(lambda: agree(nodes, 5), 3.0)
    told = [event for event in net.events[away] if isinstance(event, Installed)]
    assert sum(event.skipped for event in told) == skipped
    assert told[-1].configuration.version == version + 200


def test_the_removal_of_a_silent_member_takes_two_to_six_seconds() -> None:
    net = Net()
    nodes = net.form(12)
    net.run(1.0)
    gone, began = at(7), net.now
    net.keep = lambda source, to, message: gone not in (source, to)
    rest = [node for node in nodes if node.member.endpoint != gone]
    assert net.until(lambda: agree(rest, 11))
    assert 2.0 < net.now - began < 6.0


@pytest.mark.slow
def test_stable_subjects_are_probed_later_during_a_view_change() -> None:
    net = ScriptedNetwork()
    gone, *rest = net.form(30)
    probed: dict[tuple[Endpoint, Endpoint], list[float]] = {}

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message:
        if isinstance(message, Probe) and at(0) not in (source, to):
            probed.setdefault((source, to), []).append(net.now)
        return without_votes(message)

    net.run(20.0)
    net.script = script
    net.run(10.0)
    assert {round(after - before) for times in probed.values() for before, after in pairwise(times)} == {2}
    net.crash(gone)
    net.run(6.0)
    assert agree(rest, 30), "no vote gets through"
    for times in probed.values():
        assert 3 <= max(round(after - before) for before, after in pairwise(times)) <= 5


def test_an_ack_of_another_process_shows_that_the_member_is_gone() -> None:
    """It answers every probe, so silence and refusals have no part in this."""
    net = Net()
    nodes = net.form(4)
    net.run(2.0)
    net.crash(nodes[2])
    another = net.add(2)
    rest = [nodes[0], nodes[1], nodes[3]]
    assert net.until(lambda: agree(rest, 3), 2 * net.settings.probe_interval)
    assert view(another).size == 1


def test_an_ack_without_a_probe_is_ignored() -> None:
    net = Net()
    nodes = net.form(4)
    before = view(nodes[0]).version
    for observer in (nodes[0], nodes[1], nodes[3]):
        observer.receive(ProbeAck(at(2), id_of("z"), 1 << 20, None, 0, 0), net.now)
        net.settle(observer)
    net.run(3.0)
    assert {view(node).version for node in nodes} == {before}


def test_asking_for_the_deadline_has_no_side_effect() -> None:
    net = Net()
    node = net.form(3)[0]
    assert node.deadline() == node.deadline()
    assert node.drain() == []


def story() -> str:
    """What a small cluster says to each other, as one digest."""
    net = Net(seed=7)
    nodes = net.form(24)
    net.crash(*nodes[5:8])
    net.run(3.0)
    return hashlib.sha256("\n".join(net.trace).encode()).hexdigest()


@pytest.mark.parametrize("hash_seed", [pytest.param("1", marks=SLOW), "2"])
def test_the_same_seed_gives_the_same_trace_under_any_hash_seed(hash_seed: str) -> None:
    program = "from tests.protocol.test_node import story; print(story())"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    told = run_python("-c", program, env=environment)
    assert told.stdout.strip() == story()
