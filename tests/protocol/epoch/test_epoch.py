"""The rules of one epoch, each with a test that fails without it."""

from functools import partial

import pytest

from rapid.consensus.statements import FAST, Prepare, Rank, Vote
from rapid.detection.alert import Status
from rapid.overlay.cut import Cut
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.messages import Decided
from rapid.settings import Settings
from tests.protocol.fakes import epoch_of, named, say
from tests.protocol.harness import Net, agree, at, view

LAN = Settings.lan()


def run_alone(mine: Epoch, until: float) -> None:
    """Let the epoch do what is due up to this time; nothing that it sends arrives."""
    while mine.due <= until:
        mine.wake(mine.due)
    mine.wake(until)


# -- decisions of others


def test_a_decision_that_contradicts_the_counted_votes_is_rejected() -> None:
    net = Net()
    node = net.form(5)[0]
    before = view(node)
    agreed, other = Cut.of((), [named(1)]), Cut.of((), [named(2)])
    say(net, node, at(1), votes=(Vote(FAST, agreed.digest, 0b01111),))
    assert view(node) is before, "the body is not here yet"
    node.receive(Decided(at(1), before.cluster_id, before.version, other.digest, other), net.now)
    assert view(node) is before
    assert node.stats["rejected:contradicting_decision"] == 1
    node.receive(Decided(at(1), before.cluster_id, before.version, agreed.digest, agreed), net.now)
    assert named(1).endpoint in view(node)


# -- with a minority


@pytest.mark.parametrize(("rings", "lost"), [(5, False), (6, True)])
def test_a_member_with_most_of_its_rings_silent_reports_a_lost_quorum(rings: int, lost: bool) -> None:
    net = Net()
    node = net.form(30)[0]
    mine = epoch_of(node)
    subjects = mine.configuration.subjects(node.member.endpoint)
    assert max(map(subjects.count, subjects)) < LAN.l, "else they are unstable and blocked"
    for ring in range(rings):
        member = mine.configuration.member(subjects[ring])
        assert member is not None
        mine.alert(member, Status.DOWN, 1 << ring, net.now)
    run_alone(mine, net.now + LAN.quorum_timeout + 1.0)
    assert mine.quorum_lost is lost
    assert bool(node.stats["random_syncs"]) is lost


# -- the fast round and the classic rounds


@pytest.mark.parametrize(("size", "crashed"), [(5, 1), (9, 2)])
def test_as_many_removals_as_the_fast_round_tolerates_need_no_classic_round(size: int, crashed: int) -> None:
    net = Net()
    nodes = net.form(size)
    rounds = [node.stats["classic_rounds"] for node in nodes]
    rest = nodes[: size - crashed]
    net.crash(*nodes[size - crashed :])
    assert net.until(partial(agree, rest, size - crashed))
    assert [node.stats["classic_rounds"] for node in nodes] == rounds


def test_one_removal_more_than_the_fast_round_tolerates_starts_a_classic_round_at_once() -> None:
    net = Net()
    nodes = net.form(9)
    net.run(1.0)
    net.crash(*nodes[6:])
    assert net.until(lambda: any(epoch_of(node).agreement.proposal is not None for node in nodes[:6]))
    began = net.now
    assert net.until(partial(agree, nodes[:6], 6))
    assert net.now - began < LAN.fast_round_timeout
    assert sum(node.stats["classic_rounds"] for node in nodes) == 1


def test_a_classic_round_starts_random_sync() -> None:
    net = Net()
    node = net.form(5)[0]
    mine = epoch_of(node)
    run_alone(mine, net.now + 2.5 * LAN.probe_interval)
    assert node.stats["random_syncs"] == 0
    net.time.now += 2.5 * LAN.probe_interval
    say(net, node, at(1), prepares=(Prepare(Rank(2, 1)),))
    run_alone(mine, net.now + 2.5 * LAN.probe_interval)
    assert node.stats["random_syncs"] == 2
