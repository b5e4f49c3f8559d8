"""Limits on the joiners that a member observes or accepts reports of, and that these suffice."""

from collections import Counter
from functools import partial
from heapq import heappop
from itertools import count
from math import inf
from typing import Any

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import ring_bits
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.admission import join_handler, join_relay, joiner_probes
from rapid.protocol.epoch import epoch
from rapid.protocol.messages import ObserveRequest
from rapid.protocol.node import Node
from rapid.protocol.outputs import Send
from rapid.simulation import World
from tests.protocol.admission.test_joiner_probes import Door
from tests.protocol.fakes import CLUSTER, epoch_of, named, say, up
from tests.protocol.harness import Net, agree, at, view
from tests.support.node_ids import id_of


def test_reports_of_joiners_are_accepted_up_to_a_memory_limit() -> None:
    configuration = Configuration.of(CLUSTER, 1, [named(n) for n in range(4)], 10)
    detector = CutDetector(configuration, 9, 3, room=10 * memory_size.JOINER)
    alerts = [up(configuration, named(n)) for n in range(100, 120)]
    for alert in alerts:
        if detector.problem(alert) is None:
            detector.add(alert)
    assert [detector.problem(alert) for alert in alerts] == [None] * 10 + ["too_many_joiners"] * 10
    known = alerts[0].subject
    rest = configuration.subjects(known.endpoint)
    for observer in dict.fromkeys(rest):
        alert = Alert(observer, known, Status.UP, ring_bits(rest, observer))
        assert detector.problem(alert) is None, "who is believed in may get in"
        detector.add(alert)
    assert detector.propose() == Cut.of((), [known])


def test_reports_of_members_are_accepted_however_many_joiners_there_are() -> None:
    configuration = Configuration.of(CLUSTER, 1, [named(n) for n in range(4)], 10)
    detector = CutDetector(configuration, 9, 3, room=0)
    subject = named(0)
    observers = configuration.observers(subject.endpoint)
    assert detector.problem(up(configuration, named(100))) == "too_many_joiners"
    alert = Alert(observers[0], subject, Status.DOWN, ring_bits(observers, observers[0]))
    assert detector.problem(alert) is None
    assert detector.add(alert) is not None


def test_the_metadata_of_a_joiner_takes_memory_once() -> None:
    configuration = Configuration.of(CLUSTER, 1, [named(n) for n in range(4)], 10)
    big = named(100, role="x" * 10_000)
    detector = CutDetector(configuration, 9, 3, room=memory_size.of_joiner(big))
    observers = configuration.subjects(big.endpoint)
    told = []
    for ring, observer in enumerate(observers):
        copy = Member(big.endpoint, big.node_id, {"role": "x" * 10_000})
        told.append(detector.add(Alert(observer, copy, Status.UP, 1 << ring)))
    assert len({id(alert.subject) for alert in told if alert is not None}) == 1
    assert detector.problem(up(configuration, named(101, role="x" * 10_000))) == "too_many_joiners"


def test_an_alert_about_a_member_keeps_no_metadata() -> None:
    configuration = Configuration.of(CLUSTER, 1, [named(n) for n in range(4)], 10)
    detector = CutDetector(configuration, 9, 3)
    observers = configuration.observers(named(0).endpoint)
    subject = Member(named(0).endpoint, named(0).node_id, {"role": "x" * 10_000})
    told = detector.add(Alert(observers[0], subject, Status.DOWN, 1))
    assert told is not None
    assert not told.subject.metadata


def test_reports_of_ten_thousand_joiners_at_once_are_accepted() -> None:
    configuration = Configuration.of(CLUSTER, 1, [named(0)], 10)
    detector = CutDetector(configuration, 9, 3)
    joiners = [named(n, zone=f"zone-{n % 5}") for n in range(1, 10_001)]
    for joiner in joiners:
        alert = Alert(named(0).endpoint, joiner, Status.UP, 1023)
        assert detector.problem(alert) is None
        assert detector.add(alert) is not None
    cut = detector.propose()
    assert cut is not None
    assert len(cut.joined) == 10_000


def test_a_new_epoch_starts_with_the_whole_memory_limit() -> None:
    door = Door(room=2 * memory_size.JOINER)
    assert [door.admit(named(n), 0.0) for n in range(3)] == [True, True, False]
    door.admission.take(inf, 0.0)
    assert [door.admit(named(n), 0.0) for n in range(3)] == [True, True, False]


def test_many_processes_at_one_address_cause_few_probes() -> None:
    door = Door()
    processes = [Member(at(9), id_of(number)) for number in range(1000)]
    for life in processes:
        assert door.admit(life, 0.0)
    assert (len(door.admission), door.probed) == (1, processes[:1])
    assert len(door.admission._heap) == 1
    door.wake(door.admission.due)
    assert door.probed == [processes[0], processes[-1]]
    door.follow(door.admission.on_answered(at(9), processes[0].node_id, 0.0))
    assert not door.reached
    door.follow(door.admission.on_answered(at(9), processes[-1].node_id, 0.0))
    assert [member for member, *_ in door.reached] == processes[-1:]


def test_a_joiner_with_more_metadata_replaces_an_earlier_one_only_within_the_limit() -> None:
    door = Door(room=2 * memory_size.JOINER)
    assert door.admit(named(1), 0.0)
    grown = Member(named(1).endpoint, id_of("g"), {"role": "x" * 4096})
    assert not door.admit(grown, 0.0)
    assert door.admit(Member(named(1).endpoint, id_of("g"), {"role": "x"}), 0.0)


def test_ten_thousand_joiners_are_observed_in_time_that_grows_with_their_number(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pops = count()
    monkeypatch.setattr(joiner_probes, "heappop", counted(heappop, pops))
    door = Door()
    joiners = [named(n, zone=f"zone-{n % 5}") for n in range(10_000)]
    for number, joiner in enumerate(joiners):
        assert door.admit(joiner, number * 1e-6)
    for joiner in joiners:
        door.follow(door.admission.on_answered(joiner.endpoint, joiner.node_id, 0.1))
    assert [member for member, *_ in door.reached] == joiners
    assert next(pops) <= 10_000


def counted(function: Any, counter: count[int]) -> Any:
    def call(*arguments: Any) -> Any:
        next(counter)
        return function(*arguments)

    return call


def test_a_member_at_its_limit_drops_a_join_request_silently() -> None:
    net = Net()
    node = net.form(4)[0]
    node._parts.join_handler._joiner_probes._room = 0
    observed = next(n for n in count(100) if at(0) in view(node).subjects(named(n).endpoint))
    joiner = named(observed)
    request = ObserveRequest(joiner.endpoint, joiner, view(node).cluster_id, view(node).version)
    node.receive(request, net.now, "token")
    assert node.stats["dropped:joiner"] == 1
    assert node.drain() == []


def test_a_member_reports_a_limited_number_of_joiners_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(epoch, "OWN_JOINERS", 5)
    net = Net()
    node = net.form(4)[0]
    mine = epoch_of(node)
    for number in range(8):
        mine.alert(named(number), Status.UP, 1, net.now)
    assert node.stats["dropped:own_alert"] == 3
    mine.alert(named(0), Status.UP, 2, net.now)
    mine.alert(Member(at(1), net.nodes[at(1)].node_id), Status.DOWN, 1, net.now)
    assert node.stats["dropped:own_alert"] == 3
    assert len(mine.batch) == 7


def test_invented_joiners_that_block_the_cluster_expire() -> None:
    """Invented joiners, each reported on enough rings to block: they expire, and the cluster goes on."""
    net = Net()
    nodes = net.form(6)
    mine = view(nodes[0])
    alerts = []
    for number in range(100, 400):
        joiner = named(number)
        observers = mine.subjects(joiner.endpoint)
        rings: dict[Endpoint, int] = {}
        for ring, observer in list(enumerate(observers))[:4]:
            rings[observer] = rings.get(observer, 0) | 1 << ring
        alerts += [Alert(observer, joiner, Status.UP, bits) for observer, bits in rings.items()]
    say(net, nodes[0], at(1), alerts=tuple(alerts))
    net.settle(nodes[0])
    net.crash(nodes[5])
    assert net.until(partial(agree, nodes[:5], 5), 30.0)
    assert all(at(5) not in view(node) for node in nodes[:5])


def test_joiners_that_asked_for_the_new_epoch_are_probed_first_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(joiner_probes, "PROBED", 1)
    door = Door()
    door.admit(named(0), 0.0)
    door.admission.admit(named(1), 2, None, 0.0)
    door.admission.take(2, 0.5)
    door.wake(0.5)
    assert door.probed == [named(0), named(1)]


def dials(net: Net, node: Node) -> Counter[Endpoint]:
    """Whom the node sends anything that is no answer, until it gives up."""
    sent: Counter[Endpoint] = Counter()
    ends = net.now + 10.0
    while True:
        sent.update(output.to for output in node.drain() if isinstance(output, Send))
        due = node.deadline()
        if due is None or due > ends:
            return sent
        node.wake(due)


@pytest.mark.parametrize("version", [0, 1, 1 << 40, (1 << 62) - 1])
@pytest.mark.parametrize("relay", [False, True])
def test_a_non_member_cannot_have_a_member_connect_to_other_addresses(version: int, relay: bool) -> None:
    """Whatever version it claims: only a member may ask for another process than itself."""
    net = Net()
    node = net.form(4)[0]
    mine = view(node)
    for number in range(1000, 3000):
        request = ObserveRequest(at(77), named(number), mine.cluster_id, mine.version + version, relay)
        node.receive(request, net.now, "token")
    assert set(dials(net, node)) <= set(mine.endpoints)
    assert len(node._parts.join_handler._joiner_probes) == 0
    assert len(node._parts.join_handler._early_requests) <= join_handler.EARLY_REQUESTS_LIMIT


def test_a_joiner_that_names_a_version_too_far_ahead_is_not_probed() -> None:
    net = Net()
    node = net.form(4)[0]
    mine = view(node)
    for number in range(1000, 1100):
        joiner = named(number)
        version = mine.version + join_handler.MAX_VERSIONS_AHEAD + 1
        request = ObserveRequest(joiner.endpoint, joiner, mine.cluster_id, version)
        node.receive(request, net.now, "token")
    assert node.stats["rejected:observe_request_ahead"] == 100
    assert set(dials(net, node)) <= set(mine.endpoints)


def test_joiners_that_do_not_answer_are_probed_a_few_at_a_time() -> None:
    net = Net()
    node = net.form(1)[0]
    mine = view(node)
    for number in range(1000, 3000):
        request = ObserveRequest(named(number).endpoint, named(number), mine.cluster_id, mine.version)
        node.receive(request, net.now, "token")
    probed = Counter(output.to for output in node.drain() if isinstance(output, Send))
    assert len(probed) == joiner_probes.PROBED


def test_a_request_relayed_by_a_new_member_counts_once_that_member_is_in_the_view() -> None:
    """It is a member by the version that it names, which is not here yet."""
    net = Net()
    nodes = net.form(4)
    node, mine = nodes[0], view(nodes[0])
    joiner = next(named(n) for n in count(100) if at(0) in mine.subjects(named(n).endpoint))
    net.keep = lambda source, to, message: to != at(0)
    relay = net.add(9, 1)
    assert net.until(lambda: agree([*nodes[1:], relay], 5), 30.0) or at(9) in view(nodes[1])
    request = ObserveRequest(at(9), joiner, mine.cluster_id, view(nodes[1]).version)
    node.receive(request, net.now, "token")
    assert len(node._parts.join_handler._early_requests) == 1
    net.keep = lambda source, to, message: True
    assert net.until(lambda: view(node).version == view(nodes[1]).version)
    assert not node._parts.join_handler._early_requests
    assert node.stats["rejected:observe_request_for_other_process"] == 0


def test_so_many_joiners_are_relayed_in_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    net = Net()
    node = net.form(4)[0]
    net.run(2 * join_relay.PERIOD)
    monkeypatch.setattr(join_relay, "RELAYS", 2)
    mine = view(node)
    relayed = []
    for number in range(100, 105):
        joiner = named(number)
        request = ObserveRequest(joiner.endpoint, joiner, mine.cluster_id, mine.version, relay=True)
        node.receive(request, net.now)
        sent = [output.message for output in node.drain() if isinstance(output, Send)]
        relayed += [message.member for message in sent if isinstance(message, ObserveRequest)]
    assert set(relayed) == {named(100), named(101)}
    assert node.stats["dropped:joiner"] == 3


def test_a_single_member_admits_more_joiners_at_once_than_it_would_relay(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(join_relay, "RELAYS", 5)
    world = World(1)
    first, *_ = world.add_members(20)
    world.start(first)
    world.expect_agreement(1.0)
    world.start()
    world.expect_agreement(30.0)
    assert [view.configuration.size for view in world.processes_of(first)[0].views] == [1, 20]
