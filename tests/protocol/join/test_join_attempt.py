"""How a process joins: seeds, observers and rejections (paper section 4.1)."""

from dataclasses import replace
from itertools import pairwise

import pytest

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.join import founding
from rapid.protocol.join.contacts import CLUSTER_MEMORY, TrustedClusters
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Admitted,
    ConfigurationRequest,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Message,
    ObserveRequest,
    Probe,
    Snapshot,
)
from rapid.protocol.outputs import Event, JoinFailed
from rapid.settings import Settings
from tests.protocol.harness import agree, at, view
from tests.protocol.joiner_harness import HERE, LAN, RTT, JoinerHarness, saying
from tests.protocol.scripted_network import ScriptedNetwork
from tests.support.node_ids import id_of

ELSEWHERE = ClusterId(b"e" * 16)


# -- whom it asks, and when


def test_a_non_seed_gives_each_silent_seed_a_whole_attempt() -> None:
    joiner = JoinerHarness(at(1), at(2), at(3))
    joiner.run(3.0)
    assert [when for when, _ in joiner.asked] == [0.0, 1.25, 2.25]
    assert {seed for _, seed in joiner.asked} == {at(1), at(2), at(3)}


def test_a_late_reply_of_a_seed_still_counts() -> None:
    joiner = JoinerHarness(at(1), at(2))
    late = saying(JoinStatus.SAFE_TO_JOIN, at(1))(
        JoinRequest(at(0), joiner.member.node_id, 1, 10, 9, 3, attempt=1)
    )
    joiner.run(0.9)
    joiner.joining.on_replied(late, joiner.now)
    joiner.run(0.0)
    assert len(joiner.requests(ObserveRequest)) == 1


def test_after_a_seed_that_refuses_connections_the_next_is_asked_at_once() -> None:
    joiner = JoinerHarness(at(1), at(2))
    joiner.refusing.add(at(1))
    joiner.run(0.1)
    assert joiner.asked == [(0.0, at(1)), (RTT, at(2))]


def test_the_pauses_between_join_attempts_grow_with_jitter() -> None:
    joiner = JoinerHarness(at(1), at(0))
    joiner.seeds[at(1)] = saying(JoinStatus.NOT_A_MEMBER, at(1))
    joiner.run(29.0)
    pauses = [later - earlier for (earlier, _), (later, _) in pairwise(joiner.asked)]
    assert pauses[0] < 1.5 * LAN.join_backoff + 2 * RTT
    assert all(
        LAN.join_attempt_timeout / 2 <= pause <= 1.5 * LAN.join_attempt_timeout + 2 * RTT
        for pause in pauses[6:]
    )
    assert len(set(pauses)) == len(pauses)
    assert joiner.failed is None


def test_a_join_that_times_out_reports_the_last_problem() -> None:
    joiner = JoinerHarness(at(1))
    joiner.run(31.0)
    assert joiner.failed == f"seed {at(1)} does not answer"
    assert joiner.asked[-1][0] < LAN.join_timeout


def test_seeds_are_resolved_again_between_attempts() -> None:
    joiner = JoinerHarness(at(1))
    joiner.refusing.add(at(1))
    joiner.looked_up = (at(2),)
    joiner.run(0.5)
    assert {seed for _, seed in joiner.asked} == {at(1), at(2)}
    assert joiner.asked[-1][1] == at(2)


# -- refusals


@pytest.mark.parametrize(
    ("field", "settings"),
    [
        ("k is 9", Settings.lan(k=9)),
        ("h is 8", Settings.lan(h=8)),
        ("l is 4", Settings.lan(l=4)),
    ],
)
def test_a_joiner_with_other_watermarks_fails_at_once_and_names_them(field: str, settings: Settings) -> None:
    assert f"its {field}, this cluster's is" in refusal(settings)


def test_a_joiner_with_another_protocol_version_fails_at_once() -> None:
    assert "its protocol version is 2, this cluster's is 1" in refusal(LAN, protocol=2)


def test_a_joiner_that_expects_another_cluster_id_fails_at_once() -> None:
    assert f"its cluster is {ELSEWHERE}, this cluster's is" in refusal(LAN, cluster_id=ELSEWHERE)


def refusal(settings: Settings, *, protocol: int = PROTOCOL_VERSION, **options: object) -> str:
    """What such a joiner is told by two seeds."""
    stage = ScriptedNetwork()
    stage.form(2)
    stage.settings, stage.options, began = settings, options, stage.now
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(founding, "PROTOCOL_VERSION", protocol)
        joiner = stage.add(9, 0, 1)
        assert stage.until(lambda: stage.told(joiner, JoinFailed))
    assert stage.now - began < 0.1
    return reason(stage.events[at(9)])


def reason(events: list[Event]) -> str:
    return next(str(event.reason) for event in events if isinstance(event, JoinFailed))


def test_a_join_fails_only_when_every_seed_rejects_it() -> None:
    joiner = JoinerHarness(at(1), at(2))
    joiner.seeds[at(1)] = saying(JoinStatus.INCOMPATIBLE, at(1), detail="its h is 8")
    joiner.seeds[at(2)] = saying(JoinStatus.NOT_A_MEMBER, at(2))
    joiner.run(5.0)
    assert joiner.failed is None
    joiner.seeds[at(2)] = saying(JoinStatus.INCOMPATIBLE, at(2), detail="its h is 8")
    joiner.run(2.0)
    assert joiner.failed == f"{at(2)} refused: its h is 8"


def test_a_joiner_that_cannot_be_reached_learns_by_which_observers() -> None:
    stage = ScriptedNetwork(settings=Settings.lan(join_timeout=8.0))
    first, *_ = stage.form(4)
    outside, blind = at(9), {at(1), at(3)}

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        return None if to == outside and source in blind and isinstance(message, Probe) else message

    stage.script = script
    joiner = stage.add(9, 0)
    assert stage.until(lambda: stage.told(joiner, JoinFailed), 10.0)
    told, _, reached = reason(stage.events[outside]).partition(", although it was reached by ")
    assert set(reached.split(", ")) == set(map(str, set(first.configuration.subjects(outside)) - blind))
    assert f"{outside} was refused by its observers" in told
    assert told.endswith(" (its probes went unanswered)")
    named = {endpoint for endpoint in map(at, range(10)) if str(endpoint) in told.partition("observers")[2]}
    assert named == blind


# -- the sponsor, and the observers


def test_a_joiner_asks_each_observer_itself_when_the_relay_fails() -> None:
    joiner = JoinerHarness(at(1))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    joiner.run(10.0)
    requests = [(to, m.relay) for _, to, m in joiner.sent if isinstance(m, ObserveRequest)]
    assert requests[:3] == [(at(1), True), (at(20), False), (at(21), False)]
    assert not any(relay for _, relay in requests[1:])


def test_a_joiner_asks_the_next_seed_at_once_when_its_relay_is_gone() -> None:
    joiner = JoinerHarness(at(1), at(2))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    joiner.run(0.1)
    assert joiner.asked == [(0.0, at(1))]
    joiner.joining.unreachable(at(1), joiner.now)
    joiner.run(0.5)
    assert at(2) in [seed for _, seed in joiner.asked]


def test_a_joiner_connects_only_to_its_relay() -> None:
    """A connection to each observer besides the one that each makes to it would be twice the cost."""
    stage = ScriptedNetwork()
    nodes = stage.form(12)
    outside = at(20)
    observers = set(view(nodes[0]).subjects(outside))
    spoken_to: set[Endpoint] = set()
    passed_on: set[Endpoint] = set()

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message:
        if source == outside and isinstance(message, JoinRequest | ObserveRequest):
            spoken_to.add(to)
        elif isinstance(message, ObserveRequest):
            passed_on.add(to)
        return message

    stage.script = script
    joiner = stage.add(20, 0)
    assert stage.until(lambda: agree([*nodes, joiner], 13), 2.0)
    assert spoken_to == {at(0)}
    assert passed_on == observers - {at(0)}


def test_lost_requests_to_observers_are_repeated() -> None:
    joiner = JoinerHarness(at(1))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    joiner.run(10.0)
    times = sorted({when for when, _ in joiner.requests(ObserveRequest)})
    assert len(times) > 2
    assert all(later - earlier >= 3 * LAN.join_attempt_timeout for earlier, later in pairwise(times))
    assert joiner.member.node_id == id_of("0"), "no version was missed"


def test_a_seed_that_is_behind_does_not_cost_the_joiner_the_node_id_that_may_be_admitted() -> None:
    joiner = JoinerHarness(at(1), at(2))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1), 12)
    joiner.run(2.0)
    member = joiner.member
    del joiner.seeds[at(1)]
    joiner.seeds[at(2)] = saying(JoinStatus.SAFE_TO_JOIN, at(2), 10)
    joiner.run(10.0)
    assert at(2) in {seed for _, seed in joiner.asked}
    assert joiner.member == member
    assert {one.version for _, _, one in joiner.sent if isinstance(one, ObserveRequest)} == {12}


def test_a_joiner_that_missed_a_version_takes_a_new_node_id() -> None:
    joiner = JoinerHarness(at(1))
    ids = set()
    for version, renewed in ((7, 0), (8, 0), (7, 0), (9, 1), (10, 1), (12, 2), (4, 3)):
        joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1), version)
        joiner.run(4.5)
        ids.add(joiner.member.node_id)
        assert len(ids) == 1 + renewed
        asked = [message for _, _, message in joiner.sent if isinstance(message, ObserveRequest)]
        assert (asked[-1].version, asked[-1].member) == (version, joiner.member)


def test_an_observer_that_was_never_asked_probes_the_joiner_after_a_timeout() -> None:
    """Else it would stay between the watermarks, and block every change for a while."""
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    observers = view(nodes[0]).subjects(at(9))
    deaf = next(endpoint for endpoint in dict.fromkeys(observers) if 2 <= observers.count(endpoint) <= 7)

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        return None if to == deaf and isinstance(message, ObserveRequest) else message

    stage.script = script
    joiner = stage.add(9, 0)
    assert stage.until(lambda: agree([*nodes, joiner], 5), LAN.reinforcement_timeout + 2.0), (
        "it is not let in"
    )


@pytest.mark.parametrize("lost", [Snapshot, Admitted])
def test_a_joiner_gets_in_when_either_the_snapshot_or_the_admission_is_lost(lost: type[Message]) -> None:
    stage = ScriptedNetwork()
    nodes = stage.form(4)

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        whole = isinstance(message, lost) and not (lost is Snapshot and fetched)
        return None if to == at(9) and whole else message

    def watch(source: Endpoint, to: Endpoint, message: Message) -> bool:
        fetched.extend([to] if source == at(9) and isinstance(message, ConfigurationRequest) else [])
        return True

    fetched: list[Endpoint] = []
    stage.script, stage.keep = script, watch
    joiner = stage.add(9, 0)
    assert stage.until(lambda: agree([*nodes, joiner], 5), LAN.join_attempt_timeout)
    assert bool(fetched) is (lost is Snapshot)


# -- other ways in


@pytest.mark.parametrize("trusted", [TrustedClusters(frozenset({HERE})), TrustedClusters(named=True)])
def test_a_member_that_probes_is_asked_at_once_when_its_cluster_is_trusted(trusted: TrustedClusters) -> None:
    joiner = JoinerHarness(at(1), trusted=trusted)
    joiner.run(0.1)
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now)
    joiner.run(0.0)
    assert joiner.asked == [(0.0, at(1)), (0.1, at(5))]


def test_a_prober_from_a_cluster_that_a_seed_has_named_is_asked() -> None:
    joiner = JoinerHarness(at(1), at(2))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    joiner.run(4.0)
    asked = len(joiner.asked)
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now)
    joiner.run(8.0)
    assert at(5) in [to for _, to in joiner.asked[asked:]]


def test_a_prober_from_a_cluster_that_no_seed_has_named_is_not_asked() -> None:
    """It may look for an earlier process of a service that has nothing to do with this one."""
    joiner = JoinerHarness(at(1))
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now)
    joiner.run(LAN.join_timeout + 1.0)
    assert {to for _, to in joiner.asked} == {at(1)}
    assert joiner.failed is not None
    assert joiner.failed.startswith(f"seed {at(1)} does not answer; {at(5)} probes {at(0)}, but no seed")


def test_a_member_whose_seed_is_also_one_of_the_joiner_is_asked() -> None:
    """Both mean the same cluster, though no seed has named it."""
    joiner = JoinerHarness(at(0), at(1))
    joiner.run(0.1)
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now, as_seed=True)
    joiner.run(0.0)
    assert joiner.asked == [(0.0, at(1)), (0.1, at(5))]


def test_a_member_that_looks_for_a_seed_here_is_not_asked_by_a_process_with_other_seeds() -> None:
    joiner = JoinerHarness(at(1))
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now, as_seed=True)
    joiner.run(0.9)
    assert joiner.asked == [(0.0, at(1))]


def test_members_that_an_evicted_process_names_are_asked_in_the_same_round() -> None:
    joiner = JoinerHarness(at(0), at(1), founds=True)

    def evicted(request: JoinRequest) -> JoinReply:
        members = (at(0), at(1), at(5))
        return JoinReply(at(1), JoinStatus.NOT_A_MEMBER, None, 0, members, attempt=request.attempt)

    joiner.seeds[at(1)] = evicted
    joiner.seeds[at(5)] = saying(JoinStatus.SAFE_TO_JOIN, at(5))
    joiner.run(LAN.bootstrap_delay / 2)
    assert [to for _, to in joiner.asked] == [at(1), at(5)]
    assert joiner.requests(ObserveRequest)
    assert joiner.founded is None


@pytest.mark.parametrize("answers", [True, False])
def test_an_evicted_process_asks_members_of_other_clusters_last(answers: bool) -> None:
    """A seed may have formed another cluster, which would divide the members."""
    joiner = JoinerHarness(at(1), at(2), trusted=TrustedClusters(frozenset({ELSEWHERE})))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    if answers:
        own = saying(JoinStatus.SAFE_TO_JOIN, at(2))
        joiner.seeds[at(2)] = lambda request: replace(own(request), cluster_id=ELSEWHERE)
    joiner.run(2 * LAN.join_attempt_timeout)
    assert [to for _, to in joiner.asked] == ([at(1), at(2)] if answers else [at(1), at(2), at(1)])
    [(_, relay)] = joiner.requests(ObserveRequest)
    assert relay == at(2 if answers else 1)


@pytest.mark.parametrize("name", ["cache", ""])
def test_a_restarted_process_without_live_seeds_rejoins_through_its_observers(name: str) -> None:
    """Where the name tells that they are its own; without it goes on asking its seeds."""
    stage = ScriptedNetwork(cluster_name=name)
    nodes = stage.form(5)
    stage.run(2.0)
    stage.crash(nodes[3])
    again = stage.add(3, 99)
    assert stage.until(lambda: agree([*nodes[:3], nodes[4], again], 5), 20.0) is bool(name)
    if not name:
        assert again.configuration is None
        stage.add(99, 0)
        assert stage.until(lambda: again.configuration is not None)


def test_a_seed_address_of_this_process_itself_is_asked_in_one_round_only() -> None:
    joiner = JoinerHarness(at(1), at(2))
    own = JoinReply(at(0), JoinStatus.NOT_A_MEMBER, None, 0, (), "", joiner.member.node_id, 1)
    joiner.seeds[at(1)] = lambda request: replace(own, attempt=request.attempt)
    joiner.run(5.0)
    assert [seed for _, seed in joiner.asked].count(at(1)) == 11
    assert [seed for _, seed in joiner.asked].count(at(2)) > 2


def test_a_seed_that_leads_to_this_process_and_to_another_is_asked_in_each_round() -> None:
    joiner = JoinerHarness(at(1))

    def balance(request):
        sender, node_id = (at(2), None) if request.attempt == 3 else (at(0), joiner.member.node_id)
        return JoinReply(sender, JoinStatus.NOT_A_MEMBER, None, 0, (), "", node_id, request.attempt)

    joiner.seeds[at(1)] = balance
    joiner.run(5.0)
    assert 13 < len(joiner.asked) < 25


def test_the_first_seed_founds_a_cluster_though_its_seed_address_is_an_alias() -> None:
    stage = ScriptedNetwork()
    stage.settings = Settings.lan(join_timeout=5.0)
    node = stage.add(0, 50)
    stage.nodes[at(50)] = node
    assert stage.until(lambda: node.configuration is not None, 2.0)
    assert view(node).endpoints == (at(0),)


# -- who founds


def test_the_first_of_several_seeds_looks_for_a_cluster_before_it_founds_one() -> None:
    joiner = JoinerHarness(at(0), at(1), founds=True)
    joiner.refusing.add(at(1))
    joiner.run(LAN.bootstrap_delay - 0.001)
    assert joiner.founded is None
    joiner.run(2.0)
    assert joiner.founded is not None
    assert joiner.founded < LAN.bootstrap_delay + 1.0


@pytest.mark.parametrize(("seeds", "founds"), [((1, 0), True), ((0, 1), False)])
def test_a_process_that_is_not_the_first_seed_does_not_found_a_cluster(
    seeds: tuple[int, int], founds: bool
) -> None:
    joiner = JoinerHarness(*map(at, seeds), founds=founds)
    joiner.refusing.add(at(1))
    joiner.run(20.0)
    assert joiner.founded is None


def test_the_first_seed_founds_nothing_while_seeds_answer_from_a_cluster() -> None:
    joiner = JoinerHarness(at(0), at(1), founds=True)
    joiner.seeds[at(1)] = saying(JoinStatus.ADDRESS_IN_USE, at(1))
    joiner.run(15.0)
    joiner.seeds.clear()
    joiner.refusing.add(at(1))
    answered = joiner.asked[-1][0] + RTT
    joiner.run(answered + CLUSTER_MEMORY * LAN.join_attempt_timeout - joiner.now - RTT)
    assert joiner.founded is None
    joiner.run(4.0)
    assert joiner.founded is not None


def test_resolving_to_itself_alone_founds_nothing_after_answers_from_a_cluster() -> None:
    joiner = JoinerHarness(at(0), at(1), founds=True)
    joiner.seeds[at(1)] = saying(JoinStatus.ADDRESS_IN_USE, at(1))
    joiner.run(2.0)
    joiner.looked_up = (at(0),)
    joiner.run((CLUSTER_MEMORY - 1) * LAN.join_attempt_timeout)
    assert joiner.founded is None


@pytest.mark.parametrize(("seeds", "advice"), [(1, "included"), (3, "included, or bootstrap_expect=2")])
def test_a_worker_does_not_count_itself_in_the_majority_that_it_advises(seeds: int, advice: str) -> None:
    worker = JoinerHarness(*map(at, range(1, seeds + 1)), votes=False)
    for seed in map(at, range(1, seeds + 1)):
        worker.seeds[seed] = saying(JoinStatus.NOT_A_MEMBER, seed)
    worker.run(10.0)
    assert worker.joining.founding.explain(worker.now).text.partition(" (a majority")[0].endswith(advice)
