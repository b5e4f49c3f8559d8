"""What one node does with the evidence of a witness or of a directory."""

import pytest

from rapid.errors import StateError
from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.outputs import LeaseRenewed
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, founder
from tests.protocol.situations import HERE, OTHER, evicted, joining, member, run

WAIT = 10.0


def list_until(process, end, *others):
    """Give an answer of the witness each second."""
    for now in range(1, end + 1):
        run(process, now)
        process.node.on_listed([at(0), *others], now - 0.5, now)


def has_lease(process):
    return bool(process.events(LeaseRenewed))


def test_a_node_without_a_witness_takes_no_list():
    node = founder().node
    assert node.witness_obstacle(1.0) is None
    with pytest.raises(StateError, match="has no witness"):
        node.on_listed([at(0)], 1.0, 1.0)


@pytest.mark.parametrize("create", [Process, joining, founder, evicted])
def test_a_list_counts_from_the_beginning_of_its_look_up_in_each_state(create):
    node = create(witness_wait=WAIT).node
    node.on_listed([at(0)], 1.0, 2.0)
    assert "has not listed" not in str(node.witness_obstacle(4.5))
    assert "has not listed" in str(node.witness_obstacle(4.7))


@pytest.mark.parametrize("reply", [None, "refuses", "answers", "times out"])
def test_a_founder_works_once_each_listed_address_has_answered_or_refused(reply):
    process = founder(witness_wait=WAIT)
    process.node.use_lease(True, 0.0)
    list_until(process, 13, at(1))
    assert not has_lease(process)
    if reply == "answers":
        number = [probe.sequence for to, probe in process.sent(Probe) if to == at(1)][-1]
        process.hears(ProbeAck(at(1), OTHER, number, None, 0, 0), 13.0)
    elif reply:
        process.node.on_send_failed(at(1), 13.0, refused=reply == "refuses")
    run(process, 16.0)
    assert has_lease(process) == (reply in ("refuses", "answers"))


@pytest.mark.parametrize(("seed", "founds"), [(0, True), (1, False)])
def test_an_evicted_first_seed_founds_a_cluster_when_nobody_is_left(seed, founds):
    process = evicted(witness_wait=WAIT)
    process.node.on_discovered([at(seed)], 0.0)
    list_until(process, 11)
    assert view(process.node).cluster_id == HERE
    process.node.on_listed([at(0)], 12.0, 12.0)
    assert (view(process.node).cluster_id != HERE) == founds


@pytest.mark.parametrize("is_only", [False, True])
def test_a_founder_that_is_the_only_one_works_at_once(is_only):
    process, asked = founder(), []
    process.node.use_lease(True, 0.0)
    run(process, 0.5)
    for _ in range(2):
        process.node.rule_out_rivals(lambda cluster_id: asked.append(cluster_id) or is_only, 0.5)
    run(process, 1.0)
    assert asked[0] == view(process.node).cluster_id
    assert [lease.settled for lease in process.events(LeaseRenewed)][-1:] == [True] * is_only
    assert process.node.stats["embargoes_lifted"] == is_only
    run(process, 1.0 + embargo_time(LAN))
    assert has_lease(process)


@pytest.mark.parametrize("create", [Process, member])
def test_only_a_founder_has_an_embargo_to_lift(create):
    process = create()
    process.node._context.embargo.reset(0.0, recent=True)
    process.node.rule_out_rivals(lambda _: True, 0.5)
    assert process.node._context.embargo.until == embargo_time(LAN)


@pytest.mark.parametrize("is_only", [False, True])
def test_a_member_stops_looking_for_other_clusters_when_there_is_none(is_only):
    node = member().node
    node._context.absence.begin_look(0.0)
    node.rule_out_rivals(lambda _: is_only, 0.1)
    assert node._context.absence.is_looking(0.1) != is_only
    assert not node.stats["embargoes_lifted"]


def test_a_node_says_why_it_is_not_admitted_yet():
    assert [bool(create().node.join_problem) for create in (Process, joining, member)] == [False, True, False]


@pytest.mark.parametrize("is_only", [False, True])
def test_a_lease_that_was_refused_during_the_look_is_granted_at_its_end(is_only):
    process = founder()
    process.node.rule_out_rivals(lambda _: True, 0.0)
    process.node.on_discovered([at(0), at(1)], 0.0)
    process.node.use_lease(True, 0.1)
    run(process, 0.2)
    assert not has_lease(process)
    process.node.rule_out_rivals(lambda _: is_only, 0.2)
    assert has_lease(process) == is_only
