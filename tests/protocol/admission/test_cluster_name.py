"""Clusters of different names never mix, whatever address passes from one to another."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from rapid.errors import SettingsError
from rapid.overlay.member import CLUSTER_NAME_LIMIT, ClusterId, Endpoint, Member
from rapid.protocol.admission.cluster_name import answer
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    JoinCause,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Named,
    ObserveRequest,
    Probe,
    ProbeAck,
)
from rapid.protocol.node import Node
from rapid.protocol.outputs import JoinFailed, OtherClusterFound, Reply, Send
from rapid.simulation import ScenarioError, World
from tests.protocol.builders import new_node
from tests.protocol.harness import agree, at, view
from tests.protocol.scripted_network import ScriptedNetwork
from tests.simulation.size import state_size
from tests.support.node_ids import id_of

STRANGER = id_of("s")
ELSEWHERE = ClusterId(b"x" * 16)
OTHER_NAME = "this process has the cluster name 'jobs', and the seed has 'cache'"


def start(stage: ScriptedNetwork, number: int, *seeds: int, **options: Any) -> Node:
    """A process with options of its own."""
    endpoint = at(number)
    node = new_node(endpoint, stage.settings, Random(number), **options)
    stage.nodes[endpoint], stage.events[endpoint] = node, []
    node.join([at(seed) for seed in seeds], stage.now) if seeds else node.start(stage.now)
    stage.settle(node)
    return node


def failure(stage: ScriptedNetwork, number: int) -> str | None:
    failed = [str(event.reason) for event in stage.events[at(number)] if isinstance(event, JoinFailed)]
    return failed[0] if failed else None


# -- an address that passes from one service to another


@pytest.mark.parametrize("name", ["jobs", ""])
def test_a_process_of_another_cluster_name_at_a_members_address_does_not_get_in(name: str) -> None:
    stage = ScriptedNetwork(cluster_name="cache")
    nodes = stage.form(4)
    stage.run(5.0)
    stage.crash(nodes[3])
    jobs = start(stage, 3, 20, 21, cluster_name=name)
    began = stage.now
    assert stage.until(lambda: agree(nodes[:3], 3), 20.0)
    assert stage.now - began < 4.0, "an answer of another name is as certain as one of another process"
    stage.run(10.0)
    assert jobs.configuration is None
    assert jobs.stats["rejected:other_cluster_name"] > 0
    stage.run(30.0)
    assert failure(stage, 3) is not None


def test_a_member_whose_address_now_runs_another_cluster_is_removed_soon() -> None:
    """The other service runs already: it is not only its joiners that say that they are others."""
    stage = ScriptedNetwork(cluster_name="cache")
    nodes = stage.form(4)
    stage.run(5.0)
    stage.crash(nodes[3])
    jobs = start(stage, 3, cluster_name="jobs")
    assert stage.until(lambda: agree(nodes[:3], 3), 4.0)
    assert view(jobs).size == 1
    stage.run(30.0)
    for node in (jobs, *nodes[:3]):
        assert not stage.told(node, OtherClusterFound)


def test_a_seed_with_another_cluster_name_is_neither_reported_nor_merged_with() -> None:
    stage = ScriptedNetwork()
    cache = start(stage, 0, 0, 1, cluster_name="cache", merge=True)
    assert stage.until(lambda: cache.configuration is not None)
    jobs = start(stage, 1, 1, 0, cluster_name="jobs", merge=True)
    more = start(stage, 2, 1, cluster_name="jobs", merge=True)
    assert stage.until(lambda: agree([jobs, more], 2))
    stage.run(60.0)
    assert view(cache).size == 1
    for node in (cache, jobs, more):
        assert not stage.told(node, OtherClusterFound)


# -- whom a joiner asks


def test_a_joiner_with_another_cluster_name_is_rejected_with_the_reason() -> None:
    stage = ScriptedNetwork(cluster_name="cache")
    stage.form(2)
    start(stage, 5, 0, 1, cluster_name="jobs")
    stage.run(1.0)
    assert failure(stage, 5) in {f"{at(seed)} refused: {OTHER_NAME}" for seed in (0, 1)}


def test_a_joiner_keeps_asking_seeds_that_may_have_its_cluster_name() -> None:
    stage = ScriptedNetwork()
    start(stage, 0, cluster_name="cache")
    jobs = start(stage, 5, 0, 6, cluster_name="jobs")
    stage.run(10.0)
    assert failure(stage, 5) is None
    first = start(stage, 6, cluster_name="jobs")
    assert stage.until(lambda: agree([first, jobs], 2))


def test_a_joiner_that_times_out_reports_the_other_cluster_names_it_met() -> None:
    stage = ScriptedNetwork()
    start(stage, 0, cluster_name="cache")
    start(stage, 5, 6, 0, cluster_name="jobs")
    stage.run(stage.settings.join_timeout + 1.0)
    assert failure(stage, 5) == f"{at(0)} refused: {OTHER_NAME}"


def test_seeds_with_another_cluster_name_do_not_delay_the_founding() -> None:
    stage = ScriptedNetwork()
    start(stage, 0, cluster_name="cache")
    jobs = start(stage, 5, 5, 0, cluster_name="jobs")
    assert stage.until(lambda: jobs.configuration is not None, stage.settings.bootstrap_delay + 0.5)


def test_probes_with_another_cluster_name_do_not_delay_the_founding() -> None:
    stage = ScriptedNetwork()
    jobs = start(stage, 5, 5, 9, cluster_name="jobs")
    alone = start(stage, 6, 6, 9, cluster_name="jobs")
    while alone.configuration is None:
        probe = Probe(at(0), ANY_NODE, 1, ELSEWHERE, 7, 0, 9, cluster_name="cache")
        jobs.receive(probe, stage.now)
        stage.settle(jobs)
        stage.run(0.01)
    stage.run(0.5)
    assert jobs.configuration is not None


def test_processes_with_another_cluster_name_do_not_count_for_bootstrap_expect() -> None:
    stage = ScriptedNetwork()
    ours = [start(stage, n, 0, 1, 2, cluster_name="cache", expected=3) for n in (0, 1)]
    start(stage, 2, 0, 1, 2, cluster_name="jobs", expected=3)
    stage.run(10.0)
    assert [node.configuration for node in ours] == [None, None]
    assert failure(stage, 0) is None, "one may still come"


def test_a_joiner_must_match_both_cluster_id_and_cluster_name() -> None:
    stage = ScriptedNetwork(cluster_name="cache")
    nodes = stage.form(2)
    start(stage, 5, 0, cluster_name="jobs", cluster_id=view(nodes[0]).cluster_id)
    stage.run(1.0)
    assert "cluster name" in str(failure(stage, 5))


# -- what is said


MESSAGES: list[Named] = [
    Probe(at(9), ANY_NODE, 7, ELSEWHERE, 99, 5, 9),
    ProbeAck(at(9), STRANGER, 7, ELSEWHERE, 99, 5, 9),
    JoinRequest(at(9), STRANGER, PROTOCOL_VERSION, 10, 9, 3, None, 7),
    JoinReply(at(9), JoinStatus.SAFE_TO_JOIN, ELSEWHERE, 3, (at(9),) * 10, "", STRANGER, 99),
    ObserveRequest(at(9), Member(at(9), STRANGER), ELSEWHERE, 1),
]


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
@pytest.mark.parametrize("member", [True, False], ids=["member", "joiner"])
@pytest.mark.parametrize("name", ["", "jobs"])
def test_another_cluster_name_is_rejected_before_any_other_check(
    message: Named, member: bool, name: str
) -> None:
    stage = ScriptedNetwork(cluster_name="cache")
    node = stage.form(2)[0] if member else stage.add(0, 8)
    message = replace(message, cluster_name=name)
    if member and isinstance(message, ObserveRequest | ProbeAck):
        message.cluster_id = view(node).cluster_id
    before, due = state_size(node) - 2 * len(node.stats), node.deadline()
    node.receive(message, stage.now, "token")
    answers = [output for output in node.drain() if isinstance(output, Send | Reply)]
    assert node.stats["rejected:other_cluster_name"] == 1
    assert state_size(node) - 2 * len(node.stats) == before
    assert node.deadline() == due
    match message:
        case Probe():
            ack = ProbeAck(at(0), node.node_id, 7, None, 0, 0, cluster_name="cache")
            ack.sender_has_claim = None if member else False
            assert answers == [Reply("token", ack)], "who it is, and not where it stands"
        case JoinRequest():
            [answer] = answers
            reply = answer.message
            assert isinstance(reply, JoinReply)
            assert (reply.status, reply.cluster_id, reply.version) == (JoinStatus.INCOMPATIBLE, None, 0)
            assert reply.detail == f"its cluster name is '{name}', this cluster's is 'cache'"
            assert (reply.attempt, reply.observers, reply.cluster_name) == (7, (), "cache")
        case _:
            assert answers == []


def test_all_messages_between_clusters_carry_the_cluster_name() -> None:
    stage = ScriptedNetwork(cluster_name="cache")
    seen: set[type[object]] = set()

    def watch(source: Endpoint, to: Endpoint, message: object) -> bool:
        if isinstance(message, Named):
            assert message.cluster_name == "cache"
            seen.add(type(message))
        return True

    stage.keep = watch
    nodes = stage.form(5)
    stage.crash(nodes[4])
    assert stage.until(lambda: agree(nodes[:4], 4))
    assert seen == {Probe, ProbeAck, JoinRequest, JoinReply, ObserveRequest}


@pytest.mark.parametrize("name", ["a\nb", "\x1b[2J", "n" * 256, "\N{SNOWMAN}" * 86, "\ud800", 7, None])
def test_an_invalid_cluster_name_is_rejected(name: Any) -> None:
    with pytest.raises(SettingsError, match="^cluster_name: "):
        new_node(at(0), ScriptedNetwork().settings, Random(1), cluster_name=name)


@pytest.mark.parametrize(
    "name", ["", "cache", "my cache, blue", "\N{SNOWMAN}" * 85, "n" * CLUSTER_NAME_LIMIT]
)
def test_a_valid_cluster_name_is_accepted(name: str) -> None:
    new_node(at(0), ScriptedNetwork().settings, Random(1), cluster_name=name)


def test_the_simulator_rejects_an_invalid_cluster_name() -> None:
    with pytest.raises(ScenarioError, match="^cluster_name: "):
        World(1).add("a:1", cluster_name="a\nb")


def test_clusters_of_two_names_form_side_by_side_in_one_world() -> None:
    world = World(1)
    cache = world.add_members(3, cluster_name="cache")
    jobs = [world.add(f"j{n}:7400", seeds=["j0:7400", cache[0]], cluster_name="jobs") for n in range(3)]
    world.start(over=1.0)
    world.run(60.0)
    views = [world.view_of(address) for address in (*cache, *jobs)]
    assert [found.size for found in views if found] == [3] * 6
    assert len({found.cluster_id for found in views if found}) == 2


def test_a_process_of_another_name_learns_who_answers_and_nothing_of_the_cluster() -> None:
    mine, theirs = id_of("m"), id_of("t")
    probe = Probe(at(1), mine, 4, None, 0, 0, cluster_name="bank")
    request = JoinRequest(at(1), theirs, 1, 10, 9, 3, attempt=5, cluster_name="bank")
    detail = "its cluster name is 'bank', this cluster's is 'shop'"
    refusal = JoinReply(at(0), JoinStatus.INCOMPATIBLE, None, 0, (), detail, mine, 5, cause=JoinCause.OTHER)
    assert answer(probe, at(0), mine, "shop") == ProbeAck(at(0), mine, 4, None, 0, 0)
    assert answer(request, at(0), mine, "shop") == refusal
    assert answer(refusal, at(0), mine, "shop") is None
