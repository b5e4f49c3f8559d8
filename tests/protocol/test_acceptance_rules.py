"""The rules of acceptance as a table: the state of a process, a header, and the reason for a refusal."""

import ast
import inspect
from collections.abc import Callable

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol import acceptance
from rapid.protocol.acceptance import VERSIONS_AHEAD, AcceptanceContext
from rapid.protocol.messages import (
    Admitted,
    Cuts,
    Decided,
    GossipBatch,
    Header,
    JoinerUnreachable,
    Leaving,
    NewClusterForced,
    Probe,
    Snapshot,
)
from tests.protocol.harness import at
from tests.protocol.process import Process, state_of
from tests.protocol.situations import ELSEWHERE, FORMER, HERE, evicted, joining, member, merging, observed

TOO_FAR = 7 + VERSIONS_AHEAD + 1
PEER, STRANGER = at(1), at(66)
ASSIGNMENTS = {
    ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0]): ast.unparse(node.value)
    for node in ast.parse(inspect.getsource(acceptance)).body
    if isinstance(node, ast.Assign | ast.AnnAssign)
}


@pytest.fixture(autouse=True)
def _rules_made_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some rules are made at the import, which comes before `make mutants` switches a mutant on."""
    for name in ("_GOSSIP", "_DECISION", "RULES"):
        monkeypatch.setattr(acceptance, name, eval(ASSIGNMENTS[name], vars(acceptance)))


def behind() -> Process:
    """A member that has asked member 1 for what it has missed."""
    process = member()
    process.hears(Probe(PEER, process.node.node_id, 0, HERE, 8, 0, 3))
    return process


def mover() -> Process:
    """A member that has asked the observers of another cluster."""
    merging(process := member(merge=True))
    return process


@pytest.mark.parametrize(
    ("state", "header", "reason"),
    [
        (joining, Header(Admitted, PEER), None),
        (joining, Header(Admitted, STRANGER), "unrequested_admission"),
        (member, Header(Admitted, STRANGER), None),
        (member, Header(Decided, PEER, HERE, TOO_FAR - 1), None),
        (member, Header(Decided, PEER, HERE, TOO_FAR), "implausible_version"),
        (member, Header(Decided, PEER, ELSEWHERE, 7), "decision_of_other_cluster"),
        (joining, Header(Decided, PEER, HERE, 7), "decision_of_other_cluster"),
        (member, Header(Decided, STRANGER, HERE, 6), "late_decision"),
        (member, Header(Decided, STRANGER, HERE, 7), "decision_of_non_member"),
        (evicted, Header(Decided, STRANGER, HERE, 8), "decision_of_non_member"),
        (member, Header(Leaving, STRANGER, HERE), None),
        (member, Header(Leaving, PEER, ELSEWHERE), "leave_of_non_member"),
        (evicted, Header(Leaving, PEER, HERE), "leave_of_non_member"),
        (joining, Header(Leaving, PEER, HERE), "leave_of_non_member"),
        (member, Header(JoinerUnreachable, PEER), None),
        (member, Header(JoinerUnreachable, STRANGER), "unknown_relayed_joiner"),
        (evicted, Header(JoinerUnreachable, PEER), "unknown_relayed_joiner"),
        (joining, Header(GossipBatch, STRANGER, HERE, 7), None),
        (member, Header(GossipBatch, STRANGER, HERE, 7), "gossip_of_non_member"),
        (mover, Header(GossipBatch, STRANGER, ELSEWHERE, 9), None),
        (mover, Header(GossipBatch, STRANGER, FORMER, 9), "gossip_of_other_cluster"),
        (behind, Header(Cuts, PEER, HERE, 7), None),
        (behind, Header(Cuts, at(2), HERE, 7), "unrequested_cuts"),
        (behind, Header(Cuts, PEER, ELSEWHERE, 7), "cuts_of_other_cluster"),
        (behind, Header(Cuts, PEER, HERE, TOO_FAR), "implausible_version"),
        (evicted, Header(Cuts, PEER, HERE, 7), "cuts_of_other_cluster"),
        (observed, Header(Cuts, PEER, HERE, 7), "cuts_of_other_cluster"),
        (member, Header(Snapshot, PEER, HERE, 7, 10), "late_snapshot"),
        (member, Header(Snapshot, STRANGER, HERE, 7, 10), "unrequested_snapshot"),
        (behind, Header(Snapshot, PEER, HERE, 8, 10), None),
        (behind, Header(Snapshot, PEER, HERE, 8, 9), "snapshot_with_other_k"),
        (observed, Header(Snapshot, PEER, HERE, 7, 10), None),
        (observed, Header(Snapshot, STRANGER, HERE, 7, 10), "unrequested_snapshot"),
        (observed, Header(Snapshot, PEER, HERE, TOO_FAR, 10), "implausible_version"),
        (observed, Header(Snapshot, PEER, ELSEWHERE, TOO_FAR, 10), None),
        (mover, Header(Snapshot, PEER, ELSEWHERE, 9, 10), None),
        (mover, Header(Snapshot, PEER, HERE, 9, 10), "unrequested_snapshot"),
        (member, Header(NewClusterForced, PEER, HERE, 7, 10), None),
        (member, Header(NewClusterForced, PEER, HERE, TOO_FAR, 10), "implausible_version"),
        (member, Header(NewClusterForced, STRANGER, HERE, 7, 10), "new_cluster_of_non_member"),
        (member, Header(NewClusterForced, PEER, HERE, 7, 9), "new_cluster_without_member"),
        (evicted, Header(NewClusterForced, PEER, HERE, 7, 10), "new_cluster_without_member"),
    ],
)
def test_a_header_is_accepted_or_refused_for_a_reason(
    state: Callable[[], Process], header: Header, reason: str | None
) -> None:
    assert state().node.refusal(header) == reason


def outside(configuration, informant=None) -> AcceptanceContext:
    """A former member that knows only member 1."""
    return AcceptanceContext(10, configuration, None, None, None, lambda peer: peer == PEER, 0.0, informant)


def test_members_that_have_all_left_accept_the_decision_from_each_other() -> None:

    here = outside(Configuration.of(HERE, 8, (), 10))
    assert acceptance.refusal(Header(Decided, PEER, HERE, 7), here) is None
    assert acceptance.refusal(Header(Decided, STRANGER, HERE, 7), here) == "late_decision"


@pytest.mark.parametrize(("version", "reason"), [(9, None), (TOO_FAR, "implausible_version")])
def test_a_process_on_probation_accepts_the_view_of_its_informant(version: int, reason: str | None) -> None:
    here = outside(state_of(3).configuration, informant=PEER)
    assert acceptance.refusal(Header(Snapshot, PEER, HERE, version, 10), here) == reason


def test_a_joiner_may_gossip_once_it_is_proposed() -> None:
    node = member().node
    node.epoch.detector.expect([STRANGER])
    assert node.refusal(Header(GossipBatch, STRANGER, HERE, 7)) is None
