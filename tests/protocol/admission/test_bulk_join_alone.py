"""One process' part in the admission of a crowd, as a collector, as another member and as a joining seed."""

from dataclasses import replace
from math import inf
from random import Random
from types import SimpleNamespace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.admission.bulk_join import AT_ONCE, BulkJoin
from rapid.protocol.admission.cohort import FANOUT
from rapid.protocol.admission.joiner_probes import JoinerProbes
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.messages import Joiners, JoinReply, JoinStatus, ObserveRequest, Probe, Snapshot
from rapid.protocol.outputs import Reply, Send
from rapid.settings import Settings
from tests.protocol.builders import new_context

from .joiners import joiner, request

ME, CLUSTER = Endpoint("seed", 1), ClusterId(b"c" * 16)
FIRST, LAST = (Member(Endpoint(host, 1), NodeId.draw(Random(host))) for host in "za")  # in ring order
OLD = Member(Endpoint("old", 1), NodeId.draw(Random(0), level=8))
MANY = CROWD + 1


class Process:
    def __init__(self, *others, crowd=0, settings=None, **options):
        """With ``others`` it is a member; ``FIRST`` is the collector if it is among them."""
        self.context = new_context(ME, settings or Settings.lan(), Random(1), {}, **options)
        self.stats, self.replayed, self.admitted = self.context.stats, [], []
        self.probes = JoinerProbes(self.context.settings)
        self.bulk = BulkJoin(self.context, lambda *arguments: self.replayed.append(arguments), self.probes)
        if others:
            self.enter(Configuration.of(CLUSTER, 7, [self.context.member, *others], 10))
        for number in range(crowd):
            self.bulk.on_asked(request(number), f"asked {number}", 1.0)

    def enter(self, view, cut=None, now=0.0):
        self.view = view
        self.epoch = SimpleNamespace(
            configuration=view, quorum_lost=False, admit=lambda *arguments: self.admitted.append(arguments)
        )
        self.bulk.enter(self.epoch, cut, now)

    def admit(self, *numbers):
        cut = Cut.of((), map(joiner, numbers))
        self.enter(self.view.apply(cut), cut, 2.0)

    def follow(self, version=7, contact=FIRST.endpoint, *, is_seed=True, serves=True):
        attempt = SimpleNamespace(
            cluster_id=contact and CLUSTER,
            version=version if contact else 0,
            contact=contact,
            is_seed=is_seed,
            serves=lambda asked: serves and asked.k,
            recent=True,
            embargo=lambda now: ("embargo", now),
        )
        self.bulk.follow(attempt, 1.0)
        return attempt

    def enlist(self, member, version=7):
        asked = ObserveRequest(member.endpoint, member, CLUSTER, version, relay=True)
        return self.bulk.enlist(asked, f"to {member.endpoint.port}", 1.0)

    def answer(self, number, now=1.1):
        self.bulk.on_answered(joiner(number).endpoint, joiner(number).node_id, now)

    def tell(self, sender, *numbers, verified=True, version=7, checked=False, now=1.1):
        members = tuple(map(joiner, numbers))
        self.bulk.on_joiners(Joiners(sender.endpoint, CLUSTER, version, members, verified, checked), now)

    def withdraw(self, number):
        return self.bulk.withdraw(joiner(number).endpoint, joiner(number).node_id, 1.1)

    def run(self, until=inf):
        while self.bulk.due < until:
            self.bulk.wake(self.bulk.due)

    def sent(self, kind):
        outputs = self.context.outbox.drain()
        return [one for one in outputs if isinstance(one, Send | Reply) and type(one.message) is kind]

    def probed(self):
        self.run(1.101)
        return [one.to.port for one in self.sent(Probe)]


def reports(*numbers):
    return [Send(FIRST.endpoint, Joiners(ME, CLUSTER, 7, tuple(map(joiner, numbers)), True, False))]


def verifying(*others, count=1, **options):
    """Return a member with a crowd, which has begun to probe the first joiners."""
    process = Process(*others, crowd=MANY, **options)
    for number in range(count):
        assert process.enlist(joiner(number))
    process.run(1.06)
    assert process.probed() == list(range(count))
    return process


# -- who takes this way


def test_few_joiners_take_the_way_of_the_paper():
    process = Process(LAST, crowd=CROWD)
    assert (process.bulk.size, process.enlist(joiner(0)), process.bulk.due) == (0, False, inf)


def test_a_cluster_without_a_quorum_has_no_crowd():
    process = Process(LAST, crowd=MANY)
    assert process.bulk.size == MANY
    process.epoch.quorum_lost = True
    assert process.bulk.size == 0


@pytest.mark.parametrize(
    ("member", "version"),
    [
        (OLD, 7),
        (Member(ME, joiner(0).node_id), 7),
        (Member(LAST.endpoint, joiner(0).node_id), 7),
        (joiner(0), 6),
    ],
)
def test_older_processes_used_addresses_and_other_versions_need_observers(member, version):
    assert not Process(LAST, crowd=MANY).enlist(member, version)


def test_a_ward_may_repeat_its_request_after_the_crowd_has_gone():
    process = verifying(LAST)
    process.bulk.crowd.clear()
    assert (process.enlist(joiner(0)), process.enlist(joiner(1))) == (True, False)


# -- members


def test_the_collector_admits_its_wards_and_those_of_other_members_together():
    process = verifying(LAST)
    process.answer(0)
    process.tell(LAST, 50, 51)
    process.run()
    [(members, at)] = process.admitted
    assert members == [joiner(0), joiner(50), joiner(51)]
    assert at == pytest.approx(1.4, abs=0.01), "it waits longer while others have asked"


def test_a_lone_member_holds_a_joiner_that_it_has_probed_itself():
    process = Process(LAST)
    process.bulk.batch(joiner(0), 1.0)
    process.run()
    assert process.admitted == [([joiner(0)], 1.0 + Settings.lan().join_idle_window)]


def test_another_member_gathers_its_wards_for_a_moment_and_reports_them_to_the_collector():
    process = verifying(FIRST, count=2)
    process.answer(0, 1.1)
    process.answer(1, 1.105)
    assert (process.sent(Joiners), process.bulk.due) == ([], 1.1 + Settings.lan().join_idle_window)
    process.bulk.wake(process.bulk.due)
    assert process.sent(Joiners) == reports(0, 1)
    process.run()
    assert (process.sent(Joiners), process.admitted) == ([], [])


@pytest.mark.parametrize(
    ("sender", "options"), [(LAST, {"version": 6}), (joiner(9), {}), (joiner(9), {"verified": False})]
)
def test_reports_for_another_version_or_from_strangers_are_counted_and_ignored(sender, options):
    process = Process(LAST)
    for _ in range(2):
        process.tell(sender, 50, **options)
    assert (process.stats["late_joiners"], process.bulk.due) == (2, inf)


def test_a_member_is_not_assigned_wards_by_the_collector():
    process = Process(FIRST)
    process.tell(FIRST, 50, verified=False)
    assert (process.probed(), process.bulk.due) == ([], inf)


def test_a_seed_announces_each_joiner_once_to_the_collector():
    process = Process(FIRST, crowd=MANY)
    for number in 0, 1, 0:
        process.enlist(joiner(number))
    process.run(1.2)
    announcement = Send(FIRST.endpoint, Joiners(ME, CLUSTER, 7, (joiner(0), joiner(1))))
    assert process.sent(Joiners) == [announcement]


def test_the_collector_waits_for_the_joiners_of_a_seed_that_is_joining_too():
    process = Process(LAST)
    process.context.set_seeds([OLD.endpoint])
    process.tell(LAST, 50)
    process.tell(OLD, 51, 52, verified=False)
    process.run(1.35)
    assert (process.admitted, process.stats["late_joiners"]) == ([], 0)


def test_the_collector_waits_for_announced_joiners_and_admits_only_verified_ones():
    process = Process(LAST)
    process.tell(LAST, 50)
    process.tell(LAST, 51, 52, verified=False)
    process.run(1.35)
    process.tell(LAST, 51, now=1.35)
    process.run()
    assert [joiners for joiners, _ in process.admitted] == [[joiner(50), joiner(51)]]


def test_a_reported_joiner_at_the_address_of_a_member_is_not_admitted():
    process, intruder = Process(LAST), Member(LAST.endpoint, joiner(0).node_id)
    process.bulk.on_joiners(Joiners(LAST.endpoint, CLUSTER, 7, (intruder, joiner(1)), True), 1.0)
    process.run()
    assert [members for members, _ in process.admitted] == [[joiner(1)]]


def test_wards_are_taken_over_only_after_a_quiet_time():
    process = Process(LAST, crowd=MANY)
    for number in range(FANOUT + 1):
        process.enlist(joiner(number))
    process.run(1.06)
    assert process.probed() == [FANOUT]
    process.answer(FANOUT)
    process.tell(joiner(FANOUT), 0, now=1.15)
    process.run(1.35)
    assert process.stats["wards_taken_over"] == 0
    process.run(1.36)
    assert process.stats["wards_taken_over"] == FANOUT - 1


def test_a_ward_needs_the_health_check_of_the_member_or_of_its_sponsor():
    process = verifying(FIRST, checks=True)
    process.answer(0)
    process.tell(joiner(0), 50, checked=True)
    process.tell(joiner(0), 51)
    assert process.probed() == [51]
    process.bulk.on_health_checked(joiner(0).endpoint, joiner(0).node_id, True, 1.1)
    process.run(1.2)
    assert [one.message.members for one in process.sent(Joiners)] == [(joiner(0), joiner(50))]


def test_a_ward_is_told_that_its_host_refused_the_connection():
    process = verifying(LAST)
    process.bulk.on_refused(joiner(0).endpoint)
    process.run()
    [reply] = process.sent(JoinReply)
    assert (reply.token, reply.message.detail) == ("to 0", "its host refused the connection")


def test_a_joiner_that_gives_up_is_dropped_unless_it_was_passed_on():
    collector = verifying(LAST, count=2)
    collector.answer(0)
    assert [collector.withdraw(number) for number in range(3)] == [False, False, None]
    collector.answer(1)
    collector.run()
    assert not any(members for members, _ in collector.admitted)
    member = verifying(FIRST)
    member.answer(0)
    assert (member.withdraw(0), Process(FIRST).withdraw(0)) == (True, None)


# -- the next view


def test_the_view_goes_to_the_roots_and_to_wards_whose_sponsor_is_not_in_it():
    process = verifying(LAST, count=3)
    for number in range(2):
        process.answer(number)
        process.tell(joiner(number), 50 + number, 60 + number)
    process.admit(0, 50, 51)
    outputs = process.context.outbox.drain()
    snapshot = Snapshot(ME, process.view, ())
    assert [one for one in outputs if isinstance(one, Send)] == [
        Send(joiner(number).endpoint, snapshot) for number in (0, 51)
    ]
    referred = [one for one in outputs if isinstance(one, Reply)]
    assert [one.token for one in referred] == ["to 1", "to 2"]
    subjects, node_id = process.view.subjects(joiner(1).endpoint), process.context.node_id
    reply = JoinReply(ME, JoinStatus.SAFE_TO_JOIN, CLUSTER, 8, subjects, "", node_id)
    assert referred[0].message == reply


def test_joiners_that_are_left_over_learn_the_size_of_the_crowd():
    process = verifying(LAST)
    process.admit(50)
    assert [one.message.crowd for one in process.sent(JoinReply)] == [MANY]
    process.enter(process.view)
    assert process.bulk.size == 0, "after a snapshot it is unknown who was admitted"


def test_nothing_is_due_or_remembered_after_the_membership():
    process = verifying(LAST)
    process.answer(0)
    process.bulk.close()
    assert (process.bulk.due, process.bulk.size, process.withdraw(0)) == (inf, 0, None)
    process.follow()
    assert (process.bulk.due, process.admitted) == (inf, [])


# -- processes that are still joining


def test_a_joiner_probes_the_wards_that_its_seed_assigns_and_reports_after_the_last():
    process = Process()
    process.follow(is_seed=False)
    process.tell(LAST, 5, verified=False)
    process.tell(FIRST, 0, 1, verified=False)
    assert (process.probed(), process.stats["late_joiners"]) == ([0, 1], 1)
    process.answer(0)
    assert process.sent(Joiners) == []
    process.answer(1)
    assert process.sent(Joiners) == reports(0, 1)


def test_a_joiner_that_has_given_up_takes_no_wards():
    process = Process()
    process.follow()
    process.follow(contact=None)
    process.tell(FIRST, 0, verified=False)
    assert (process.probed(), process.stats["late_joiners"]) == ([], 1)


def test_a_joining_seed_refers_those_that_have_asked_it_to_its_contact():
    process, waiting = Process(), replace(request(0), sender_waits=True)
    for asked in (waiting, request(2)):
        process.bulk.on_asked(asked, asked.sender, 0.5)
    assert process.bulk.refer(waiting) is None
    process.follow()
    process.run()
    assert [one.message.referral for one in process.sent(JoinReply)] == [FIRST.endpoint] * 2
    assert process.bulk.refer(waiting) == FIRST.endpoint


def test_a_joining_seed_keeps_a_crowd_of_its_own_unless_it_waits_for_a_broadcaster():
    process = Process(crowd=MANY)
    process.follow()
    assert process.bulk.refer(request(0)) is None
    assert process.bulk.refer(replace(request(0), sender_waits=True)) == FIRST.endpoint


def test_a_joining_seed_keeps_a_crowd_waiting_and_names_its_cluster():
    process = Process(crowd=CROWD - 1)
    attempt, context = process.follow(), process.context
    assert not process.bulk.keep_waiting(request(90), "few", attempt)
    assert process.bulk.keep_waiting(replace(request(91), attempt=4), "many", attempt)
    reply = JoinReply(
        ME, JoinStatus.WAITING, CLUSTER, 7, (), "", context.node_id, 4, cluster_is_recent=True, crowd=MANY
    )
    assert process.sent(JoinReply) == [Reply("many", replace(reply, embargo=("embargo", context.now)))]
    assert not process.bulk.keep_waiting(request(92), "seed", process.follow(serves=False))


def test_a_seed_without_a_cluster_names_none():
    process = Process(crowd=MANY)
    assert process.bulk.keep_waiting(request(90), "many", process.follow(contact=None))
    reply = JoinReply(ME, JoinStatus.WAITING, None, 0, (), "", process.context.node_id, crowd=MANY + 1)
    assert process.sent(JoinReply) == [Reply("many", reply)]


@pytest.mark.parametrize("change", [{"k": 5}, {"expected_cluster_id": ClusterId(bytes(16))}])
def test_a_joining_seed_turns_away_what_it_cannot_take_along(change):
    process = Process(crowd=MANY)
    assert not process.bulk.keep_waiting(replace(request(90), **change), "token", process.follow())
    assert process.bulk.size == MANY


def test_the_crowd_learns_each_version_that_its_seed_asks_in_bounded_steps():
    process = Process(crowd=AT_ONCE + 5)
    process.follow()
    process.bulk.wake(1.0)
    assert (len(process.sent(JoinReply)), process.bulk.due) == (AT_ONCE, 1.0)
    process.run()
    assert [one.token for one in process.sent(JoinReply)] == [f"asked {AT_ONCE + at}" for at in range(5)]
    for options, told in (({}, 0), ({"version": 8}, AT_ONCE + 5), ({"version": 9, "is_seed": False}, 0)):
        process.follow(**options)
        process.run()
        assert len(process.sent(JoinReply)) == told


def test_a_seed_that_becomes_a_member_handles_the_requests_that_have_waited():
    process = Process(crowd=MANY)
    process.follow()
    process.enter(Configuration.of(CLUSTER, 8, [process.context.member, FIRST], 10), now=2.0)
    assert process.replayed == [(request(number), f"asked {number}", 2.0) for number in range(MANY)]
    assert process.sent(JoinReply) == []


# -- a joiner that came before the crowd


def test_a_verified_joiner_is_absorbed_by_the_crowd_that_has_followed_it():
    process = Process(FIRST, crowd=MANY)
    assert process.bulk.absorb(joiner(99), 1.1)
    process.run(2.0)
    assert process.sent(Joiners) == reports(99)


@pytest.mark.parametrize(("crowd", "member"), [(CROWD, joiner(99)), (MANY, OLD)], ids=["few", "older"])
def test_no_joiner_is_absorbed_without_a_crowd_or_from_an_older_release(crowd, member):
    process = Process(FIRST, crowd=crowd)
    assert not process.bulk.absorb(member, 1.1)
    process.run(2.0)
    assert process.sent(Joiners) == []


@pytest.mark.parametrize("crowd", [0, MANY])
def test_unsent_reports_of_joiners_move_to_a_crowd(crowd):
    process = Process(LAST, crowd=crowd)
    process.epoch.batch = batch = AlertBatch(Settings.lan())
    alerts = [Alert(ME, joiner(98), Status.UPDATED, 1), Alert(ME, joiner(99), Status.UP, 1)]
    for alert in alerts:
        batch.add(alert, 1.0)
    process.bulk.absorb_reports(1.1)
    process.run()
    assert batch.take() == (alerts[:1] if crowd else alerts)
    assert [joiners for joiners, _ in process.admitted] == [[joiner(99)]] * bool(crowd)


@pytest.mark.parametrize(
    ("version", "seeds", "asked", "due"),
    [
        (1, [], [], 1.02),
        (1, [0], [], 1.02),
        (1, [0, 1], [], 1.3),
        (2, [0, 1], [], 1.02),
        (2, [], [1], 1.3),
        (1, [0], [0], 1.02),
        (1, [0], [1], 2.52),  # a retry, and then a referral
        (2, [0], [1], 1.3),
        (1, [], [1], 1.3),
    ],
)
def test_a_founder_waits_for_its_seeds_and_after_a_non_seed_for_the_retries_of_others(
    version, seeds, asked, due
):
    process = Process(settings=Settings(join_backoff=1.2))
    process.context.set_seeds([ME, *(joiner(number).endpoint for number in seeds)])
    for number in asked:
        process.bulk.on_asked(request(number), None, 0.7)
    process.enter(Configuration.of(CLUSTER, version, [process.context.member], 10), now=1.0)
    process.bulk.batch(joiner(0), 1.0)
    assert process.bulk.due == pytest.approx(due, abs=0.005)
