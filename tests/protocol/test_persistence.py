"""The states that a durable process outputs, and what the next process makes of them."""

from dataclasses import replace
from random import Random

import pytest

from rapid.consensus.statements import FAST, Prepare, Rank, Vote
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import LEVEL_KEY, PROTOCOL_LEVEL, Member, NodeId, is_durable, level_of
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import GossipBatch, JoinRequest, Leaving
from rapid.protocol.outputs import JoinFailed, Left, Save
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, decide, founder, member_of, removal, state_of
from tests.protocol.situations import (
    ELSEWHERE,
    HERE,
    OTHER,
    answers,
    joining,
    member,
    merging,
    observed,
    run,
)


def saved(process):
    process.outputs += process.node.drain()
    return [output.state for output in process.outputs if isinstance(output, Save)]


def restarted(process, **options):
    successor = Process(durable=True, **options)
    successor.node.restore(saved(process)[-1], 0.0)
    return successor


def test_each_view_promise_and_vote_is_saved_once():
    process = member_of(5, durable=True)
    [first] = saved(process)
    assert first[:6] == state_of(5)._replace(configuration=view(process.node))[:6]

    cut = removal(view(process.node), 4)
    process.node.epoch.agreement.propose(cut, 0.0)
    voted = first._replace(promised=FAST, voted=(FAST, cut.digest), proposal=cut)
    assert saved(process) == [first, voted]

    for _ in range(2):
        process.hears(GossipBatch(at(1), HERE, 7, prepares=(Prepare(Rank(2, 1)),)))
        assert saved(process) == [first, voted, voted._replace(promised=Rank(2, 1))]


def test_only_an_agreed_leave_discards_the_state():
    process = member(durable=True)
    saved(process)
    process.node.leave(1.0)
    run(process, 10.0)
    assert None not in saved(process)

    process = member(durable=True)
    saved(process)
    process.node.leave(1.0)
    decide(process, Cut.of([Removal(at(0), process.node.node_id, left=True)]), 1.0)
    assert saved(process)[-1] is None


def test_a_joiner_stores_its_node_id_before_it_asks_and_keeps_it():
    process = joining(durable=True)
    save, request = process.node.drain()
    process.outputs.append(save)
    assert save.state.member.node_id == request.message.node_id
    assert Process(1, durable=True).node.node_id != process.node.node_id
    assert restarted(process).node.node_id == process.node.node_id


def test_a_durable_joiner_that_gives_up_never_asks_to_leave():
    process = observed(durable=True)
    run(process, LAN.join_timeout + 5)
    assert [failure.leaving for failure in process.events(JoinFailed)] == [False]
    assert not process.sent(Leaving)


@pytest.mark.parametrize("rejoin", [True, False])
def test_an_evicted_voter_keeps_its_cluster_and_founds_no_other(rejoin):
    process = Process(durable=True, rejoin=rejoin)
    voters = [Member(at(number), NodeId.draw(Random(number), durable=True)) for number in range(5)]
    process.node.restore(DurableState(voters[0], Configuration.of(HERE, 7, voters, LAN.k)), 0.0)
    old_id = process.node.node_id
    decide(process, removal(view(process.node), 0), 0.0)
    successor = restarted(process)
    successor.node.on_discovered([at(0), at(1)], 0.0)
    assert successor.node.node_id != old_id
    request = JoinRequest(at(1), OTHER, 1, LAN.k, LAN.h, LAN.l, sender_is_candidate=True)
    for now in range(10, 100, 10):
        run(successor, now, answered=True)
        [reply] = answers(successor, request, "joiner", now)
        assert reply.sender_remembers_cluster
    assert (view(successor.node).cluster_id, successor.node.epoch) == (HERE, None)


def test_a_member_that_another_cluster_has_admitted_continues_there():
    process = member(durable=True)
    process.hears(merging(process))
    assert view(process.node).cluster_id == HERE
    assert restarted(process).node.epoch.configuration.cluster_id == ELSEWHERE


def test_the_founder_of_a_recent_cluster_holds_again_after_a_restart():
    process = founder(durable=True)
    assert restarted(process).node._context.embargo.until > 6.0
    run(process, 7.0)
    assert restarted(process).node._context.embargo.until < 0.0


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"metadata": {"zone": "a"}}, ({"zone": "b"}, False)),
        ({"metadata": {"zone": "c"}}, ({"zone": "c"}, False)),
        (
            {"metadata": {"zone": "a", "rapid.exclusive": "no"}},
            ({"zone": "b", "rapid.exclusive": "no"}, False),
        ),
    ],
)
def test_an_update_holds_for_each_argument_that_has_not_changed(arguments, expected):
    process = member(durable=True, metadata={"zone": "a"})
    process.node.update(1.0, metadata={"zone": "b", "rapid.work": "[]"}, votes=False)
    wanted = restarted(process, **arguments).node.wanted
    assert (wanted.metadata, wanted.votes) == expected


def test_a_changed_vote_overrides_the_stored_one():
    process = member(durable=True)
    assert restarted(process, votes=False).node.wanted.votes is False


@pytest.mark.parametrize("level", [2, 3, 4])
def test_a_member_that_was_upgraded_in_place_states_its_level(level):
    stored = state_of(3)
    old = [
        replace(one, node_id=NodeId(one.node_id[:-1] + bytes([level])))
        for one in stored.configuration.members
    ]
    mine = Configuration.of(HERE, 7, old, LAN.k)
    process = Process(durable=True)
    process.node.restore(stored._replace(member=mine.member(at(0)), configuration=mine), 0.0)
    assert level_of(process.node.member) == level
    assert level >= 3 or not is_durable(process.node.member)
    process.node.update(0.0, metadata={"zone": "b"})
    assert process.node.wanted.metadata == {LEVEL_KEY: str(PROTOCOL_LEVEL), "zone": "b"}
    assert level_of(process.node.wanted) == PROTOCOL_LEVEL
    assert level >= 3 or is_durable(process.node.wanted)


@pytest.mark.parametrize(("size", "keeps"), [(2, True), (3, False)])
def test_a_leaver_whose_vote_the_others_need_keeps_it_until_one_knows_the_decision(size, keeps):
    process = member(size=size, durable=True)
    saved(process)
    before, cut = view(process.node), Cut.of([Removal(at(0), process.node.node_id, left=True)])
    process.node.leave(1.0)
    process.node.epoch.agreement.propose(cut, 1.0)
    process.hears(GossipBatch(at(1), HERE, 7, votes=(Vote(FAST, cut.digest, (1 << size) - 1),)))
    assert view(process.node).version == 8
    stored = saved(process)[-1]
    assert (stored and (stored.configuration, stored.proposal)) == ((before, cut) if keeps else None)
    run(process, 1.0 + LAN.leave_timeout)
    assert [left.agreed for left in process.events(Left)] == [not keeps]
