"""Invalid messages of peers are rejected, counted by kind, and have no effect."""

from collections.abc import Callable

import pytest

from rapid.consensus.statements import FAST, NO_RANK, Accept, Prepare, Promise, Rank, Vote
from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    JoinerUnreachable,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
    Message,
    NewClusterForced,
    ObserveRequest,
    Snapshot,
)
from rapid.protocol.node import Node
from rapid.protocol.outputs import Notify, Output, Rejected, Reply
from tests.protocol.harness import Net, agree, at, view
from tests.simulation.size import state_size
from tests.support.node_ids import id_of

SIZE = 30
PEER, OTHER, NOBODY, OUTSIDE = at(1), at(2), at(77), at(88)
DIGEST = CutDigest(b"d" * 16)
STRANGER = Member(OUTSIDE, id_of("s"))
ELSEWHERE = ClusterId(b"x" * 16)
WRONG = id_of("w")


@pytest.fixture(scope="module")
def cluster() -> Net:
    """Shared: what is rejected leaves no trace."""
    net = Net()
    net.form(SIZE)
    return net


def here(net: Net) -> Node:
    return net.nodes[at(0)]


def facts(net: Net, sender: Endpoint = PEER, **what: object) -> GossipBatch:
    mine = view(here(net))
    message = GossipBatch(sender, mine.cluster_id, mine.version)
    for name, value in what.items():
        setattr(message, name, value)
    return message


def member(net: Net, endpoint: Endpoint) -> Member:
    found = view(here(net)).member(endpoint)
    assert found is not None
    return found


def no_observer(net: Net, subject: Endpoint) -> Endpoint:
    mine = view(here(net))
    return next(e for e in mine.endpoints if e != subject and e not in mine.observers(subject))


def say(net: Net, message: Message, key: str, times: int = 1) -> list[Output]:
    """The message has no other effect than to be counted; give what the node does about it."""
    node = here(net)
    before, counted = state(node), node.stats[key]
    node.receive(message, net.now, "token")
    outputs = node.drain()
    assert state(node) == before
    assert node.stats[key] == counted + times, dict(node.stats)
    return outputs


def state(node: Node) -> tuple[object, ...]:
    """Where a node stands, and how much it remembers besides the counters."""
    assert node.epoch is not None
    return node.configuration, node.epoch, node.epoch.gossip.digest, state_size(node) - 2 * len(node.stats)


def reject(net: Net, message: Message, reason: str, times: int = 1) -> None:
    """As :func:`say`, and the log is all that hears of it."""
    for output in say(net, message, f"rejected:{reason}", times):
        assert output == Notify(Rejected(reason, message.sender))


def ask(net: Net, peer: Endpoint) -> None:
    """Have the node wait for what this one knows of later versions."""
    node = here(net)
    node._parts.catch_up.ask(peer, view(node), node.node_id, net.now)
    node.drain()


def alert(net: Net, observer: Endpoint, subject: Member, status: Status, rings: int) -> GossipBatch:
    return facts(net, alerts=(Alert(observer, subject, status, rings),))


def all_rings(net: Net) -> int:
    return (1 << net.settings.k) - 1


ALERTS: dict[str, tuple[Callable[[Net], GossipBatch], str]] = {
    "a ring that does not exist": (
        lambda net: alert(net, view(here(net)).observers(OTHER)[0], member(net, OTHER), Status.DOWN, 1 << 31),
        "not_an_observer",
    ),
    "no ring": (
        lambda net: alert(net, view(here(net)).observers(OTHER)[0], member(net, OTHER), Status.DOWN, 0),
        "not_an_observer",
    ),
    "rings of others too": (
        lambda net: alert(
            net, view(here(net)).observers(OTHER)[0], member(net, OTHER), Status.DOWN, all_rings(net)
        ),
        "not_an_observer",
    ),
    "the subject of others": (
        lambda net: alert(net, no_observer(net, OTHER), member(net, OTHER), Status.LEAVING, 1),
        "not_an_observer",
    ),
    "a joiner of others": (
        lambda net: alert(
            net,
            next(e for e in view(here(net)).endpoints if e not in view(here(net)).subjects(OUTSIDE)),
            STRANGER,
            Status.UP,
            1,
        ),
        "not_an_observer",
    ),
    "itself": (
        lambda net: alert(net, OTHER, member(net, OTHER), Status.DOWN, 1),
        "not_an_observer",
    ),
    "an observer who is no member": (
        lambda net: alert(net, NOBODY, member(net, OTHER), Status.DOWN, 1),
        "of_non_member",
    ),
    "a subject who is no member": (
        lambda net: alert(net, PEER, STRANGER, Status.DOWN, 1),
        "about_non_member",
    ),
    "an earlier process": (
        lambda net: alert(net, view(here(net)).observers(OTHER)[0], Member(OTHER, WRONG), Status.DOWN, 1),
        "about_non_member",
    ),
    "a joiner who is a member": (
        lambda net: alert(net, view(here(net)).subjects(OTHER)[0], member(net, OTHER), Status.UP, 1),
        "joiner_is_member",
    ),
}


@pytest.mark.parametrize("case", ALERTS)
def test_an_invalid_alert_is_rejected(cluster: Net, case: str) -> None:
    make, problem = ALERTS[case]
    reject(cluster, make(cluster), f"alert_{problem}")


@pytest.mark.parametrize(
    "rank", [Rank(1 << 30, 0), Rank((1 << 31) - 1, 0), Rank(2, SIZE), Rank(2, 1 << 16), FAST, NO_RANK]
)
def test_an_implausible_rank_is_rejected(cluster: Net, rank: Rank) -> None:
    """Far ahead, of a coordinator who is no member, or of the fast round, which has none."""
    reject(cluster, facts(cluster, prepares=(Prepare(rank),)), "implausible_rank")
    reject(cluster, facts(cluster, accepts=(Accept(rank, DIGEST),)), "implausible_rank")
    if rank > NO_RANK:
        promise = Promise(rank, NO_RANK, None, 1)
        reject(cluster, facts(cluster, promises=(promise,)), "implausible_rank")
    if rank != FAST:
        reject(cluster, facts(cluster, votes=(Vote(rank, DIGEST, 1),)), "implausible_rank")


def test_a_vote_in_the_fast_round_of_another_coordinator_is_rejected(cluster: Net) -> None:
    reject(cluster, facts(cluster, votes=(Vote(Rank(1, 1), DIGEST, 1),)), "implausible_rank")


@pytest.mark.parametrize("voters", [0, 1 << SIZE, (1 << SIZE) + 1, 1 << 4000])
def test_a_vote_or_promise_of_a_non_member_is_rejected(cluster: Net, voters: int) -> None:
    reject(cluster, facts(cluster, votes=(Vote(FAST, DIGEST, voters),)), "vote_of_non_voter")
    promise = Promise(Rank(2, 0), NO_RANK, None, voters)
    reject(cluster, facts(cluster, promises=(promise,)), "vote_of_non_voter")


@pytest.mark.parametrize(
    ("vrank", "digest"),
    [
        (NO_RANK, DIGEST),
        (FAST, None),
        (Rank(2, 1), DIGEST),
        (Rank(3, 0), DIGEST),
        (Rank(0, 1), DIGEST),
        (Rank(0, 1), None),
        (Rank(1, 1), DIGEST),
    ],
)
def test_a_promise_whose_last_vote_is_impossible_is_rejected(
    cluster: Net, vrank: Rank, digest: CutDigest | None
) -> None:
    """A vote for nothing, no vote for something, one that comes later, one at a rank that never was."""
    promise = Promise(Rank(2, 1), vrank, digest, 1)
    reject(cluster, facts(cluster, promises=(promise,)), "contradicting_promise")


def bad_cuts(net: Net) -> dict[str, Cut]:
    mine = view(here(net))
    gone = Removal(OTHER, member(net, OTHER).node_id)
    everybody = [Removal(one.endpoint, one.node_id) for one in mine.members]
    return {
        "removes nobody's process": Cut.of([Removal(NOBODY, WRONG)]),
        "removes an earlier process": Cut.of([Removal(OTHER, WRONG)]),
        "removes one twice": Cut.of([gone, Removal(OTHER, gone.node_id, left=True)]),
        "joins a held address": Cut.of((), [Member(OTHER, WRONG)]),
        "joins a member": Cut.of((), [member(net, OTHER)]),
        "joins two at one address": Cut.of((), [STRANGER, Member(OUTSIDE, WRONG)]),
        "removes everybody": Cut.of(everybody),
        "removes who would have to agree": Cut.of(everybody[: SIZE // 2]),
        "replaces everybody": Cut.of(everybody, [STRANGER]),
    }


CUTS = (
    "removes nobody's process",
    "removes an earlier process",
    "removes one twice",
    "joins a held address",
    "joins a member",
    "joins two at one address",
    "removes everybody",
    "removes who would have to agree",
    "replaces everybody",
)


@pytest.mark.parametrize("case", CUTS)
def test_an_inapplicable_cut_is_rejected_in_every_message(cluster: Net, case: str) -> None:
    cut, mine = bad_cuts(cluster)[case], view(here(cluster))
    reject(cluster, facts(cluster, proposals=(cut,)), "inapplicable_proposal")
    decided = Decided(PEER, mine.cluster_id, mine.version, cut.digest, cut)
    reject(cluster, decided, "contradicting_decision")
    ask(cluster, PEER)
    reject(cluster, Cuts(PEER, mine.cluster_id, mine.version, (cut,)), "contradicting_cut")


def other_k(net: Net) -> Configuration:
    mine = view(here(net))
    return Configuration.of(mine.cluster_id, mine.version + 1, mine.members, mine.k - 1)


def elsewhere(net: Net, version: int = 9) -> Configuration:
    mine = view(here(net))
    return Configuration.of(ELSEWHERE, version, mine.members, mine.k)


def successor(net: Net, *more: Member) -> Configuration:
    mine = view(here(net))
    return Configuration.of(ELSEWHERE, mine.version + 1, [*mine.members, *more], mine.k)


OTHERS: dict[str, tuple[Callable[[Net, Configuration], Message], str]] = {
    "gossip_of_other_cluster": (
        lambda net, mine: facts(net, cluster_id=ELSEWHERE),
        "gossip_of_other_cluster",
    ),
    "facts of a stranger": (lambda net, mine: facts(net, NOBODY), "gossip_of_non_member"),
    "a decision of another cluster": (
        lambda net, mine: Decided(PEER, ELSEWHERE, mine.version, DIGEST, None),
        "decision_of_other_cluster",
    ),
    "cuts_of_other_cluster": (
        lambda net, mine: Cuts(PEER, ELSEWHERE, mine.version, ()),
        "cuts_of_other_cluster",
    ),
    "a snapshot of another cluster": (
        lambda net, mine: Snapshot(PEER, elsewhere(net)),
        "snapshot_of_other_cluster",
    ),
    "a snapshot with other rings": (
        lambda net, mine: Snapshot(PEER, other_k(net)),
        "snapshot_with_other_k",
    ),
    "a question about another cluster": (
        lambda net, mine: ConfigurationRequest(PEER, ELSEWHERE, None, WRONG),
        "request_for_other_cluster",
    ),
    "a question of one who is ahead": (
        lambda net, mine: ConfigurationRequest(PEER, mine.cluster_id, mine.version + 1, WRONG),
        "request_from_newer_version",
    ),
    "a joiner to another cluster": (
        lambda net, mine: ObserveRequest(OUTSIDE, STRANGER, ELSEWHERE, mine.version),
        "observe_request_for_other_cluster",
    ),
    "a joiner in the name of a stranger": (
        lambda net, mine: ObserveRequest(NOBODY, STRANGER, mine.cluster_id, mine.version),
        "observe_request_for_other_process",
    ),
    "a request to pass on that is another's": (
        lambda net, mine: ObserveRequest(PEER, STRANGER, mine.cluster_id, mine.version, relay=True),
        "observe_request_for_other_process",
    ),
    "word of a joiner that is none": (
        lambda net, mine: JoinerUnreachable(PEER, OUTSIDE, WRONG),
        "unknown_relayed_joiner",
    ),
    "a stranger leaves": (
        lambda net, mine: Leaving(NOBODY, WRONG, mine.cluster_id, mine.version),
        "leave_of_non_member",
    ),
    "a member of another cluster leaves": (
        lambda net, mine: Leaving(PEER, member(net, PEER).node_id, ELSEWHERE, mine.version),
        "leave_of_non_member",
    ),
    "an earlier process leaves": (
        lambda net, mine: Leaving(PEER, WRONG, mine.cluster_id, mine.version),
        "leave_of_earlier_process",
    ),
    "a refounding of another cluster": (
        lambda net, mine: NewClusterForced(PEER, ClusterId(b"y" * 16), mine.version, successor(net)),
        "unrelated_new_cluster",
    ),
    "a refounding that goes back": (
        lambda net, mine: NewClusterForced(PEER, mine.cluster_id, mine.version + 1, successor(net)),
        "new_cluster_goes_back",
    ),
    "a refounding with a stranger in it": (
        lambda net, mine: NewClusterForced(PEER, mine.cluster_id, mine.version, successor(net, STRANGER)),
        "new_cluster_with_strangers",
    ),
    "a refounding with other rings": (
        lambda net, mine: NewClusterForced(PEER, mine.cluster_id, mine.version, other_k(net)),
        "new_cluster_without_member",
    ),
}


@pytest.mark.parametrize("case", OTHERS)
def test_a_message_for_another_cluster_or_process_is_rejected(cluster: Net, case: str) -> None:
    make, reason = OTHERS[case]
    reject(cluster, make(cluster, view(here(cluster))), reason)


@pytest.mark.parametrize("name", ["protocol version", "k", "h", "l", "cluster"])
def test_an_incompatible_joiner_is_rejected_with_the_reason(cluster: Net, name: str) -> None:
    settings, large = cluster.settings, (1 << 32) - 1
    request = JoinRequest(
        OUTSIDE, STRANGER.node_id, PROTOCOL_VERSION, settings.k, settings.h, settings.l, None, attempt=7
    )
    match name:
        case "protocol version":
            request.protocol = large
        case "cluster":
            request.expected_cluster_id = ELSEWHERE
        case _:
            setattr(request, name, large)
    reason = f"join_with_other_{name.replace(' ', '_')}"
    told, answered = say(cluster, request, f"rejected:{reason}")
    assert told == Notify(Rejected(reason, OUTSIDE))
    assert isinstance(answered, Reply)
    assert isinstance(answered.message, JoinReply)
    assert answered.message.status is JoinStatus.INCOMPATIBLE
    assert answered.message.detail.startswith(f"its {name} is ")
    assert (answered.token, answered.message.attempt) == ("token", 7)


def test_after_all_rejected_messages_the_cluster_still_works(cluster: Net) -> None:
    """After all of this: the last of the tests that share it."""
    nodes = list(cluster.nodes.values())
    cluster.run(2.0)
    assert agree(nodes, SIZE)
    cluster.crash(nodes[3])
    rest = [node for node in nodes if node is not nodes[3]]
    assert cluster.until(lambda: agree(rest, SIZE - 1))


def test_gossip_of_a_later_version_does_not_change_the_current_epoch() -> None:
    net = Net()
    node = net.form(4)[0]
    epoch = node.epoch
    assert epoch is not None
    vote = Vote(FAST, DIGEST, (1 << 4) - 1)
    node.receive(facts(net, version=view(node).version + 5, votes=(vote,)), net.now)
    assert node.epoch is epoch
    assert epoch.agreement.instance.votes == {}


def test_a_process_that_is_not_in_a_cluster_yet_rejects_gossip() -> None:
    net = Net()
    first, node = net.form(2)
    late = net.add(9, 8)  # nobody is there
    late.drain()
    mine = view(first)
    for message, reason in (
        (Cuts(at(0), mine.cluster_id, mine.version, ()), "cuts_of_other_cluster"),
        (Decided(at(0), mine.cluster_id, mine.version, DIGEST, None), "decision_of_other_cluster"),
        (ConfigurationRequest(at(0), mine.cluster_id, None, WRONG), "request_for_other_cluster"),
        (Leaving(at(1), node.node_id, mine.cluster_id, 1), "leave_of_non_member"),
        (NewClusterForced(at(0), mine.cluster_id, 1, mine), "new_cluster_without_member"),
    ):
        late.receive(message, net.now)
        assert late.stats[f"rejected:{reason}"] == 1
    late.receive(GossipBatch(at(0), mine.cluster_id, mine.version), net.now)
    assert late.configuration is None
