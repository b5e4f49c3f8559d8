"""One member's epoch in a bad network, and across views that change no member."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.overlay.cut import Cut, Removal
from rapid.protocol.outputs import VotersMissing
from tests.protocol.epoch.test_epoch_alone import ALL, LAN, Alone, others_than
from tests.protocol.fakes import named
from tests.protocol.harness import at

REVIEW = LAN.reinforcement_timeout


def with_unstable_subject(*, noisy, misses=0, status=Status.DOWN):
    """Others report a subject of this member from 0 s on. In noise, another subject has answered late."""
    alone = Alone()
    subject, links = alone.subject, alone.context.delays.links
    links.watch((), [at(subject), at(99)])
    for _ in range(2 * noisy):
        links.record(at(99), 0.0, answered=False)
    links.on_heard(at(99 if noisy else subject), 0.0, resent=True)
    for _ in range(misses):
        links.record(at(subject), 0.0, answered=False)
    rings = sum(others_than(alone.rings(subject))[:5])
    alone.hears(0.0, alerts=(alone.down(subject, rings)._replace(status=status),))
    return alone, subject


def add_noise(alone):
    links = alone.context.delays.links
    links.watch((), [at(99)])
    for _ in range(2):
        links.record(at(99), 0.0, answered=False)
    links.on_heard(at(99), 0.0, resent=True)


def own_alerts(alone):
    return [(alert.status, alert.rings) for alert in alone.alerted if alert.observer == at(0)]


@pytest.mark.parametrize(
    ("case", "answer"),
    [
        ({"noisy": True, "misses": 3}, Status.WITHDRAWN),
        ({"noisy": True, "misses": 8}, Status.DOWN),
        ({"noisy": False}, Status.DOWN),
        ({"noisy": True, "status": Status.LEAVING}, Status.DOWN),
    ],
)
def test_an_observer_objects_when_the_noise_explains_the_reports_and_echoes_them_otherwise(case, answer):
    alone, subject = with_unstable_subject(**case)
    alone.run(REVIEW + 1.0)
    assert own_alerts(alone) == [(answer, alone.rings(subject))]
    objects = answer is Status.WITHDRAWN
    assert (alone.stats["objections"], alone.stats["reinforcements"]) == (objects, not objects)


@pytest.mark.parametrize(("first_hand", "answer"), [(0, Status.WITHDRAWN), (1, Status.DOWN)])
def test_echoes_alone_are_not_echoed(first_hand, answer):
    """Otherwise two groups of observers could remove a member long after a partition has healed."""
    alone = Alone()
    subject = alone.subject
    rings = others_than(alone.rings(subject))[:5]
    reports = [alone.down(subject, ring) for ring in rings[:first_hand]]
    echo = alone.down(subject, sum(rings[first_hand:]))._replace(reason=AlertReason.REINFORCED)
    alone.hears(0.0, alerts=(*reports, echo))
    alone.run(REVIEW + 1.0)
    assert own_alerts(alone) == [(answer, alone.rings(subject))]


@pytest.mark.parametrize(
    ("was_reported", "withdrawn_at", "answers", "answer"),
    [
        (True, 2.0, True, Status.WITHDRAWN),
        (True, 2.0, False, Status.DOWN),
        (True, 0.0, True, Status.DOWN),
        (False, 2.0, True, Status.DOWN),  # another observer's objection
    ],
)
def test_a_subject_that_answers_is_not_echoed_while_reports_are_withdrawn(
    was_reported, withdrawn_at, answers, answer
):
    """After a partition, connections recover one by one, and the last reports outlast the timeout."""
    alone = Alone()
    subject, links = alone.subject, alone.context.delays.links
    links.watch((), [at(subject)])
    for _ in range(3):
        links.record(at(subject), 0.0, answered=answers)
    first, *rest = others_than(alone.rings(subject))[:5]
    report = alone.down(subject, first)
    alone.hears(0.0, alerts=(report,) * was_reported)
    withdrawal = report._replace(status=Status.WITHDRAWN, revision=1)
    for now, alert in sorted({withdrawn_at: withdrawal, 0.5: alone.down(subject, sum(rest))}.items()):
        alone.hears(now, alerts=(alert,))
    alone.run(REVIEW + 1.5)
    assert own_alerts(alone) == [(answer, alone.rings(subject))]


def test_an_echoed_report_stands_until_the_subject_has_answered_anew():
    alone, subject = with_unstable_subject(noisy=False)
    for _ in range(5):
        alone.context.delays.links.record(at(subject), 0.0, answered=True)
    alone.run(REVIEW)
    alone.epoch.on_ack(at(subject), alone.member(subject).node_id, REVIEW)
    assert not alone.stats["reports_withdrawn"]


@pytest.mark.parametrize(
    ("reason", "cut", "withdraws"),
    [
        (AlertReason.SILENT, Cut.of((), [named(1)]), True),
        (AlertReason.SILENT, Cut.of(), False),
        (AlertReason.REPLACED, None, False),
    ],
)
def test_a_report_is_withdrawn_beside_a_join_but_not_in_a_reset_or_for_a_successor(reason, cut, withdraws):
    alone = Alone()
    alone.epoch.alert(alone.member(1), Status.DOWN, alone.rings(1), 0.0, reason)
    alone.hears(proposals=() if cut is None else (cut,))
    alone.epoch.on_ack(at(1), alone.member(1).node_id, 1.0)
    assert alone.stats["reports_withdrawn"] == withdraws


# -- views that change no member


def test_a_report_is_repeated_at_once_in_the_next_epoch_and_keeps_its_age():
    alone = Alone()
    subject, links = alone.subject, alone.context.delays.links
    links.watch((), [at(subject)])
    links.record(at(subject), 0.0, answered=False)
    alone.report(subject, 0.0)
    alone.run(2.0)
    (report,) = alone.alerted
    alone.enter_next_epoch(2.0)
    alone.run(2.0)
    assert [batch.alerts for batch in alone.received_by(at(1))] == [(report,)]
    alone.epoch.on_ack(at(subject), alone.member(subject).node_id, LAN.report_lifetime)
    assert alone.stats["reports_withdrawn"] == 1


def test_an_objection_is_repeated_while_its_subject_is_under_review():
    alone, subject = with_unstable_subject(noisy=True)
    alone.run(REVIEW + 0.5)
    alone.enter_next_epoch(REVIEW + 0.5)
    assert own_alerts(alone) == [(Status.WITHDRAWN, alone.rings(subject))]
    alone.run(2 * REVIEW + 0.5)
    alone.enter_next_epoch(2 * REVIEW + 0.5)
    assert not own_alerts(alone), "nobody has repeated a report"


def test_the_review_keeps_its_time_but_waits_for_the_repeated_reports():
    alone, _ = with_unstable_subject(noisy=False)
    alerts = tuple(alone.alerted)
    alone.enter_next_epoch(REVIEW)
    alone.hears(REVIEW, alerts=alerts)
    alone.run(REVIEW + 0.49 * LAN.batch_idle_window)
    assert not alone.stats["reinforcements"]
    alone.run(REVIEW + 0.51 * LAN.batch_idle_window)
    assert alone.stats["reinforcements"] == 1


def test_an_expired_member_is_removed_as_soon_as_its_reports_are_repeated():
    alone, subject = with_unstable_subject(noisy=False)
    alerts = tuple(alone.alerted)
    alone.run(2 * REVIEW)
    alone.enter_next_epoch(2 * REVIEW)
    alone.hears(2 * REVIEW, alerts=alerts)
    assert alone.epoch.agreement.proposal == Cut.of([Removal(at(subject), alone.member(subject).node_id)])


def test_a_voter_continues_its_sweep_in_the_next_epoch():
    alone = Alone(10, voters=5)
    alone.hears(0.0, alerts=(alone.down(7, 1),))
    alone.run(5.0)
    report = alone.alerted[-1]
    assert report.status is Status.UNREACHABLE
    alone.enter_next_epoch(5.0)
    assert report in alone.alerted
    alone.run(10.0)
    assert {to for _, to in alone.probed()} == {at(7)}
    assert alone.alerted == [report], "a new sweep would find it silent again"


def test_a_joiner_that_has_lost_to_a_routine_view_does_not_wait_again():
    alone = Alone()
    alone.epoch.alert(named(1), Status.UP, 1, 0.0)
    alone.enter_next_epoch(0.01)
    alone.epoch.alert(named(1), Status.UP, 1, 0.02)
    assert alone.epoch.batch.due == 0.02 + LAN.join_idle_window


# -- members without a vote


def full_states(alone):
    """Return when this member has sent its reports to a single voter."""
    times = [when for when, sent in alone.sent if getattr(sent.message, "alerts", None)]
    return [when for when in times if times.count(when) == 1]


def test_a_non_voter_resends_its_reports_with_a_backoff_that_a_new_report_ends():
    """No digest tells it that the voters have missed them."""
    alone = Alone(200, voters=3, me=9)
    first, second, *_ = (alone.view.member(one) for one in dict.fromkeys(alone.view.subjects(at(9))))
    for subject, began in ((first, 0.0), (second, 300.0)):
        alone.sent.clear()
        rings = 1 << alone.view.observers(subject.endpoint).index(at(9))
        alone.epoch.alert(subject, Status.DOWN, rings, began)
        alone.run(began + 299.0)
        times = full_states(alone)
        assert len(times) > 3
        assert times[0] < began + 61 * LAN.probe_interval
        assert times[-1] - times[-2] >= 60 * LAN.probe_interval


@pytest.mark.parametrize("status", [Status.UP, Status.DOWN, Status.WITHDRAWN, Status.LEAVING])
def test_a_non_voter_resends_a_report_whose_cause_persists_and_a_withdrawal(status):
    alone = Alone(10, voters=5, me=9)
    subject = named(1) if status is Status.UP else alone.member(1)
    alone.epoch.alert(subject, Status.DOWN if status is Status.WITHDRAWN else status, 1, 0.0)
    for now in (2 * LAN.quorum_timeout, 4 * LAN.quorum_timeout):
        alone.epoch.on_leased(now)
    before = alone.stats["random_syncs"]
    if status is Status.WITHDRAWN:
        alone.epoch.on_ack(subject.endpoint, subject.node_id, now)
    else:
        alone.epoch.alert(subject, status, 1, now)
    alone.run(now + LAN.probe_interval)
    assert alone.stats["random_syncs"] - before == (status is not Status.LEAVING)


def test_a_lease_does_not_restore_the_quorum_of_a_voter():
    alone = Alone()
    alone.epoch.alert(alone.member(1), Status.DOWN, ALL, 0.0)
    alone.run(LAN.quorum_timeout)
    alone.epoch.on_leased(LAN.quorum_timeout)
    assert alone.epoch.quorum_lost


# -- voters that are missing


def test_a_member_without_a_quorum_names_the_silent_voters_and_how_many_must_return():
    alone = Alone(7, voters=5)
    alone.hears(0.0, alerts=(alone.down(6, ALL >> 5),))
    assert alone.epoch.missing_voters(0.0) is None
    alone.epoch.await_majority(0.0)
    alone.run(0.0)
    assert alone.epoch.missing_voters(LAN.probe_timeout - 0.01) is None
    assert alone.epoch.missing_voters(LAN.probe_timeout) == VotersMissing(tuple(map(at, range(1, 5))), 2)
    alone.epoch.on_member_ack(at(1), quorum_lost=True, now=1.0)
    assert alone.epoch.missing_voters(1.0) == VotersMissing(tuple(map(at, range(2, 5))), 1)


def test_the_proven_end_of_most_voters_ends_the_cluster():
    alone = Alone(3)
    alone.epoch.on_ended({alone.member(1).node_id, alone.member(2).node_id})
    assert alone.epoch.cluster_ended


@pytest.mark.parametrize("heard_by", ["gossip", "an answer", "the proposal of another voter"])
def test_the_leave_of_a_voter_is_proposed_once_a_staying_voter_is_heard_from(heard_by):
    alone = Alone(3)
    cut = Cut.of([Removal(at(1), alone.member(1).node_id, left=True)])
    alone.hears(0.0, alerts=(alone.down(1)._replace(status=Status.LEAVING),))
    alone.run(0.4)
    assert [voter for _, voter in alone.probed(numbered=True)] == [at(2)]
    assert alone.epoch.agreement.proposal is None
    if heard_by == "gossip":
        alone.hears(sender=2)
    elif heard_by == "an answer":
        alone.epoch.on_member_ack(at(2), quorum_lost=False, now=1.0)
    else:
        alone.hears(proposals=(cut,))
    assert alone.epoch.agreement.proposal == cut


def test_the_demotion_of_a_voter_waits_likewise():
    alone = Alone(3)
    alone.hears(0.0, alerts=(Alert(None, replace(alone.member(1), votes=False), Status.UPDATED, ALL),))
    alone.run(0.4)
    assert alone.epoch.agreement.proposal is None
    alone.hears(0.4, sender=2)
    assert alone.epoch.agreement.proposal is not None


# -- several subjects, restarts and older members


@pytest.mark.parametrize("noisy", [False, True])
def test_one_review_answers_for_every_unstable_subject_that_this_member_observes(noisy):
    alone = Alone(40)
    reported, *subjects = [number for number in range(1, 40) if 0 < alone.rings(number).bit_count() < 3][:3]
    stranger = next(number for number in range(1, 40) if not alone.rings(number))
    joiner = next(one for one in map(named, range(999)) if at(0) in alone.view.subjects(one.endpoint)[4:])
    if noisy:
        add_noise(alone)
    alone.epoch.alert(alone.member(reported), Status.DOWN, 1 << alone.rings(reported).bit_length() - 1, 0.0)
    downs = [
        alone.down(one, sum(others_than(alone.rings(one))[:4])) for one in (stranger, reported, *subjects)
    ]
    alone.hears(0.0, alerts=(Alert(None, joiner, Status.UP, 0b1111), *downs))
    alone.run(REVIEW + 1.0)
    assert alone.joiners == [joiner]
    assert (alone.stats["objections"], alone.stats["reinforcements"]) == ((2, 1) if noisy else (0, 3))


def test_an_observer_with_a_standing_report_does_not_object_on_its_other_rings():
    alone = Alone(5)
    subject = next(number for number in range(1, 5) if 1 < alone.rings(number).bit_count() < 5)
    add_noise(alone)
    alone.epoch.alert(alone.member(subject), Status.DOWN, 1 << alone.rings(subject).bit_length() - 1, 0.0)
    alone.hears(0.0, alerts=(alone.down(subject, sum(others_than(alone.rings(subject))[:5])),))
    alone.run(REVIEW + 1.0)
    assert not alone.stats["objections"]


@pytest.mark.parametrize("status", [Status.DOWN, Status.LEAVING])
def test_a_restarted_member_withdraws_the_failure_reports_of_its_predecessor(status):
    alone = Alone()
    subjects = [number for number in range(1, 10) if alone.rings(number)][:2]
    for number in subjects:
        alone.hears(0.0, alerts=(Alert(at(0), alone.member(number), status, alone.rings(number)),))
        alone.epoch.on_ack(at(number), alone.member(number).node_id, 0.0)
    alone.run(1.0)
    withdrawn = [(Status.WITHDRAWN, alone.rings(number)) for number in subjects if status is Status.DOWN]
    assert own_alerts(alone)[2:] == withdrawn
    assert alone.stats["reports_withdrawn"] == len(withdrawn)


def test_a_large_cluster_collects_alerts_along_the_tree():
    alone = Alone(60)
    alone.hears(0.0, alerts=(alone.down(3, 1),), collected=True)
    assert alone.epoch.collecting


@pytest.mark.parametrize(("size", "age", "is_prompt"), [(1, 0.0, True), (2, 0.0, False), (2, 5.0, True)])
def test_a_single_join_waits_for_others_only_just_after_a_view_change(size, age, is_prompt):
    alone = Alone(size)
    alone.epoch.alert(named(1), Status.UP, 1, age)
    assert alone.epoch.batch.due == age + (LAN.join_idle_window if is_prompt else LAN.batch_idle_window)


@pytest.mark.parametrize("silent", [2, 0], ids=["two subjects", "all subjects"])
def test_a_member_that_was_cut_off_withdraws_all_reports_at_the_first_answer(silent):
    alone = Alone()
    subjects, links = [number for number in range(1, 10) if alone.rings(number)], alone.context.delays.links
    links.watch((), list(map(at, subjects)))
    links.minority = 4
    for number in subjects[: silent or None]:
        links.record(at(number), -3.0, answered=False)
        alone.report(number, 1.0)
    links.on_heard(at(subjects[0]), 1.1, resent=False)
    alone.epoch.on_ack(at(subjects[0]), alone.member(subjects[0]).node_id, 1.1)
    assert alone.stats["reports_withdrawn"] == (0 if silent else len(subjects))


@pytest.mark.parametrize(("case", "waits"), [("silent", True), ("ended", False), ("leaving", False)])
def test_after_an_outage_only_the_removal_of_a_silent_member_waits(case, waits):
    alone = Alone()
    links = alone.context.delays.links
    links.watch((), [at(1), at(2)])
    for number in (1, 2):
        links.record(at(number), 0.0, answered=False)
    if case == "ended":
        links.on_ended(at(2))
    status = Status.LEAVING if case == "leaving" else Status.DOWN
    links.on_heard(at(1), 5.0, resent=False)
    alone.hears(5.0, 1, alerts=(alone.down(2)._replace(status=status),))
    alone.run(6.5)
    for voter in range(3, 8) if case == "leaving" else ():  # a leave needs a majority of the staying voters
        alone.hears(6.5, voter)
    alone.run(13.9)
    assert (alone.epoch.agreement.proposal is None) is waits
    alone.run(14.2)
    assert [removal.endpoint for removal in alone.epoch.agreement.proposal.removed] == [at(2)]


def test_noise_delays_the_expiry_of_a_subject():
    alone, _ = with_unstable_subject(noisy=True)
    alone.run(2 * REVIEW + 0.1)
    assert alone.stats["unstable_subjects_expired"] == 0
