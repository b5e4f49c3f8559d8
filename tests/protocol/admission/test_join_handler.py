"""What a member does for joiners, as a seed and as an observer."""

from collections.abc import Callable
from itertools import count
from math import inf
from random import Random
from typing import Any

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.levels import explain_outdated
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.admission.join_handler import MAX_VERSIONS_AHEAD
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Decided,
    GossipBatch,
    JoinCause,
    JoinerUnreachable,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Message,
    ObserveRequest,
    Probe,
    ProbeAck,
)
from rapid.protocol.outputs import HealthCheckRequest, Notify, Rejected, Reply, Send
from tests.protocol.fakes import CLUSTER, named
from tests.protocol.harness import Net, at, view
from tests.support.node_ids import id_of

from . import joiners
from .observer import AGAIN, JOINER, LAN, OTHER, TOKEN, Observer

# -- a joiner's first request


def test_a_seed_names_the_observers_of_a_joiner() -> None:
    observer = Observer()
    observer.ask()
    assert observer.said() == [(TOKEN, observer.referral(attempt=7))]
    observer.ask(token=None)
    assert observer.said() == [(JOINER.endpoint, observer.referral(attempt=7))]
    assert observer.counted()


def test_a_joiner_learns_whether_the_cluster_is_recent() -> None:
    observer = Observer()
    observer.context.embargo.recent = True
    observer.ask()
    assert observer.said() == [(TOKEN, observer.referral(attempt=7, cluster_is_recent=True))]


def test_a_seed_without_a_quorum_says_so() -> None:
    observer = Observer()
    observer.epoch.await_majority(observer.now)
    observer.ask()
    assert observer.said() == [
        (TOKEN, observer.referral(attempt=7, detail="its quorum is lost", cause=JoinCause.QUORUM_LOST))
    ]


@pytest.mark.parametrize(
    ("field", "name", "theirs", "ours"),
    [
        ("protocol", "protocol version", PROTOCOL_VERSION + 1, PROTOCOL_VERSION),
        ("k", "k", LAN.k + 1, LAN.k),
        ("h", "h", LAN.h - 1, LAN.h),
        ("l", "l", LAN.l + 1, LAN.l),
        ("expected_cluster_id", "cluster", ClusterId(b"o" * 16), CLUSTER),
    ],
)
def test_a_joiner_that_does_not_fit_is_refused_with_both_values(
    field: str, name: str, theirs: Any, ours: object
) -> None:
    observer = Observer()
    observer.ask(**{field: theirs})
    detail = f"its {name} is {theirs}, this cluster's is {ours}"
    cause = JoinCause[f"OTHER_{name.upper()}"] if name in ("k", "h", "l") else JoinCause.OTHER
    refusal = observer.refusal(JoinStatus.INCOMPATIBLE, detail, attempt=7, cause=cause)
    refusal.required = ours if isinstance(ours, int) else 0
    assert observer.said() == [(TOKEN, refusal)]
    rejected = f"rejected:join_with_other_{name.replace(' ', '_')}"
    assert observer.counted(**{rejected: 1, "joins_rejected": 1})


@pytest.mark.parametrize("expected", [CLUSTER, ClusterId(b"p" * 16)])
def test_a_joiner_may_name_this_cluster_or_one_that_it_has_replaced(expected: ClusterId) -> None:
    observer = Observer()
    observer.context.lineage.enter(CLUSTER, [ClusterId(b"p" * 16)])
    observer.ask(expected_cluster_id=expected)
    assert observer.said() == [(TOKEN, observer.referral(attempt=7))]


def test_a_process_of_an_old_version_is_refused() -> None:
    observer = Observer()
    old = Member(JOINER.endpoint, NodeId.draw(Random(1), level=8))
    detail = explain_outdated(old)
    rejected = Notify(Rejected("join_with_other_level", old.endpoint))
    observer.ask(old)
    refused = observer.refusal(JoinStatus.INCOMPATIBLE, detail, attempt=7)
    assert observer.context.outbox.drain() == [rejected, Reply(TOKEN, refused)]
    observer.observe(old)
    refused = observer.refusal(JoinStatus.INCOMPATIBLE, detail)
    assert observer.context.outbox.drain() == [rejected, Reply(TOKEN, refused)]
    assert observer.counted(**{"rejected:join_with_other_level": 2, "joins_rejected": 2})


def test_a_joiner_that_is_a_member_already_gets_the_view() -> None:
    observer = Observer()
    observer.context.lineage.enter(CLUSTER, [ClusterId(b"p" * 16)])
    observer.admit(JOINER)
    observer.ask()
    observer.observe()
    observer.observe(version=4)
    assert observer.said() == [(TOKEN, observer.snapshot)] * 3
    assert observer.counted()


def test_a_restarted_process_learns_who_observes_the_earlier_one() -> None:
    observer = Observer()
    observer.admit(JOINER)
    observer.ask(AGAIN)
    in_use = JoinStatus.ADDRESS_IN_USE
    old = observer.view.observers(JOINER.endpoint)
    observer.ask(AGAIN)
    referral = observer.referral(AGAIN, status=in_use, old_observers=old, attempt=7)
    assert observer.said() == [(TOKEN, referral)] * 2
    assert observer.counted(joins_from_address_in_use=2)


def test_a_refused_joiner_is_named_in_the_log_each_time() -> None:
    observer = Observer()
    for _ in range(2):
        observer.ask(k=LAN.k + 1)
    rejected = [output for output in observer.context.outbox.drain() if isinstance(output, Notify)]
    assert rejected == [Notify(Rejected("join_with_other_k", JOINER.endpoint))] * 2
    assert observer.counted(**{"rejected:join_with_other_k": 2, "joins_rejected": 2})


def refuse(observer: Observer) -> None:
    observer.ask(token=None, k=LAN.k + 1)


def refuse_an_old_version(observer: Observer) -> None:
    observer.ask(Member(JOINER.endpoint, NodeId.draw(Random(1), level=8)), token=None)


def refuse_to_observe_an_old_version(observer: Observer) -> None:
    observer.observe(Member(JOINER.endpoint, NodeId.draw(Random(1), level=8)), token=None)


def find_the_address_in_use(observer: Observer) -> None:
    observer.admit(AGAIN)
    observer.ask(token=None)


def send_the_view(observer: Observer) -> None:
    observer.admit(JOINER)
    observer.ask(token=None)


def send_the_view_to_one_that_asks_for_observation(observer: Observer) -> None:
    observer.admit(JOINER)
    observer.observe(token=None)


def refer_a_late_one(observer: Observer) -> None:
    observer.observe(token=None, version=4)


def refuse_a_silent_one(observer: Observer) -> None:
    observer.observe(token=None, relay=True)
    observer.said()
    observer.silence()


def pass_on_a_refusal(observer: Observer) -> None:
    observer.observe(token=None, relay=True)
    observer.said()
    unreached = JoinerUnreachable(at(1), JOINER.endpoint, JOINER.node_id, AlertReason.SILENT)
    observer.handler.on_unreached(unreached)


def release_one_that_gives_up(observer: Observer) -> None:
    observer.observe()
    observer.give_up(token=None)


@pytest.mark.parametrize(
    "answer",
    [
        release_one_that_gives_up,
        refuse,
        refuse_an_old_version,
        refuse_to_observe_an_old_version,
        find_the_address_in_use,
        send_the_view,
        send_the_view_to_one_that_asks_for_observation,
        refer_a_late_one,
        refuse_a_silent_one,
        pass_on_a_refusal,
    ],
)
def test_without_a_connection_the_answer_goes_to_the_joiners_address(
    answer: Callable[[Observer], None],
) -> None:
    observer = Observer(voters=2 if "old_version" in answer.__name__ else None)
    answer(observer)
    [(to, _)] = observer.said()
    assert to == JOINER.endpoint


# -- requests to observe a joiner


def test_an_observer_reports_a_joiner_once_it_has_answered_a_probe() -> None:
    observer = Observer()
    observer.observe()
    assert observer.probed() == [JOINER.endpoint]
    assert observer.reported() == []
    observer.answers(AGAIN)
    assert observer.reported() == [], "another process has answered"
    observer.answers()
    assert observer.reported() == [Alert(at(0), JOINER, Status.UP, observer.rings())]
    observer.answers()
    assert observer.reported() == []
    assert observer.counted()


def test_a_silent_joiner_is_probed_again_when_it_is_due() -> None:
    observer = Observer()
    assert observer.handler.due == inf
    observer.observe()
    observer.probed()
    assert observer.now < observer.handler.due <= observer.now + LAN.probe_timeout
    observer.handler.wake(observer.now)
    assert observer.probed() == []
    observer.handler.wake(observer.handler.due)
    assert observer.probed() == [JOINER.endpoint]


@pytest.mark.parametrize(
    ("reason", "detail"),
    [
        (AlertReason.SILENT, "its probes went unanswered"),
        (AlertReason.REFUSED, "its host refused the connection"),
        (AlertReason.UNHEALTHY, "the application's health check finds it unhealthy"),
    ],
)
def test_a_joiner_learns_why_its_observer_does_not_report_it(reason: AlertReason, detail: str) -> None:
    observer = Observer(checks=True)
    observer.observe()
    if reason is AlertReason.REFUSED:
        observer.handler.on_refused(JOINER.endpoint)
    if reason is AlertReason.UNHEALTHY:
        observer.answers()
        asked = [o for o in observer.context.outbox.drain() if isinstance(o, HealthCheckRequest)]
        assert asked == [HealthCheckRequest(JOINER, 0)]
        observer.handler.on_health_checked(JOINER.endpoint, JOINER.node_id, passed=False, now=observer.now)
    else:
        observer.silence()
    refused = observer.refusal(JoinStatus.UNREACHABLE, detail, observers=(at(0),), cause=JoinCause.of(reason))
    assert observer.said() == [(TOKEN, refused)]
    assert observer.reported() == []
    assert observer.counted(joiners_unreachable=1, joins_rejected=1)


def test_a_joiner_that_the_application_finds_healthy_is_reported() -> None:
    observer = Observer(checks=True)
    observer.observe()
    observer.answers()
    assert observer.reported() == []
    observer.handler.on_health_checked(JOINER.endpoint, JOINER.node_id, passed=True, now=observer.now)
    assert observer.reported() == [Alert(at(0), JOINER, Status.UP, observer.rings())]


def test_a_joiner_that_other_observers_report_is_probed_without_a_request() -> None:
    observer = Observer()
    observer.handler.probe_joiner(JOINER, observer.now)
    observer.handler.wake(observer.now)
    assert observer.probed() == [JOINER.endpoint]
    observer.answers()
    assert observer.reported() == [Alert(at(0), JOINER, Status.UP, observer.rings())]


@pytest.mark.parametrize(
    ("what", "reason"),
    [
        ({"cluster_id": ClusterId(b"o" * 16)}, "observe_request_for_other_cluster"),
        ({"sender": OTHER.endpoint}, "observe_request_for_other_process"),
        ({"sender": OTHER.endpoint, "version": 6, "relay": True}, "observe_request_for_other_process"),
        ({"sender": at(1), "relay": True}, "observe_request_for_other_process"),
        ({"version": 5 + MAX_VERSIONS_AHEAD + 1}, "observe_request_ahead"),
    ],
)
def test_a_request_to_observe_that_nobody_may_make_is_rejected(what: dict[str, Any], reason: str) -> None:
    observer = Observer()
    observer.observe(**what)
    sender = what.get("sender", JOINER.endpoint)
    assert observer.context.outbox.drain() == [Notify(Rejected(reason, sender))]
    assert observer.counted(**{f"rejected:{reason}": 1})


def test_a_joiner_may_be_ahead_by_some_views_and_a_member_by_any_number() -> None:
    observer = Observer()
    observer.observe(version=5 + MAX_VERSIONS_AHEAD)
    assert observer.probed() == [JOINER.endpoint]
    observer = Observer()
    observer.observe(sender=at(1), version=5 + MAX_VERSIONS_AHEAD + 1)
    assert observer.probed() == [JOINER.endpoint]
    assert observer.counted()


def test_a_joiner_that_asks_the_wrong_member_or_too_late_learns_its_observers() -> None:
    observer = Observer(30)
    stranger, late = observer.joiner(observed=False), observer.joiner(observed=True)
    observer.observe(stranger)
    assert observer.said() == [(TOKEN, observer.referral(stranger))]
    observer.observe(late, version=4)
    assert observer.said() == [(TOKEN, observer.referral(late))]
    observer.observe(late)
    assert observer.said() == []
    assert observer.counted()


def test_a_request_that_a_relay_has_passed_on_too_late_is_counted() -> None:
    observer = Observer()
    for _ in range(2):
        observer.observe(sender=at(1), version=4)
    assert observer.context.outbox.drain() == []
    assert observer.counted(late_observe_requests=2)


def test_an_earlier_process_at_the_address_does_not_prevent_its_observation() -> None:
    observer = Observer()
    observer.admit(JOINER)
    observer.observe(AGAIN)
    assert observer.probed() == [JOINER.endpoint]


def test_there_is_a_limit_for_joiners_that_are_probed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rapid.overlay.memory_size.JOINER", 1 << 40)
    observer = Observer()
    observer.observe()
    observer.observe()
    assert observer.context.outbox.drain() == []
    assert observer.counted(**{"dropped:joiner": 2})


# -- what comes together


@pytest.mark.parametrize("ask", [Observer.ask, Observer.observe])
def test_alerts_wait_for_a_joiner_that_has_just_asked(ask: Callable[[Observer], None]) -> None:
    observer = Observer()
    observer.epoch.alert(OTHER, Status.UP, 1, observer.now)
    due = observer.epoch.batch.due
    observer.now += 0.9 * LAN.batch_idle_window
    ask(observer)
    assert observer.epoch.batch.due > due


def test_alerts_wait_for_joiners_that_were_just_probed() -> None:
    observer = Observer()
    observer.observe(OTHER)
    observer.observe()
    observer.now += 0.9 * LAN.batch_idle_window
    observer.answers()
    observer.now += 0.9 * LAN.batch_idle_window
    assert observer.epoch.batch.due > observer.now, "the other one may answer any moment"


# -- among other nodes


def test_a_join_from_a_members_address_has_that_member_probed_soon() -> None:
    net = Net()
    nodes = net.form(4)
    node, settings = nodes[0], net.settings
    subject = view(node).subjects(at(0))[0]
    probes: list[float] = []

    def keep(source: Endpoint, to: Endpoint, message: Message) -> bool:
        if isinstance(message, Probe) and (source, to) == (at(0), subject):
            probes.append(net.now)
        return True

    net.run(20.0)
    net.keep = keep
    assert net.until(lambda: bool(probes))
    net.run(2 * settings.probe_retry)
    asked = net.now
    request = JoinRequest(subject, id_of("r"), PROTOCOL_VERSION, settings.k, settings.h, settings.l)
    node.receive(request, net.now)
    [reply] = node.drain()
    assert isinstance(reply, Send)
    assert isinstance(reply.message, JoinReply)
    assert reply.message.status is JoinStatus.ADDRESS_IN_USE
    net.settle(node)
    net.run(settings.probe_retry)
    assert probes[-1] >= asked, "else it is probed two intervals after the last time"


def test_a_joiner_that_names_a_later_view_is_reported_once_that_view_is_installed() -> None:
    net = Net()
    node = net.form(4)[0]
    before = view(node)
    other = named(1)
    after = before.apply(Cut.of((), [other]))
    views = (before, after)
    joiner = next(
        joiner
        for joiner in map(named, count(2))
        if all(at(0) in known.subjects(joiner.endpoint) for known in views)
    )
    node.receive(ObserveRequest(joiner.endpoint, joiner, after.cluster_id, after.version), net.now)
    node.receive(ProbeAck(joiner.endpoint, joiner.node_id, 0, None, 0, 0, 0), net.now)
    node.drain()

    def reports() -> list[tuple[int, Alert]]:
        """The version and the alert, of all that it says for a while."""
        told = []
        until = net.now + 2.0
        while (due := node.deadline()) is not None and due <= until:
            net.time.now = max(net.now, due)
            node.wake(net.now)
            facts = [output.message for output in node.drain() if isinstance(output, Send)]
            told += [(f.version, alert) for f in facts if isinstance(f, GossipBatch) for alert in f.alerts]
        net.time.now = until
        return told

    assert reports() == []
    cut = Cut.of((), [other])
    node.receive(Decided(at(1), before.cluster_id, before.version, cut.digest, cut), net.now)
    assert {(version, alert.subject, alert.status) for version, alert in reports()} == {
        (after.version, joiner, Status.UP)
    }


def test_a_crowd_is_verified_by_its_seed_instead_of_by_observers() -> None:
    seed = Observer(checks=True)
    crowd = [joiners.joiner(number) for number in range(CROWD + 1)]
    for member in crowd:
        seed.ask(member)
    assert seed.said()[-1] == (TOKEN, seed.referral(crowd[-1], attempt=7, crowd=len(crowd)))
    for member in crowd[:3]:
        seed.observe(member, f"to {member.endpoint.port}", relay=True)
    assert seed.said() == []
    seed.give_up(crowd[2], "gave up")
    assert [token for token, _ in seed.said()] == ["gave up"]
    for _ in range(2):
        seed.handler.wake(seed.now + 0.05)
    assert seed.probed() == [member.endpoint for member in crowd[:2]]
    seed.answers(crowd[0])
    seed.handler.on_refused(crowd[1].endpoint)
    seed.silence()
    refusals = [(token, message.detail) for token, message in seed.said() if isinstance(message, JoinReply)]
    assert refusals == [("to 1", "its host refused the connection")]


def test_a_voter_reports_the_return_to_a_seat_on_all_rings() -> None:
    observer, seat = Observer(), Member(at(9), NodeId.draw(Random(9)))
    observer.enter(Configuration.of(CLUSTER, 6, observer.view.members, LAN.k, seats=(seat,)))
    observer.observe(seat)
    observer.answers(seat)
    assert [(alert.subject, alert.rings) for alert in observer.reported()] == [(seat, (1 << LAN.k) - 1)]


def test_an_observer_without_descriptors_asks_the_others_to_report_on_its_rings() -> None:
    observer = Observer(5)
    observer.observe(joiner := observer.joiner())
    assert observer.said() == []
    observer.handler.on_exhausted(joiner.endpoint)
    observer.handler.wake(observer.handler.due)
    others = dict.fromkeys(one for one in observer.view.subjects(joiner.endpoint) if one != at(0))
    request = ObserveRequest(at(0), joiner, CLUSTER, 5, sender_delegates=True)
    assert observer.said() == [(one, request) for one in others]


@pytest.mark.parametrize("case", ["reached", "not reached", "unknown", "for a later view", "no observer"])
def test_an_observer_reports_for_another_only_a_joiner_that_it_has_reached(case: str) -> None:
    observer = Observer(20)
    joiner = observer.joiner()
    rings = observer.view.subjects(joiner.endpoint)
    sender = next(one for one in map(at, range(1, 20)) if (one in rings) is (case != "no observer"))
    if case != "unknown":
        observer.observe(joiner, version=5 + (case == "for a later view"))
    if case != "not reached":
        observer.answers(joiner)
    observer.reported()
    for _ in range(2):
        observer.observe(joiner, sender=sender, sender_delegates=True)
    alerts = [Alert(sender, joiner, Status.UP, ring_bits(rings, sender))] * 2 * (case == "reached")
    assert observer.reported() == alerts
    assert observer.context.stats["joiner_reports_delegated"] == len(alerts)
