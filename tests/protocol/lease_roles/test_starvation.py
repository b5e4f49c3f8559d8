"""An observer finds a subject starved only while leases are available, and only after a quorum timeout."""

from random import Random

import pytest

from rapid.protocol.context import ANY_NODE, Context
from rapid.protocol.lease.renewal import list_keepers
from rapid.protocol.lease_roles.starvation import Starvation
from rapid.protocol.messages import Lease, LeaseGrant, LeaseRequest, ProbeAck
from rapid.protocol.options import NodeOptions
from tests.protocol.harness import Net, agree, at, view
from tests.protocol.lease_roles.test_leasing import form, use


@pytest.fixture
def context():
    return Context(at(0), Random(1), NodeOptions())


def judge(starvation, times, subject=1, leaseless=True):
    """Return the times at which an answer finds the subject starved."""
    ack = ProbeAck(at(subject), ANY_NODE, 1, None, 0, 0, sender_lacks_lease=leaseless)
    return [now for now in times if starvation.is_starved(ack, now)]


def test_a_subject_is_starved_from_the_quorum_timeout_until_the_observers_lease_ends(context) -> None:
    context.lease.until, starvation = 114, Starvation(context)
    for subject in (1, 2):
        assert judge(starvation, range(100, 130, 2), subject) == [110, 112]
    assert context.stats["starved_subjects"] == 2


def test_one_lease_or_a_gap_in_the_answers_restarts_the_wait(context) -> None:
    context.lease.until, starvation = 1000, Starvation(context)
    assert not judge(starvation, range(9))
    assert not judge(starvation, [9], leaseless=False)
    assert judge(starvation, range(10, 21)) == [20]
    assert judge(starvation, range(23, 34)) == [33]


def test_an_observer_without_work_tries_the_first_keepers_until_one_answers(context) -> None:
    mine, starvation = view(Net().form(6)[0]), Starvation(context)
    first, subject, third, *_ = list_keepers(mine)
    tried = [starvation.try_lease(mine, subject, now)[0][0] for now in (0, 0.5, 1)]
    assert tried == [first, third, first]
    assert not starvation.try_lease(mine, subject, 1.4)
    for now in range(2, 13):
        ((keeper, request),) = starvation.try_lease(mine, subject, now)
        assert keeper == third
        assert request == LeaseRequest(at(0), mine.cluster_id, mine.version, request.number, 4.0)
        starvation.on_lease(Lease(keeper, mine.cluster_id, mine.version, request.number, 0, False, False))
        assert bool(judge(starvation, [now])) is (now == 12)
    starvation.try_lease(mine, subject, 13)
    starvation.on_lease(Lease(keeper, mine.cluster_id, mine.version, request.number, 0, False, False))
    assert judge(starvation, [13, 14, 15]) == [13, 14]
    context.lease.used = True
    assert not starvation.try_lease(mine, subject, 20)


def test_a_member_that_hears_of_no_lease_is_removed() -> None:
    net = Net()
    nodes = form(net, 4)
    victim = next(node for node in nodes if node.member.endpoint != view(node).first_voter)
    others = [node for node in nodes if node is not victim]
    net.keep = lambda source, to, message: (
        not (to == victim.member.endpoint and isinstance(message, Lease | LeaseGrant))
    )
    use(net, victim)
    assert not net.until(lambda: agree(others, len(others)), 16)
    assert net.until(lambda: agree(others, len(others)), 8)


def test_a_lease_is_lacking_once_it_was_needed_in_vain_for_its_duration(context) -> None:
    lease = context.lease
    lease.begin(view(Net().form(1)[0]), None, 0)
    assert not lease.is_lacking(100)
    lease.use(True, 100)
    assert (lease.is_lacking(104), lease.is_lacking(104.1)) == (False, True)
    lease.until = 110
    assert (lease.is_lacking(114), lease.is_lacking(114.1)) == (False, True)
    lease.end()
    assert not lease.is_lacking(200)


def test_no_lease_is_tried_at_the_subject_even_if_it_is_the_only_voter(context) -> None:
    mine = view(Net().form(1)[0])
    assert not Starvation(context).try_lease(mine, mine.first_voter, 0)
