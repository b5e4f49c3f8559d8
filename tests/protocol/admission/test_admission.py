"""How joiners learn whether the next view has them, and how they withdraw."""

from random import Random

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.subject_reports import ring_bits
from rapid.protocol.admission.join_handler import JoinHandler
from rapid.protocol.messages import (
    Admitted,
    JoinCause,
    JoinerUnreachable,
    JoinStatus,
    ObserveRequest,
    Probe,
)
from rapid.protocol.outputs import Notify, Rejected, Send
from tests.protocol.builders import new_context
from tests.protocol.fakes import CLUSTER
from tests.protocol.harness import at

from .observer import AGAIN, JOINER, LAN, OTHER, TOKEN, Observer

# -- relays


def test_a_relay_asks_all_observers_of_the_joiner() -> None:
    observer = Observer(30)
    joiner = observer.joiner(observed=True)
    observer.observe(joiner, relay=True)
    passed_on = ObserveRequest(at(0), joiner, CLUSTER, 5)
    others = [
        endpoint for endpoint in dict.fromkeys(observer.view.subjects(joiner.endpoint)) if endpoint != at(0)
    ]
    outputs = observer.context.outbox.drain()
    sent = {output.to: output.message for output in outputs if isinstance(output, Send)}
    assert isinstance(sent.pop(joiner.endpoint), Probe), "it observes the joiner itself"
    assert sent == dict.fromkeys(others, passed_on)


def test_a_relay_that_has_too_many_joiners_passes_nothing_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rapid.protocol.admission.join_relay.RELAYS", 0)
    observer = Observer()
    observer.observe(relay=True)
    observer.observe(relay=True)
    assert observer.context.outbox.drain() == []
    assert observer.counted(**{"dropped:joiner": 2})


def test_an_observer_tells_the_relay_that_it_does_not_reach_a_joiner() -> None:
    observer = Observer()
    observer.observe(sender=at(1))
    observer.silence()
    told = JoinerUnreachable(at(0), JOINER.endpoint, JOINER.node_id, AlertReason.SILENT)
    assert observer.said() == [(at(1), told)]
    observer.observe(sender=at(1))
    observer.silence()
    assert observer.counted(joiners_unreachable=2)


def test_a_silent_joiner_without_a_connection_is_told_nothing() -> None:
    observer = Observer()
    observer.observe(token=None)
    observer.silence()
    assert observer.said() == []


def test_a_relay_that_does_not_reach_a_joiner_tells_it() -> None:
    observer = Observer()
    observer.observe(relay=True)
    observer.said()
    observer.silence()
    detail = "its probes went unanswered"
    refused = observer.refusal(JoinStatus.UNREACHABLE, detail, observers=(at(0),), cause=JoinCause.UNANSWERED)
    assert observer.said() == [(TOKEN, refused)]


@pytest.mark.parametrize(
    ("reason", "detail"),
    [
        (AlertReason.REFUSED, "its host refused the connection"),
        (AlertReason.REINFORCED, "for a reason that this version does not know"),
    ],
)
def test_a_relay_tells_a_joiner_which_observer_does_not_reach_it(reason: AlertReason, detail: str) -> None:
    observer = Observer()
    observer.observe(relay=True)
    observer.said()
    observer.handler.on_unreached(JoinerUnreachable(at(1), JOINER.endpoint, JOINER.node_id, reason))
    refused = observer.refusal(JoinStatus.UNREACHABLE, detail, observers=(at(1),), cause=JoinCause.of(reason))
    assert observer.said() == [(TOKEN, refused)]
    observer.handler.on_unreached(JoinerUnreachable(at(1), JOINER.endpoint, AGAIN.node_id, reason))
    assert observer.context.outbox.drain() == [Notify(Rejected("unknown_relayed_joiner", at(1)))]


def test_a_request_of_a_relay_that_is_not_a_member_yet_waits_for_the_view_with_it() -> None:
    observer = Observer(2)
    observer.observe(sender=OTHER.endpoint, version=6)
    assert observer.context.outbox.drain() == []
    observer.admit(OTHER)
    assert observer.probed() == [JOINER.endpoint]


# -- the next view


def test_a_relay_that_is_the_first_observer_sends_the_view() -> None:
    observer = Observer(30)
    joiner = observer.joiner(first=True)
    observer.observe(joiner, relay=True)
    observer.said()
    observer.admit(joiner)
    assert observer.said() == [(TOKEN, observer.snapshot)]


def test_the_first_observer_sends_an_admitted_joiner_the_view() -> None:
    observer = Observer(30)
    first = observer.joiner(first=True)
    second = observer.joiner(first=True, after=int.from_bytes(first.node_id[:10]))
    later = observer.joiner()
    observer.observe(first)
    observer.observe(second, token=None)
    observer.observe(later)
    observer.said()
    observer.admit(first, second, later)
    admitted = Admitted(at(0), CLUSTER, 6)
    assert observer.said() == [
        (TOKEN, observer.snapshot),
        (second.endpoint, observer.snapshot),
        (TOKEN, admitted),
    ]


def test_an_observer_without_a_connection_to_the_joiner_leaves_the_notice_to_others() -> None:
    observer = Observer(30)
    joiner = observer.joiner()
    observer.observe(joiner, token=None)
    observer.admit(joiner)
    assert observer.said() == []
    observer = Observer(30)
    observer.observe(joiner, token=None)
    observer.admit()
    assert observer.said() == [], "it learns its new observers from the relay"


def test_a_relay_notifies_the_joiner_that_it_is_admitted_or_still_waits() -> None:
    observer = Observer(30)
    inside, outside = observer.joiner(), observer.joiner(observed=False)
    observer.observe(inside, token=None, relay=True)
    observer.observe(outside, token=None, relay=True)
    observer.said()
    observer.admit(inside)
    assert observer.said() == [
        (inside.endpoint, Admitted(at(0), CLUSTER, 6)),
        (outside.endpoint, observer.referral(outside)),
    ]


def test_a_joiner_that_was_not_admitted_learns_its_new_observers() -> None:
    observer = Observer()
    observer.observe()
    observer.said()
    observer.admit(OTHER)
    assert observer.said() == [(TOKEN, observer.referral())]
    observer.admit(AGAIN)
    assert observer.said() == [], "it has asked for an earlier view, and is forgotten"


def test_a_joiner_is_not_answered_when_another_process_at_its_address_was_admitted() -> None:
    observer = Observer()
    observer.observe()
    observer.said()
    observer.admit(AGAIN)
    assert observer.said() == []


def test_a_joiner_that_was_reached_for_a_later_view_is_reported_in_that() -> None:
    observer = Observer(2)
    observer.observe(version=6)
    observer.answers()
    assert observer.reported() == []
    observer.admit(OTHER)
    assert observer.reported() == [Alert(at(0), JOINER, Status.UP, observer.rings())]


def test_a_process_that_is_no_member_yet_observes_nobody() -> None:
    observer = Observer()
    context = new_context(at(0), LAN, Random(1), {})
    observer.handler = JoinHandler(context, observer.monitor)
    observer.observe()
    reason = "observe_request_for_other_cluster"
    assert context.outbox.drain() == [Notify(Rejected(reason, JOINER.endpoint))]


def test_a_member_that_has_ended_forgets_all_joiners() -> None:
    observer = Observer()
    observer.observe(version=6)
    observer.observe(OTHER, relay=True)
    observer.handler.close(observer.now)
    observer.context.outbox.drain()
    observer.silence()
    assert observer.context.outbox.drain() == []
    observer.observe()
    assert observer.context.outbox.drain() == [
        Notify(Rejected("observe_request_for_other_cluster", JOINER.endpoint))
    ]
    observer.admit()
    assert observer.context.outbox.drain() == []


# -- joiners that give up


def test_a_joiner_that_gives_up_before_it_was_reported_is_released_at_once() -> None:
    observer = Observer()
    observer.observe()
    observer.said()
    observer.give_up()
    released = observer.refusal(JoinStatus.UNREACHABLE, "it has given up", observers=(at(0),))
    assert observer.said() == [(TOKEN, released)]
    observer.give_up()
    assert observer.context.outbox.drain() == [Notify(Rejected("leave_of_non_member", JOINER.endpoint))]


def test_a_relay_releases_a_joiner_that_it_does_not_observe() -> None:
    observer = Observer(30)
    joiner = observer.joiner(observed=False)
    observer.observe(joiner, relay=True)
    observer.said()
    observer.give_up(joiner)
    released = observer.refusal(JoinStatus.UNREACHABLE, "it has given up", observers=(at(0),))
    assert observer.said() == [(TOKEN, released)]


@pytest.mark.parametrize("reported_by_me", [True, False])
def test_a_joiner_that_gives_up_after_it_was_reported_is_admitted_and_removed(reported_by_me: bool) -> None:
    observer = Observer()
    if reported_by_me:
        observer.observe()
        observer.answers()
    else:
        observer.epoch.detector.add(
            Alert(at(1), JOINER, Status.UP, ring_bits(observer.view.subjects(JOINER.endpoint), at(1)))
        )
    observer.said()
    observer.give_up()
    assert observer.said() == []
    observer.admit(JOINER)
    rings = ring_bits(observer.view.observers(JOINER.endpoint), at(0))
    assert observer.reported() == [Alert(at(0), JOINER, Status.LEAVING, rings)]
    observer.admit(OTHER)
    assert observer.reported() == [], "once is enough"


def test_a_later_process_is_not_removed_for_one_that_has_given_up() -> None:
    observer = Observer()
    observer.observe()
    observer.answers()
    observer.give_up()
    observer.admit(AGAIN)
    assert observer.reported() == []
