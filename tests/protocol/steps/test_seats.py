"""One durable voter that is left with only a seat, or that releases the seat of another."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Status
from rapid.errors import StateError
from rapid.overlay.cut import Cut
from rapid.protocol.messages import GossipBatch, Probe, Snapshot
from rapid.protocol.outputs import Evicted, Installed, JoinFailed, Seated
from tests.protocol.clusters.test_seats import B, C, D, cluster, without
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, decide
from tests.protocol.situations import HERE, answers, joining, observed, run


def durable_member(*others, seats=(), **options):
    process = observed(durable=True, **options)
    process.hears(Snapshot(at(1), cluster(process.node.member, *others, seats=seats)), 0.0)
    return process


def seated(**options):
    process = durable_member(B, C, **options)
    decide(process, without(process.node.member))
    return process


def test_the_application_sees_one_eviction_and_no_view_until_the_voter_returns():
    process = seated()
    decide(process, Cut.of(), 2.0)
    assert process.events(Evicted) == [Evicted(str(HERE), 8, rejoining=True)]
    assert [event.configuration.version for event in process.events(Seated)] == [8, 9]
    decide(process, without(joined=[process.node.member]), 3.0)
    assert [event.configuration.version for event in process.events(Installed)] == [7, 10]


def test_a_seated_voter_never_gives_up_its_return():
    process = seated(settings=replace(LAN, join_timeout=5.0))
    run(process, 8.0)
    assert not process.events(JoinFailed)
    assert view(process.node).has_seat(process.node.member)


def test_without_rejoin_an_evicted_voter_stops():
    process = seated(rejoin=False)
    assert process.events(Evicted) == [Evicted(str(HERE), 8, rejoining=False)]
    assert not process.events(Seated)


@pytest.mark.parametrize("is_seated", [False, True])
def test_only_the_seated_voter_tells_others_that_it_cannot_admit(is_seated):
    process = seated() if is_seated else durable_member(B, seats=[C])
    (ack,) = answers(process, Probe(at(1), process.node.node_id, 1, HERE, 7, 0, 3), "a connection")
    assert ack.quorum_lost is is_seated


def list_releases(process, version):
    alerts = (
        one for _, batch in process.sent(GossipBatch) if batch.version == version for one in batch.alerts
    )
    return {(one.subject.endpoint, one.rings) for one in alerts if one.status is Status.LEAVING}


def test_a_release_is_requested_on_all_rings_until_the_seat_is_gone():
    process = durable_member(B, seats=[C])
    process.node.release_seat(C.endpoint, 0.1)
    run(process, 0.5)
    decide(process, Cut.of(), 0.5)
    run(process, 1.0)
    decide(process, without(C, left=True), 1.0)
    run(process, 1.5)
    request = {(C.endpoint, 2**LAN.k - 1)}
    assert [list_releases(process, version) for version in (7, 8, 9)] == [request, request, set()]


def without_quorum():
    process = durable_member(B, seats=[C])
    process.run(60.0)
    return process


@pytest.mark.parametrize(
    ("make", "cause"),
    [
        (joining, "is not a member"),
        (seated, "is not a member"),
        (lambda: durable_member(B, C), "has no seat; stopped voters with a seat: none$"),
        (lambda: durable_member(seats=[B, D]), f"with a seat: {at(1)}, {at(3)}$"),
        (lambda: durable_member(B, D, seats=[C], votes=False), f"does not vote: .* of {at(3)}, {at(1)}$"),
        (without_quorum, "^releasing a seat needs a quorum"),
    ],
    ids=["a joiner", "a seat", "no seat", "other seats", "a non-voter", "no quorum"],
)
def test_a_refused_release_names_its_cause(make, cause):
    process = make()
    with pytest.raises(StateError, match=cause):
        process.node.release_seat(C.endpoint, 60.0)
