"""Voters with state files keep their seats, so that any two of three are a quorum."""

from dataclasses import replace
from random import Random

import pytest

from rapid.consensus.statements import Rank
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import LEVEL_KEY, PROTOCOL_LEVEL, Member, NodeId
from rapid.proto.codec import decode, encode
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import JoinRequest, JoinStatus, ObserveRequest, Probe, Snapshot
from rapid.protocol.outputs import Evicted, Installed, JoinDelayed, JoinFailed, Left, Save, VotersMissing
from rapid.settings import Settings
from rapid.simulation import World
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, decide
from tests.protocol.situations import HERE, OTHER, answers, run


def voter(number, level=PROTOCOL_LEVEL, durable=True, **fields):
    return Member(at(number), NodeId.draw(Random(number), level, durable=durable), **fields)


def cluster(*members, seats=()):
    return Configuration.of(HERE, 7, members, LAN.k, seats=tuple(seats))


def without(*members, left=False, joined=()):
    return Cut.of([Removal(member.endpoint, member.node_id, left) for member in members], joined)


A, B, C, D = map(voter, range(4))


@pytest.mark.parametrize(
    ("before", "cut", "seats"),
    [
        (cluster(A, B, C), without(A), [A]),
        (cluster(B, C, seats=[A]), without(B), [B, A]),
        (cluster(A, B, C, D), without(A), []),
        (cluster(A, B, C), without(A, left=True), []),
        (cluster(A, B, voter(2, durable=False)), without(voter(2, durable=False)), []),
        (cluster(A, B, replace(C, votes=False)), without(C), []),
        (cluster(A, B, voter(2, level=2)), without(A), []),
        (cluster(C, seats=[B, A]), without(joined=[D]), [B]),
        (cluster(C, seats=[B, A]), without(joined=[B]), [A]),
        (cluster(C, seats=[B, A]), without(joined=[replace(D, votes=False)]), [B, A]),
        (cluster(C, seats=[B, A]), without(joined=[replace(B, node_id=D.node_id, votes=False)]), [A]),
        (cluster(C, seats=[B, A]), without(joined=[voter(3, level=2)]), []),
    ],
)
def test_who_has_a_seat_after_a_cut(before, cut, seats):
    after = before.apply(cut)
    assert list(after.seats) == seats
    assert after.voters[after.voter_count - len(seats) :] == tuple(seat.endpoint for seat in seats)
    assert not {seat.endpoint for seat in seats} & set(after.endpoints)


@pytest.mark.parametrize("size", [3, 600])
def test_whoever_votes_or_has_a_seat_has_an_index_of_their_own(size):
    seats = [voter(size), voter(size + 1)]
    mine = cluster(*(voter(number, votes=number % 3 > 0) for number in range(size)), seats=seats)
    assert list(map(mine.voter_index, mine.voters)) == list(range(size * 2 // 3 + len(seats)))
    stranger = at(size + 2)
    assert (mine.voter_index(stranger), mine.participant(stranger)) == (None, None)


def test_a_seat_keeps_only_the_level_of_its_metadata_and_survives_the_wire():
    upgraded = voter(0, level=2, metadata={LEVEL_KEY: "3", "zone": "a"})
    after = (
        cluster(upgraded, B, replace(C, metadata={"zone": "c"})).apply(without(upgraded)).apply(without(C))
    )
    assert [seat.metadata for seat in after.seats] == [{}, {LEVEL_KEY: "3"}]
    received = decode(encode(Snapshot(at(1), after)), at(1)).configuration
    assert (received.seats, received.digest) == (after.seats, after.digest)
    assert after.digest != Configuration.of(HERE, after.version, after.members, LAN.k).digest


def seated(mine=None, **options):
    process = Process(durable=True, **options)
    process.node.restore(DurableState(A, mine or cluster(B, C, seats=[A])), 0.0)
    return process


def test_a_seat_asks_the_voters_for_its_return_once_its_links_are_good():
    process = seated(metadata={"zone": "a"}, votes=False)
    assert not process.events(Installed)
    run(process, 10.0)
    assert not process.sent(ObserveRequest)
    [delayed] = process.events(JoinDelayed)
    assert str(delayed.reason).startswith("this voter has kept its seat, but none")
    process.run_answered(20.0)
    due = process.node._parts.state.seat.due
    run(process, due + 2.0)
    request = ObserveRequest(at(0), replace(A, metadata={"zone": "a"}), HERE, 7)
    assert (
        sorted(process.sent(ObserveRequest), key=lambda sent: sent[0])
        == [(at(1), request)] * 3 + [(at(2), request)] * 3
    )
    decide(process, Cut.of(), due + 2.1)
    run(process, due + 2.1)
    assert process.sent(ObserveRequest)[-1][1].version == 8
    run(process, 30.0)
    assert str(process.events(JoinDelayed)[-1].reason).endswith(
        "but no majority of the voters has agreed on its return"
    )


def test_the_only_voter_returns_from_its_seat_by_itself():
    process = seated(cluster(replace(B, votes=False), seats=[A]))
    run(process, 2.0)
    assert view(process.node).includes(A)
    assert len(process.events(Installed)) == 1


def test_a_seat_refers_joiners_and_tells_them_of_its_file():
    process = seated()
    [reply] = answers(process, JoinRequest(at(5), OTHER, 1, LAN.k, LAN.h, LAN.l), "joiner")
    assert (reply.status, reply.sender_remembers_cluster) == (JoinStatus.NOT_A_MEMBER, True)
    assert {at(1), at(2)} <= set(reply.observers)
    [ack] = answers(process, Probe(at(5), OTHER, 1, None, 0, 0), "joiner")
    assert (ack.node_id, ack.size, ack.quorum_lost) == (A.node_id, 2, True)


def test_a_seat_gives_up_after_the_rejoin_timeout():
    process = seated(settings=Settings(rejoin_timeout=3.0))
    run(process, 3.0)
    assert [failed.leaving for failed in process.events(JoinFailed)] == [False]


def test_a_seat_that_has_given_up_keeps_its_promise_and_its_vote():
    mine, rank = cluster(B, C, seats=[A]), Rank(2, 1)
    cut = Cut.of(joined=[voter(4)])
    process = Process(durable=True, settings=Settings(rejoin_timeout=0.5))
    process.node.restore(DurableState(A, mine, (), rank, (rank, cut.digest), cut), 0.0)
    run(process, 3.0)
    assert process.events(JoinFailed)
    last = [output.state for output in process.outputs if isinstance(output, Save)][-1]
    assert last.promised >= rank
    assert (last.voted, last.proposal) == ((rank, cut.digest), cut)


def test_a_member_that_waits_for_a_quorum_names_the_voters():
    process = Process(durable=True)
    process.node.restore(DurableState(A, cluster(A, B, C, D, voter(4))), 0.0)
    run(process, 2.0)
    assert process.events(VotersMissing) == [VotersMissing((at(1), at(2), at(3), at(4)), 2)]
    assert str(process.events(VotersMissing)[0]).startswith(
        f"the quorum needs at least 2 of these voters: {at(1)}, {at(2)}"
    )
    process.run_answered(4.0)
    assert process.node.epoch.missing_voters(4.0) is None


def trio(**options):
    world = World(1)
    members = [world.add(f"m{number}:7400", durable=True, **options) for number in range(3)]
    world.start()
    world.expect_agreement(10.0)
    world.run(5.0)
    world.isolate(members[:1])
    assert world.run_until(lambda: world.view_of(members[1]).seats, 20.0)
    return world, members


def events(world, member):
    return [event for _, event in world.processes_of(member)[-1].events]


def test_for_its_application_a_seat_is_an_eviction_and_its_return_is_one_view():
    world, members = trio()
    node_id, version = world.processes_of(members[0])[-1].node_id, world.newest.version
    world.heal()
    world.expect_agreement(20.0)
    world.run(20.0)
    assert world.newest.member(members[0]).node_id == node_id
    assert world.newest.version == version + 1
    assert [event.rejoining for event in events(world, members[0]) if isinstance(event, Evicted)] == [True]


def test_a_voter_that_does_not_rejoin_ends_and_its_next_process_returns():
    world, members = trio(rejoin=False)
    world.heal()
    world.run(10.0)
    assert events(world, members[0])[-1].rejoining is False
    world.crash(members[1])
    world.restart(members[0])
    world.expect_agreement(40.0)
    assert set(world.newest.endpoints) == {members[0], members[2]}


def test_a_seat_that_leaves_is_given_up():
    world, members = trio()
    world.heal()
    assert world.run_until(lambda: world.processes_of(members[0])[-1].evicted, 10.0)
    world.leave(members[0])
    world.run(5.0)
    assert events(world, members[0])[-1] == Left(agreed=True)
    assert (world.newest.voter_count, world.hosts[0].disk) == (2, None)


def test_an_unhealthy_voter_does_not_return_from_its_seat():
    unhealthy = set()
    world, members = trio(health_check=lambda member: member not in unhealthy)
    unhealthy.add(members[0])
    world.heal()
    world.run(30.0)
    assert world.newest.size == 2
    unhealthy.clear()
    world.expect_agreement(20.0)
    assert members[0] in world.newest
