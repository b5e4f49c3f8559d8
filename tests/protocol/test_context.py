"""What the parts of a node share: who this process is, whom it knows, and what it puts out."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import LEVEL_KEY, PROTOCOL_LEVEL, Member, NodeId
from rapid.protocol.context import ANY_NODE, Context
from rapid.protocol.durable import DurableState
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.known_peers import KnownPeers
from rapid.protocol.messages import Probe, Restarted
from rapid.protocol.outbox import Outbox
from rapid.protocol.outputs import HealthCheckRequest, NetworkQuality, Notify, Rejected, Reply, Send
from rapid.protocol.ranking import ClusterSummary
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.process import LAN, removal, state_of
from tests.protocol.situations import ELSEWHERE, HERE, OTHER, member

FIVE = state_of(5).configuration


def context_of(configuration: Configuration | None = None, **options: Any) -> Context:
    """The context of process 0, as a member of this configuration."""
    context = new_context(at(0), options.pop("settings", LAN), Random(1), {"zone": "a"}, **options)
    if configuration is not None:
        context.install(configuration)
        context.identity.member = configuration.member(at(0)) or context.member
    return context


def test_a_new_process_is_as_its_application_prefers_and_knows_nobody() -> None:
    context = context_of(votes=False, level=1, cluster_name="shop")
    assert (
        context.member
        == context.identity.preferred
        == Member(at(0), context.node_id, {"zone": "a"}, votes=False)
    )
    assert (context.node_id.level, context.outbox.cluster_name) == (1, "shop")
    assert (context.identity.wanted, context.seeds, context.known_seeds, context.failing) == (None, (), (), 0)
    assert context_of().member.votes


def test_an_update_keeps_what_it_does_not_name() -> None:
    context = context_of()
    context.identity.update(None, False)
    assert context.identity.wanted == replace(context.member, votes=False)
    context.identity.update({"zone": "b"}, None)
    assert (
        context.identity.wanted
        == context.identity.preferred
        == Member(at(0), context.node_id, {"zone": "b"}, votes=False)
    )


def test_a_renewed_process_has_another_id_and_no_vote_that_it_did_not_want() -> None:
    context = context_of(FIVE, votes=False)
    before = {context.node_id, context.identity.preferred.node_id}
    context.identity.renew()
    assert context.node_id not in before
    assert context.node_id.level == PROTOCOL_LEVEL
    assert not context.member.votes


def test_the_position_says_how_far_a_process_is_in_a_cluster() -> None:
    assert context_of().position() == (None, 0, 0, 0, 0, False, False, "", None)
    context = context_of(FIVE)
    assert context.position() == (HERE, 7, 0, 0, 0, False, False, "", None)
    context.gossip = Epoch(context, FIVE, 0.0).gossip
    assert context.position() == (HERE, 7, context.gossip.digest, 5, 0, False, False, "", None)


@pytest.mark.parametrize("number", [(), (4,)])
def test_probes_name_their_target_their_number_and_the_position(number: tuple[int, ...]) -> None:
    context, other, sequence = context_of(FIVE), state_of(5, 1).member, sum(number)
    context.probe(other, *number)
    context.probe_address(at(2), *number)
    context.probe_without_position(at(3))
    context.request_health_check(other, *number)
    assert context.outbox.drain() == [
        Send(at(1), Probe(at(0), other.node_id, sequence, HERE, 7, 0)),
        Send(at(2), Probe(at(0), ANY_NODE, sequence, HERE, 7, 0)),
        Send(at(3), Probe(at(0), ANY_NODE, 0, None, 0, 0)),
        HealthCheckRequest(other, sequence),
    ]


def test_any_lookup_shows_that_the_process_has_discovery() -> None:
    context = context_of()
    assert context.has_discovery is False
    context.set_seeds([at(2), at(1), at(2)])
    assert context.seeds == (at(2), at(1))
    context.set_seeds([])
    assert (context.seeds, context.has_discovery) == ((), True)


def test_members_former_members_and_seeds_are_known() -> None:
    context = context_of()
    context.seeds = (at(7),)
    assert not context.is_known(at(1))
    assert context.install(FIVE) is None
    assert context.install(state_of(2).configuration) is FIVE
    assert [number for number in range(9) if context.is_known(at(number))] == [0, 1, 2, 3, 4, 7]


def test_the_member_that_has_been_gone_longest_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rapid.protocol.known_peers.PAST_LIMIT", 2)
    peers = KnownPeers()
    for gone in (1, 2, 1, 3):
        peers.on_installed(FIVE, FIVE.apply(removal(FIVE, gone)))
    assert [number for number in range(5) if peers.include(at(number), None, ())] == [1, 3]


def test_outputs_are_taken_once_and_in_order() -> None:
    outbox, message = Outbox(), Probe(at(0), OTHER, 0, None, 0, 0)
    outbox.answer("a connection", at(1), message)
    outbox.answer(None, at(1), message)
    outbox.reject("reason", at(2))
    assert outbox.drain() == [
        Reply("a connection", message),
        Send(at(1), message),
        Notify(Rejected("reason", at(2))),
    ]
    assert outbox.drain() == []
    assert not message.cluster_name
    outbox.reject("reason", None)
    assert outbox.stats == {"rejected:reason": 2}


def test_messages_that_may_reach_another_service_get_the_name_of_the_cluster() -> None:
    outbox = Outbox("shop")
    outbox.send(at(1), Probe(at(0), OTHER, 0, None, 0, 0))
    outbox.send(at(1), Restarted(at(0), OTHER))
    assert outbox.drain() == [
        Send(at(1), Probe(at(0), OTHER, 0, None, 0, 0, cluster_name="shop")),
        Send(at(1), Restarted(at(0), OTHER)),
    ]


@pytest.mark.parametrize(
    ("started", "expected"),
    [
        (({"zone": "a"}, True), ({"zone": "updated"}, False)),
        (({"zone": "a", "rapid.other": "x"}, True), ({"zone": "updated"}, False)),
        (({"zone": "b"}, True), ({"zone": "a"}, False)),
        (({"zone": "a"}, False), ({"zone": "updated"}, True)),
        (None, ({"zone": "a"}, True)),
    ],
)
def test_a_restart_keeps_an_update_unless_its_argument_has_changed(started: Any, expected: Any) -> None:
    context, before = context_of(), Member(at(0), NodeId.draw(Random(2)), {"zone": "stored"})
    context.identity.arguments = context.identity.preferred = replace(
        context.member, metadata={"zone": "a", "rapid.new": "1"}
    )
    updated = replace(before, metadata={"zone": "updated", "rapid.old": "1"}, votes=False)
    arguments = started and Member(at(0), before.node_id, *started)
    context.identity.resume(DurableState(before, FIVE, arguments=arguments, preferred=updated))
    assert context.member == before
    assert context.identity.wanted == Member(
        at(0), before.node_id, expected[0] | {"rapid.new": "1"}, expected[1]
    )


def test_an_upgraded_process_states_its_level_since_it_keeps_its_node_id() -> None:
    context = context_of()
    context.identity.resume(DurableState(Member(at(0), NodeId.draw(Random(2), level=3)), FIVE))
    assert context.identity.wanted.metadata == {"zone": "a", LEVEL_KEY: str(PROTOCOL_LEVEL)}
    context.identity.update({"zone": "b"}, None)
    assert context.identity.wanted.metadata == {"zone": "b", LEVEL_KEY: str(PROTOCOL_LEVEL)}


def test_an_application_names_the_former_cluster_and_suits_any_process_at_the_address():
    context = context_of(FIVE)
    context.apply_to(at(3))
    applicant = replace(context.identity.preferred, node_id=context.node_id)
    application = Probe(at(0), ANY_NODE, 0, HERE, 7, 0, applicant=applicant)
    assert context.outbox.drain() == [Send(at(3), application)]


@pytest.mark.parametrize(("quorum_lost", "recent"), [(True, False), (False, True)])
def test_a_member_ranks_its_cluster_as_others_see_it(quorum_lost, recent):
    context = member(size=5).node._context
    context.quorum_lost = quorum_lost
    context.embargo.reset(0.0, recent=recent)
    assert context.summary() == ClusterSummary(HERE, 5, 0, quorum_lost, recent)


def test_only_another_cluster_makes_this_one_the_former():
    context = context_of(FIVE)
    context.install(FIVE.apply(removal(FIVE, 4)))
    assert context.former_cluster is None
    context.install(Configuration.of(ELSEWHERE, 1, FIVE.members, LAN.k))
    assert context.former_cluster == HERE


def test_each_change_of_the_network_is_reported_once_and_degradations_are_counted() -> None:
    context = context_of()
    context.delays.links.watch((), [at(1)])
    for now in (0.0, 5.0):
        context.delays.links.on_heard(at(1), now, resent=True)
    for now in (5.0, 6.0, 100.0, 101.0):
        context.report_network(now)
    assert context.outbox.drain() == [Notify(NetworkQuality(True)), Notify(NetworkQuality(False))]
    assert context.stats["network_degradations"] == 1


@pytest.mark.parametrize("case", ["returns", "wanted it", "only voter", "other process", "pending update"])
def test_a_promoted_member_returns_its_vote_once_another_member_votes(case: str) -> None:
    identity = context_of(votes=case == "wanted it").identity
    identity.start_with({"zone": "b"})
    assert (
        identity.member
        == identity.arguments
        == identity.preferred
        == replace(identity.member, metadata={"zone": "b"})
    )
    identity.become(promoted := replace(identity.member, votes=True))
    identity.want(pending := replace(promoted, metadata={}) if case == "pending update" else None)
    me = replace(promoted, node_id=OTHER) if case == "other process" else promoted
    other = replace(FIVE.member(at(1)), votes=case != "only voter")
    identity.return_vote(Configuration.of(HERE, 7, [me, other], LAN.k))
    assert identity.wanted == (replace(promoted, votes=False) if case == "returns" else pending)
