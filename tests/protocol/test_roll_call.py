"""How answers sort the processes of a configuration."""

from dataclasses import replace

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.messages import ProbeAck
from rapid.protocol.roll_call import RollCall
from tests.protocol.fakes import named
from tests.protocol.situations import ELSEWHERE, HERE, OTHER


def roll_of(voters, others=2):
    members = [replace(named(number), votes=number < voters) for number in range(voters + others)]
    return RollCall(Configuration.of(HERE, 7, members, 10))


def ack(number, cluster_id=HERE, version=7, node_id=None):
    return ProbeAck(named(number).endpoint, node_id or named(number).node_id, 0, cluster_id, version, 0)


def test_the_latest_answer_of_each_process_counts():
    roll, peer = roll_of(3), named(1).endpoint
    for version in (6, 7):
        roll.record(ack(1, version=version))
        assert (roll.present, roll.ahead) == ({peer}, {})
    roll.record(ack(1, version=8))
    assert (roll.present, roll.ahead) == (set(), {peer: 8})
    roll.record(ack(1, ELSEWHERE, 9))
    roll.record(ack(1, node_id=OTHER))
    roll.record(ack(9))
    assert (roll.present, roll.ahead) == (set(), {})


def test_a_quorum_is_a_majority_of_the_voters_whether_present_or_ahead():
    roll = roll_of(3)
    for number in (0, 3, 4):
        roll.record(ack(number))
    assert (roll.answering_voters, roll.has_quorum) == (1, False)
    roll.record(ack(1, version=8))
    assert roll.has_quorum


@pytest.mark.parametrize(("voters", "ended"), [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (10, 5), (11, 6)])
def test_a_cluster_has_ended_when_no_majority_of_its_voters_is_left(voters, ended):
    roll = roll_of(voters)
    for number in range(ended):
        assert not roll.has_ended
        roll.record_outsider(named(number).endpoint, OTHER)
        roll.record_outsider(named(number).endpoint, OTHER)
    assert roll.has_ended


def test_only_another_process_at_a_voters_address_replaces_it():
    roll = roll_of(1)
    for number, node_id in ((0, named(0).node_id), (0, None), (1, OTHER), (9, OTHER)):
        roll.record_outsider(named(number).endpoint, node_id)
    assert not roll.replaced


def test_only_voters_whose_end_is_proven_count_as_replaced():
    roll = roll_of(3)
    roll.record_ended({named(1).node_id, named(3).node_id, OTHER})
    assert roll.replaced == {named(1).endpoint}
