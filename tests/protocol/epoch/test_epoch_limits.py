"""Limits on what is kept of an agreement, and that members still reach it."""

import pytest

from rapid.consensus.statements import NO_RANK, ROUND_LIMIT, Accept, Prepare, Promise, Rank
from rapid.overlay.cut import Cut
from rapid.proto.values import PROPOSALS_LIMIT, RANKS_LIMIT
from rapid.protocol.epoch import agreement
from tests.protocol.fakes import epoch_of, named, say
from tests.protocol.harness import Net, agree, at, view
from tests.simulation.size import state_size


def test_members_that_keep_only_the_highest_ranks_have_equal_gossip(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also one to whom they came the other way round, and one that heard of them late."""
    monkeypatch.setattr(agreement, "RANKS", 8)
    net = Net()
    nodes = net.form(4)
    facts = [
        {
            "prepares": (Prepare(rank),),
            "promises": (Promise(rank, NO_RANK, None, 0b1000),),
            "accepts": (Accept(rank, Cut.of().digest),),
        }
        for rank in (Rank(number, 3) for number in range(5000, 5030))
    ]
    for batch in facts:
        say(net, nodes[0], at(3), **batch)
    for batch in reversed(facts):
        say(net, nodes[1], at(3), **batch)
    nodes[2].receive(epoch_of(nodes[0]).gossip.full_state(complete=False), net.now)
    highest = [Rank(number, 3) for number in range(5022, 5030)]
    for node in nodes[:3]:
        assert sorted(epoch_of(node).agreement._ranks) == highest
        assert {fact.rank for fact in epoch_of(node).gossip.full_state(complete=False).promises} <= {*highest}
        net.settle(node)
    net.run(5.0)
    assert len({epoch_of(node).gossip.digest for node in nodes}) == 1


@pytest.mark.slow
def test_an_endless_series_of_rounds_takes_bounded_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """A quorum is gone for long: those who are left open one round after the other."""
    monkeypatch.setattr(agreement, "RANKS", 2)
    net = Net()
    nodes = net.form(5)
    net.crash(*nodes[2:])
    sizes = []
    for _ in range(4):
        net.run(300.0)
        sizes.append(max(map(state_size, nodes[:2])))
    assert all(epoch_of(node).agreement.instance.highest_round > 20 * agreement.RANKS for node in nodes[:2])
    assert all(len(epoch_of(node).agreement._ranks) == agreement.RANKS for node in nodes[:2])
    assert max(sizes) < 2 * sizes[0], "or they would grow by that much every five minutes"


def proposal(number: int) -> Cut:
    return Cut.of((), [named(number)])


def test_a_coordinators_pick_is_kept_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else the members could not vote for it, and would never agree."""
    monkeypatch.setattr(agreement, "PROPOSALS", 5)
    net = Net()
    nodes = net.form(4)
    for number in range(100, 110):
        for node in nodes:
            say(net, node, at(1), proposals=(proposal(number),))
    picked, rank = proposal(200), Rank(2, 1)
    for node in nodes:
        say(net, node, at(1), prepares=(Prepare(rank),))
        say(net, node, at(1), accepts=(Accept(rank, picked.digest),), proposals=(picked,))
        assert picked.digest not in epoch_of(node).agreement.proposals
        say(net, node, at(1), proposals=(picked,))
        net.settle(node)
    assert net.until(lambda: all(picked.joined[0].endpoint in view(node) for node in nodes), 3.0)


def test_the_limits_of_an_epoch_fit_into_one_message() -> None:
    assert 2 * agreement.PROPOSALS < PROPOSALS_LIMIT
    assert agreement.RANKS <= RANKS_LIMIT


def test_after_the_last_possible_round_members_repeat_it_without_an_error() -> None:
    """Coordinators repeat the last one, each once, at a rank that can be said."""
    net = Net()
    nodes = net.form(3)
    for node in nodes:
        epoch_of(node).agreement.instance.add_prepare(Prepare(Rank(ROUND_LIMIT - 1, 0)))
    net.crash(nodes[2])
    net.run(30.0)
    for node in nodes[:2]:
        assert epoch_of(node).agreement.instance.highest_round <= ROUND_LIMIT - 1
    assert agree(nodes[:2], 2), "and they may well agree in it"
