"""Catching up with later views: requests, gossip that is kept meanwhile, and the size of answers."""

from collections import Counter
from random import Random

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol import catch_up
from rapid.protocol.catch_up import CatchUp
from rapid.protocol.messages import (
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    Message,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import Notify, Rejected, Reply, Send
from rapid.settings import Settings
from tests.protocol.builders import new_context

from .fakes import CLUSTER, epoch_of, named, say, up
from .harness import Net, at, view


def joins(number: int) -> Cut:
    return Cut.of((), [named(number)])


class Follower:
    """The room for catching up, and what it sends."""

    def __init__(self, size: int = 4, **settings: int) -> None:
        self.context = context = new_context(named(0).endpoint, Settings.lan(**settings), Random(1), {})
        self.outbox = context.outbox
        self.mine = Configuration.of(CLUSTER, 7, [named(n) for n in range(size)], 10)
        self.catch_up = CatchUp(context)

    def asked(self, peer: Endpoint, now: float) -> bool:
        self.catch_up.ask(peer, self.mine, named(0).node_id, now)
        return bool(self.outbox.drain())


def test_a_member_requests_views_from_few_non_members_at_a_time() -> None:
    follower = Follower()
    asked = [follower.asked(named(n).endpoint, 0.0) for n in range(100, 100 + 2 * catch_up.STRANGERS)]
    assert sum(asked) == catch_up.STRANGERS
    assert follower.outbox.stats["dropped:catch_up_request"] == catch_up.STRANGERS
    assert follower.asked(named(1).endpoint, 0.0), "a member is asked all the same"
    assert not follower.asked(named(1).endpoint, 0.05), "but not twice at once"
    assert not follower.asked(named(999).endpoint, 0.05)
    assert follower.asked(named(999).endpoint, 0.1)
    assert follower.asked(named(1).endpoint, 0.1)
    assert len(follower.catch_up._strangers) == 1


def future(version: int, joiners: int = 0) -> GossipBatch:
    alerts = tuple(Alert(named(0).endpoint, named(100 + n), Status.UP, 1) for n in range(joiners))
    return GossipBatch(named(1).endpoint, CLUSTER, version, alerts)


def test_gossip_of_the_farthest_version_is_dropped_first() -> None:
    follower = Follower()
    soon = [future(8, n) for n in range(10)]
    for facts in soon:
        follower.catch_up.keep(facts)
    for number in range(2 * catch_up.FUTURE_LIMIT):
        follower.catch_up.keep(future(1000 + number))
    dropped = follower.outbox.stats["dropped:future_gossip"]
    assert dropped == catch_up.FUTURE_LIMIT + len(soon)
    kept = follower.catch_up.take_kept()
    assert len(kept) == catch_up.FUTURE_LIMIT
    assert kept[:10] == soon


def test_gossip_of_later_versions_is_kept_up_to_a_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catch_up, "FUTURE_ROOM", 100 * memory_size.CHANGE)
    follower = Follower()
    for _ in range(10):
        follower.catch_up.keep(future(8, joiners=24))
    assert len(follower.catch_up.take_kept()) == 4
    follower.catch_up.keep(future(8, joiners=200))
    assert follower.catch_up.take_kept() == []


def test_gossip_of_later_versions_is_kept_up_to_a_number() -> None:
    net = Net()
    node = net.form(4)[0]
    for number in range(1000):
        say(net, node, at(1 + number % 3), version=view(node).version + 1 + number)
    assert len(node._parts.catch_up._future) == catch_up.FUTURE_LIMIT
    assert node.stats["dropped:future_gossip"] == 1000 - catch_up.FUTURE_LIMIT


def test_cuts_that_exceed_one_answer_are_requested_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catch_up, "CUTS_ROOM", 3 * memory_size.of_cut(joins(0)))
    follower = Follower(view_history=64)
    for number in range(10):
        cut = joins(100 + number)
        after = follower.mine.apply(cut)
        follower.catch_up.on_installed(follower.mine, cut)
        follower.mine = after
    version, answers = 7, []
    while version < follower.mine.version:
        request = ConfigurationRequest(named(1).endpoint, CLUSTER, version, named(1).node_id)
        follower.catch_up.answer(request, follower.mine, None, 0.0)
        [sent] = follower.outbox.drain()
        assert isinstance(sent, Send)
        assert isinstance(sent.message, Cuts)
        answers.append(len(sent.message.cuts))
        version += answers[-1]
    assert answers == [3, 3, 3, 1]


def test_a_single_cut_is_sent_however_large_it_is() -> None:
    follower = Follower()
    cut = Cut.of((), [named(n, role="x" * 16_000) for n in range(100, 2300)])
    assert memory_size.of_cut(cut) > catch_up.CUTS_ROOM
    follower.catch_up.on_installed(follower.mine, cut)
    after = follower.mine.apply(cut)
    follower.catch_up.answer(ConfigurationRequest(at(1), CLUSTER, 7, named(0).node_id), after, None, 0.0)
    [sent] = follower.outbox.drain()
    assert isinstance(sent, Send)
    assert isinstance(sent.message, Cuts)


def test_gossip_is_not_exchanged_with_non_members() -> None:
    net = Net()
    node = net.form(4)[0]
    mine = epoch_of(node)
    say(net, node, at(1), alerts=(up(view(node), named(100)),))
    assert mine.gossip.digest
    position = (view(node).cluster_id, view(node).version, 12345, 4)
    for _ in range(5):
        node.receive(ProbeAck(named(7).endpoint, named(7).node_id, 1, *position), net.now)
    assert node.stats["gossip_exchanges"] == 0
    assert not node._parts.catch_up._unequal
    for _ in range(2):
        node.receive(ProbeAck(at(1), net.nodes[at(1)].node_id, 1, *position), net.now)
    assert node.stats["gossip_exchanges"] == 1


def test_when_a_non_member_claims_to_be_ahead_members_are_asked() -> None:
    """They may have joined meanwhile; but what they say themselves is not believed."""
    net = Net()
    node = net.form(4)[0]
    position = (view(node).cluster_id, view(node).version + 1, 12345, 4)
    asked: Counter[Endpoint] = Counter()
    for number in range(5000):
        node.receive(Probe(named(number).endpoint, node.node_id, number, *position), net.now)
        requests = [output for output in node.drain() if isinstance(output, Send)]
        asked.update(sent.to for sent in requests if isinstance(sent.message, ConfigurationRequest))
    assert asked == {at(1): 1, at(2): 1, at(3): 1}
    assert not node._parts.catch_up._strangers


def test_requests_of_non_members_are_answered_a_few_at_a_time() -> None:
    follower = Follower()
    for number in range(1000, 1000 + 3 * catch_up.STRANGERS):
        request = ConfigurationRequest(named(number).endpoint, CLUSTER, None, named(number).node_id)
        follower.catch_up.answer(request, follower.mine, None, 0.0)
    assert len(follower.outbox.drain()) == catch_up.STRANGERS
    assert follower.outbox.stats["dropped:configuration_request"] == 2 * catch_up.STRANGERS
    member = ConfigurationRequest(named(1).endpoint, CLUSTER, None, named(1).node_id)
    follower.catch_up.answer(member, follower.mine, None, 0.0)
    later = ConfigurationRequest(named(1000).endpoint, CLUSTER, None, named(1000).node_id)
    follower.catch_up.answer(later, follower.mine, None, 0.1)
    assert len(follower.outbox.drain()) == 2


def test_an_answer_is_accepted_only_for_a_while_after_the_request() -> None:
    follower = Follower()
    assert not follower.catch_up.asked_lately(named(1).endpoint, 0.0)
    assert follower.asked(named(1).endpoint, 0.0)
    follower.catch_up.on_installed(None, None)
    assert follower.catch_up.asked_lately(named(1).endpoint, 29.0), "it may be large"
    assert not follower.catch_up.asked_lately(named(1).endpoint, 30.0)
    for number in range(1000):
        follower.asked(named(number).endpoint, float(number))
    assert len(follower.catch_up._requested) == catch_up.REQUESTS


def test_a_member_that_missed_too_many_views_is_sent_a_snapshot() -> None:
    follower = Follower(view_history=1)
    follower.catch_up.on_installed(None, None)
    request = ConfigurationRequest(at(1), CLUSTER, 3, named(0).node_id)
    follower.catch_up.answer(request, follower.mine, None, 0.0)
    [sent] = follower.outbox.drain()
    assert isinstance(sent, Send)
    assert sent.message == Snapshot(named(0).endpoint, follower.mine)


OTHER = ClusterId(b"o" * 16)
"""Another cluster."""


def request(have: int | None, cluster_id: ClusterId = CLUSTER) -> ConfigurationRequest:
    return ConfigurationRequest(named(1).endpoint, cluster_id, have, named(1).node_id)


def test_a_request_says_what_this_member_has() -> None:
    follower = Follower()
    follower.catch_up.ask(named(1).endpoint, follower.mine, named(0).node_id, 0.0)
    follower.catch_up.ask(named(2).endpoint, follower.mine, named(0).node_id, 0.0)
    here = ConfigurationRequest(named(0).endpoint, CLUSTER, 7, named(0).node_id)
    assert follower.outbox.drain() == [Send(named(1).endpoint, here), Send(named(2).endpoint, here)]
    assert follower.outbox.stats["catch_up_requests"] == 2


def test_an_answer_has_the_missed_cuts_and_takes_the_way_of_the_request() -> None:
    follower = Follower()
    cut = joins(100)
    follower.catch_up.on_installed(follower.mine, cut)
    after = follower.mine.apply(cut)
    missed = Cuts(named(0).endpoint, CLUSTER, 7, (cut,))
    follower.catch_up.answer(request(7), after, None, 0.0)
    follower.catch_up.answer(request(7), after, "connection", 0.0)
    follower.catch_up.answer(request(None), after, "connection", 0.0)
    assert follower.outbox.drain() == [
        Send(named(1).endpoint, missed),
        Reply("connection", missed),
        Reply("connection", Snapshot(named(0).endpoint, after)),
    ]
    follower.catch_up.answer(request(8), after, None, 0.0)
    assert follower.outbox.drain() == [], "it has them all"


def test_an_answer_names_the_clusters_that_this_one_has_replaced() -> None:
    follower = Follower()
    follower.context.lineage.enter(follower.mine.cluster_id, [OTHER])
    follower.catch_up.answer(request(None), follower.mine, None, 0.0)
    snapshot = Snapshot(named(0).endpoint, follower.mine, (OTHER,))
    assert follower.outbox.drain() == [Send(named(1).endpoint, snapshot)]


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [(request(7, OTHER), "request_for_other_cluster"), (request(8), "request_from_newer_version")],
)
def test_a_wrong_request_is_rejected(wrong: ConfigurationRequest, reason: str) -> None:
    follower = Follower()
    follower.catch_up.answer(wrong, follower.mine, None, 0.0)
    assert follower.outbox.drain() == [Notify(Rejected(reason, named(1).endpoint))]


def test_a_member_of_the_former_cluster_is_told_what_was_decided_there() -> None:
    follower = Follower()
    cut, late = joins(100), future(7)
    follower.catch_up.on_installed(follower.mine, cut)
    follower.catch_up.remind(late)
    assert follower.outbox.drain() == [], "this process has not moved yet"
    follower.catch_up.moves(CLUSTER)
    follower.catch_up.remind(late)
    told = Decided(named(0).endpoint, CLUSTER, 7, cut.digest, cut)
    assert follower.outbox.drain() == [Send(named(1).endpoint, told)]
    follower.catch_up.remind(future(6))
    follower.catch_up.remind(future(8))
    follower.catch_up.remind(GossipBatch(named(1).endpoint, OTHER, 7))
    assert follower.outbox.drain() == []


def test_the_cuts_of_the_former_cluster_are_none_of_the_present_one() -> None:
    follower = Follower()
    follower.catch_up.on_installed(follower.mine, joins(100))
    follower.catch_up.moves(OTHER)
    follower.catch_up.answer(request(7), follower.mine.apply(joins(100)), None, 0.0)
    [sent] = follower.outbox.drain()
    assert isinstance(sent, Send)
    assert isinstance(sent.message, Snapshot)


@pytest.mark.parametrize("moves", [False, True])
def test_only_the_latest_cuts_are_kept(moves: bool) -> None:
    follower = Follower(view_history=2)
    if moves:
        follower.catch_up.moves(OTHER)

    def answered(have: int) -> type[Message]:
        follower.catch_up.answer(request(have), follower.mine, None, 0.0)
        [sent] = follower.outbox.drain()
        assert isinstance(sent, Send)
        return type(sent.message)

    for number in range(3):
        before, cut = follower.mine, joins(100 + number)
        follower.mine = before.apply(cut)
        follower.catch_up.on_installed(before, cut)
    assert [answered(have) for have in (7, 8, 9)] == [Snapshot, Cuts, Cuts]
    follower.catch_up.on_installed(follower.mine, None)
    assert answered(9) is Snapshot, "it has skipped versions itself"


def test_the_farthest_gossip_is_dropped_also_when_it_came_first() -> None:
    follower = Follower()
    follower.catch_up.keep(future(1000))
    for _ in range(catch_up.FUTURE_LIMIT):
        follower.catch_up.keep(future(8))
    assert {facts.version for facts in follower.catch_up.take_kept()} == {8}


def test_all_entries_are_exchanged_when_two_digests_differ_twice_in_a_row() -> None:
    net = Net()
    node = net.form(4)[0]
    epoch, follower, peer = epoch_of(node), Follower(), at(1)
    mine = epoch.gossip.digest

    def exchanged(digest: int) -> bool:
        follower.catch_up.compare(peer, digest, epoch)
        sent = follower.outbox.drain()
        assert sent in ([], [Send(peer, epoch.gossip.full_state(complete=True))])
        return bool(sent)

    assert [exchanged(digest) for digest in (mine, mine, mine, 1, 2, 2, 2, mine, 2, 2)] == [
        *[False] * 5,
        True,
        *[False] * 3,
        True,
    ]
    assert follower.outbox.stats["gossip_exchanges"] == 2


def test_a_member_requests_nothing_while_it_applies_a_cut() -> None:
    follower = Follower()
    follower.catch_up.is_applying = True
    assert not follower.asked(named(1).endpoint, 0.0)
    follower.catch_up.missed = Cuts(named(1).endpoint, CLUSTER, 7, ())
    follower.catch_up.on_installed(None, None)
    assert follower.asked(named(1).endpoint, 0.0)
    assert follower.catch_up.missed is None, "a snapshot ends the missed cuts"
