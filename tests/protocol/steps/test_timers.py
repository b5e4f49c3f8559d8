"""What a node does when a time has come."""

import pytest

from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import (
    GossipBatch,
    JoinReply,
    JoinStatus,
    Probe,
    ProbeAck,
    UpdateRequest,
)
from rapid.protocol.outputs import (
    ForceNewClusterRejected,
    Installed,
    JoinDelayed,
    JoinFailed,
    LeaseRenewed,
    Left,
    MergeFailed,
    OtherClusterFound,
)
from rapid.protocol.reasons import Cause, Reason
from rapid.settings import Settings
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, founder, member_of, state_of
from tests.protocol.situations import (
    ELSEWHERE,
    HERE,
    OTHER,
    evicted,
    joining,
    member,
    merging,
    observed,
    run,
)


def test_a_joiner_warns_less_and_less_often() -> None:
    process = joining(settings=Settings.lan(join_warning=0.25))
    run(process, 0.75)
    assert process.events(JoinDelayed) == [
        JoinDelayed(waited, Reason("no seed answered", Cause.SEED_ABSENT), False) for waited in (0.25, 0.75)
    ]


@pytest.mark.parametrize("size", [6, 7, 8])
def test_a_member_warns_while_expected_processes_are_missing(size: int) -> None:
    process = member(size=size, expected=8, settings=Settings.lan(join_warning=0.25))
    run(process, 0.25)
    warning = JoinDelayed(0.25, Reason("the view holds 7 of the 8 processes expected"), False)
    assert process.events(JoinDelayed) == ([warning] if size == 7 else []), "at version 7, six have been more"


def test_an_evicted_process_gives_up_after_its_timeout() -> None:
    process = evicted(settings=Settings.lan(rejoin_timeout=1.0))
    run(process, 1.0)
    reason = "no cluster has admitted this process again within 1 s: its probes have not been answered yet"
    assert process.events(JoinFailed) == [JoinFailed(Reason(reason))]


def test_a_joiner_that_gives_up_waits_while_it_may_be_admitted() -> None:
    process = observed(settings=Settings.lan(join_timeout=2.0))
    run(process, 4.9)
    assert process.events(JoinFailed) == [
        JoinFailed(Reason(f"cluster {HERE} has not admitted this process yet", Cause.ADMISSION), leaving=True)
    ]
    assert not process.events(Left)
    run(process, 5.0)
    assert process.events(Left) == [Left(agreed=True)]


def test_an_evicted_process_that_gives_up_waits_while_it_may_be_admitted() -> None:
    process = evicted(settings=Settings.lan(rejoin_timeout=3.0))
    run(process, 2.0, answered=True)
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 8, (at(1),), attempt=1), 2.0)
    run(process, 3.0)
    assert [event.leaving for event in process.events(JoinFailed)] == [True]


@pytest.mark.parametrize("pinned", [False, True])
def test_an_evicted_first_seed_founds_a_cluster_when_the_voters_have_ended(pinned: bool) -> None:
    process = evicted(0, 1, cluster_id=HERE if pinned else None)
    run(process, 2.0, answered=True)
    process.hears(JoinReply(at(1), JoinStatus.NOT_A_MEMBER, None, 0, node_id=OTHER, attempt=1), 2.0)
    run(process, 4.0)
    assert (process.node.epoch is None) is pinned


def test_a_departure_is_repeated_until_its_timeout() -> None:
    process = member(size=2, votes=False)
    process.node.leave(0.0)
    run(process, 1.0)
    assert sum(bool(batch.alerts) for _, batch in process.sent(GossipBatch)) >= 2
    run(process, LAN.leave_timeout)
    assert process.events(Left) == [Left(agreed=False)]


def test_an_update_is_repeated() -> None:
    process = member(size=2, votes=False)
    process.node.update(0.0, metadata={"role": "cache"})
    run(process, 6.0)
    assert len(process.sent(UpdateRequest)) > 1


def test_a_lease_is_renewed() -> None:
    process = founder()
    process.node.use_lease(True, 0.0)
    run(process, 8.0)
    assert process.events(LeaseRenewed)[-1].until > 8.0


def test_seeds_in_the_view_are_probed_without_a_quorum() -> None:
    process = member_of(2, settings=Settings.lan(seed_probe_interval=1.0))
    run(process, 1.5)
    assert process.node.stats["seeds_probed"]


def test_an_evicted_process_asks_all_peers_before_and_after_it_forces_a_cluster() -> None:
    process = evicted(1, 5)
    process.node.force_new_cluster(0.0)
    run(process, 2.5)
    asked = [to for to, probe in process.sent(Probe) if probe.target == ANY_NODE and not probe.sequence]
    assert set(asked) == {at(1), at(2), at(5)}
    last = [to for to, probe in process.sent(Probe) if probe.cluster_id == view(process.node).cluster_id]
    assert set(last) == set(asked)
    assert (view(process.node).version, view(process.node).endpoints) == (9, (at(0),))
    assert view(process.node).cluster_id not in (None, HERE)
    assert process.node.replaced(HERE)
    assert not process.events(ForceNewClusterRejected)


@pytest.mark.parametrize("kind", [Probe, ProbeAck])
def test_an_evicted_process_forces_no_cluster_when_it_hears_a_member(kind: type[Probe | ProbeAck]) -> None:
    process = evicted()
    process.node.force_new_cluster(0.0)
    process.hears(kind(at(1), OTHER, 0, HERE, 8, 0, 2), 0.0)
    run(process, 2.5)
    (rejected,) = process.events(ForceNewClusterRejected)
    assert rejected.reason.startswith(f"{at(1)} is a member of cluster {HERE}")


def test_a_cluster_is_forced_again_when_too_few_members_follow() -> None:
    process = member(size=4)
    process.node.force_new_cluster(0.0)
    process.hears(ProbeAck(at(1), state_of(4, 1).member.node_id, 0, HERE, 7, 0, 4), 0.0)
    run(process, 14.0)
    assert [event.configuration.size for event in process.events(Installed)] == [4, 2, 1]


def test_a_member_moves_to_a_forced_cluster_when_its_own_does_not_agree_in_time() -> None:
    process = member()
    process.hears(merging(process, forced=True), 0.0)
    run(process, 1.9)
    assert view(process.node).cluster_id == HERE
    run(process, 2.0)
    assert view(process.node).cluster_id == ELSEWHERE


def test_a_report_is_withdrawn_when_the_subject_has_answered_for_its_lifetime() -> None:
    process = member(settings=Settings.lan(report_lifetime=9.0))
    run(process, 1.0)
    for step in range(10, 20):
        run(process, step / 10)
        process.node.on_send_failed(at(1), step / 10, refused=True)
    process.run_answered(35.0)
    assert process.node.stats["reports_withdrawn"] == 1


def test_a_merge_becomes_obsolete_when_the_other_cluster_is_no_longer_heard() -> None:
    process = member()
    merging(process)
    run(process, process.node._context.embargo.until + LAN.probe_interval)
    reason = "it no longer outranks this cluster, or is gone"
    assert process.events(MergeFailed) == [MergeFailed(at(1), ELSEWHERE, reason, True)]
    assert not process.events(OtherClusterFound)
