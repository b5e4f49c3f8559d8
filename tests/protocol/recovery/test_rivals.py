"""What one member does when it hears of another cluster, or of an embargo."""

from dataclasses import replace

import pytest

from rapid.errors import StateError
from rapid.overlay.member import ClusterId
from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.clearance.gathering import number_seed
from rapid.protocol.context import ANY_NODE, Context
from rapid.protocol.lineage import Lineage
from rapid.protocol.messages import (
    EmbargoNotice,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Lease,
    LeaseGrant,
    LeaseQuery,
    LeaseRequest,
    Leaving,
    Probe,
    ProbeAck,
)
from rapid.protocol.outputs import (
    LeaseRenewed,
    MergeFailed,
    Notify,
    OtherClusterFound,
    OtherNameFound,
    Outranked,
    Send,
)
from rapid.protocol.ranking import ClusterSummary
from rapid.protocol.recovery.rivals import MAX_BACKOFF, REMEMBERED, Rivals
from rapid.protocol.recovery.search import ECHO, PROBED_AT_ONCE, STAND_IN
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, founder
from tests.protocol.situations import ELSEWHERE, FORMER, HERE, OTHER, answers, member, merging, move, run

H = embargo_time(LAN)
SETTLED = 20.0
PEER, STRANGER = at(1), at(9)


def ack(size, peer=STRANGER, cluster_id=ELSEWHERE, **fields):
    return ProbeAck(peer, OTHER, 0, cluster_id, 8, 0, size, **fields)


def notice(embargo, peer=PEER):
    return Probe(peer, OTHER, 0, HERE, 7, 0, 3, embargo=embargo)


def embargo_of(process):
    return process.node._context.embargo


def sent_during(process, kind, message, now):
    before = len(process.sent(kind))
    process.hears(message, now)
    return process.sent(kind)[before:]


@pytest.mark.parametrize(
    ("seeds", "options", "as_seed", "related"),
    [
        ((1, 9), {}, False, True),
        ((1,), {}, True, True),
        ((1,), {"merge": True}, False, True),
        ((1,), {}, False, False),
    ],
)
def test_only_a_related_cluster_stops_the_work(seeds, options, as_seed, related):
    process = member(*seeds, **options)
    probes = sent_during(
        process, Probe, Probe(STRANGER, ANY_NODE if as_seed else OTHER, 0, ELSEWHERE, 8, 0, 5), 1.0
    )
    assert process.events(Outranked) == [Outranked(ELSEWHERE, STRANGER)] * related
    assert (process.node.joining_id is not None) is related
    assert process.events(OtherClusterFound) == [OtherClusterFound(STRANGER, str(ELSEWHERE), 5, False)] * (
        not related
    )
    assert (STRANGER in dict(probes)) is (related and not as_seed), "the other side is told of the relation"


def test_a_lower_rival_is_watched_and_does_not_stop_the_work():
    process = member(1, merge=True)
    assert [to for to, _ in sent_during(process, Probe, ack(2), 1.0)] == [STRANGER]
    assert not sent_during(process, Probe, ack(2), 1.1)
    assert embargo_of(process).until < 0
    run(process, 3.0)
    assert [to for to, _ in process.sent(Probe)].count(STRANGER) >= 4


def test_a_recent_cluster_waits_once_more_when_it_first_meets_a_lower_rival():
    process = founder(merge=True)
    process.hears(ack(1, quorum_lost=True), 3.0)
    process.hears(ack(1, quorum_lost=True), 4.0)
    assert embargo_of(process).until == 3.0 + H
    assert not process.events(Outranked)


def test_the_embargo_is_flooded_along_the_rings_twice_a_second_at_most():
    process = member(1, 9)
    process.run_answered(SETTLED)  # a jump in time would be a suspension
    for now, floods in ((SETTLED, True), (SETTLED + 0.49, False), (SETTLED + 0.5, True)):
        probes = {
            to: probe.embargo for to, probe in sent_during(process, Probe, ack(5), now) if to != STRANGER
        }
        assert set(probes) == ({at(1), at(2)} if floods else set())
        assert all(embargo[2:4] == (ELSEWHERE, STRANGER) for embargo in probes.values())
    assert process.node.joining_id is None, "it has settled"
    assert len(process.events(OtherClusterFound)) == 1


@pytest.mark.parametrize("was_known", [False, True])
def test_a_voter_that_first_hears_of_a_rival_after_a_suspension_moves(was_known):
    process = member(1, 9)
    process.run_answered(SETTLED)
    if was_known:
        process.hears(ack(5), SETTLED)
    process.hears(ack(5), 3 * SETTLED)
    assert (process.node.joining_id is None) is was_known


def test_a_request_to_release_a_seat_does_not_hide_a_suspension():
    process = member(1, 9)
    process.run_answered(SETTLED)
    with pytest.raises(StateError):
        process.node.release_seat(STRANGER, 3 * SETTLED)
    process.hears(ack(5), 3 * SETTLED)
    assert process.node.joining_id is not None


def test_a_member_without_a_quorum_holds_only_itself():
    process = member(1, 9)
    process.node._context.quorum_lost, process.node._context.now = True, SETTLED
    assert [to for to, _ in sent_during(process, Probe, ack(1), SETTLED)] == [STRANGER]
    assert embargo_of(process).until == SETTLED + H


@pytest.mark.parametrize("now", [1.0, SETTLED])
def test_a_notice_is_passed_on_once_and_a_member_that_may_move_probes_the_rival(now):
    process, embargo = member(1, 9), EmbargoNotice(5, H, ELSEWHERE, STRANGER)
    process.run_answered(now)
    probed = {to for to, _ in sent_during(process, Probe, notice(embargo), now)}
    assert probed == {at(1), at(2), *[STRANGER] * (now < SETTLED)}
    assert not sent_during(process, Probe, notice(embargo), now + 1)
    process.hears(ack(5), now + 1)
    assert (process.node.joining_id is not None) is (now < SETTLED)


def test_a_notice_moves_nobody_to_a_contact_that_is_no_seed():
    process = member()
    process.hears(notice(EmbargoNotice(5, H, ELSEWHERE, STRANGER)), 1.0)
    process.hears(ack(5), 2.0)
    assert (embargo_of(process).until, process.node.joining_id) == (1.0 + H, None)


@pytest.mark.parametrize(
    ("number", "stops", "moves"), [(0, True, True), (STAND_IN, True, False), (ECHO, False, False)]
)
def test_a_probe_to_a_contact_moves_nobody_and_one_in_return_stops_nothing(number, stops, moves):
    process = member()
    process.hears(Probe(STRANGER, ANY_NODE, number, ELSEWHERE, 8, 0, 5), 1.0)
    assert (bool(process.events(Outranked)), process.node.joining_id is not None) == (stops, moves)


def test_a_notice_of_a_stranger_stops_nothing():
    process = member()
    process.hears(notice(EmbargoNotice(5, H, ELSEWHERE, STRANGER), STRANGER))
    assert embargo_of(process).until < 0


def test_a_member_does_not_settle_in_a_cluster_under_an_embargo():
    heard = Heard(1, 9)
    heard.rivals.unsettle(0.0)
    heard.rivals.on_notice(EmbargoNotice(5, H), SETTLED - 1)
    assert heard.hear(SETTLED + 1)


def test_during_an_embargo_a_member_neither_asks_nor_grants_nor_accepts_a_lease():
    process = member(1, 9, size=5)
    process.node.use_lease(True, 0.0)
    run(process, 0.5)
    keeper, request = process.sent(LeaseRequest)[0]
    process.hears(notice(EmbargoNotice(5, 2.0)), 0.5)
    process.hears(Lease(keeper, HERE, 7, request.number, 0.0, True, True), 0.5)
    assert not process.events(LeaseRenewed)
    asked = len(process.sent(LeaseRequest))
    run(process, 2.4)
    for now, granted in ((2.4, False), (2.5, True)):
        [(_, grant)] = sent_during(process, LeaseGrant, LeaseQuery(keeper, HERE, 7, 1, LAN.lease), now)
        assert (grant.granted, grant.request) == (granted, 0)
    assert len(process.sent(LeaseRequest)) == asked


def test_a_member_moves_only_after_its_lease_has_ended_and_meanwhile_refers_joiners():
    process = member(1, 9, size=1)
    process.node.use_lease(True, 0.0)
    run(process, 5.0)
    until = process.events(LeaseRenewed)[-1].until
    request = JoinRequest(at(5), OTHER, 1, LAN.k, LAN.h, LAN.l)
    process.hears(ack(5), until - 0.1)
    assert process.node.joining_id is None
    assert [reply.observers for reply in answers(process, request, "joiner", until - 0.1)] == [(STRANGER,)]
    process.hears(ack(5, quorum_lost=True), until - 0.1)
    assert [reply.status for reply in answers(process, request, "joiner", until)] == [JoinStatus.SAFE_TO_JOIN]
    process.hears(ack(5), until)
    assert process.node.joining_id is not None


@pytest.mark.parametrize(
    "fields", [{"size": 1}, {"size": 2, "cluster_is_recent": True}, {"size": 2, "quorum_lost": True}]
)
def test_a_cluster_that_is_alone_or_recent_is_reported_only_if_it_lasts(fields):
    process = member()
    for now in (1.0, 5.9):
        process.hears(ack(**fields), now)
    assert not process.events(OtherClusterFound)
    for now in (6.0, 7.0):
        process.hears(ack(**fields), now)
        assert len(process.events(OtherClusterFound)) == process.node.stats["other_clusters_found"] == 1


def test_only_the_latest_clusters_are_remembered():
    process, clusters = member(), [ClusterId(bytes([number]) * 16) for number in range(REMEMBERED + 1)]
    for cluster_id in (*clusters, *clusters[1:], clusters[0]):
        process.hears(ack(2, cluster_id=cluster_id))
    assert len(process.events(OtherClusterFound)) == REMEMBERED + 2


def test_failed_moves_are_repeated_with_growing_pauses():
    process, now, pauses = member(1, merge=True), 0.0, []
    for _ in range(10):
        began = now
        while process.node.joining_id is None:
            now += 1.0
            process.hears(ack(5, at(1)), now)
        pauses.append(now - began)
        process.hears(JoinReply(at(1), JoinStatus.INCOMPATIBLE, None, 0, detail="other k", attempt=1), now)
    for failures, pause in enumerate(pauses[1:]):
        backoff = min(2**failures, MAX_BACKOFF) * LAN.seed_probe_interval
        assert backoff / 2 <= pause <= 1.5 * backoff + 1
    assert process.node.stats["merges_started"] == process.node.stats["merges_failed"] == 10


def test_a_move_ends_when_the_rival_is_gone():
    process = member()
    merging(process)
    run(process, H - 0.1)
    assert not process.events(MergeFailed)
    run(process, H)
    assert [failed.cluster_id for failed in process.events(MergeFailed)] == [ELSEWHERE]
    assert process.events(Outranked)[-1] == Outranked(None)


def test_a_move_ends_when_its_contact_has_moved_on():
    process = member()
    merging(process)
    process.hears(ack(2, at(4), FORMER))
    assert not process.events(MergeFailed)
    process.hears(ack(2, at(1), FORMER))
    assert [failed.reason for failed in process.events(MergeFailed)] == [
        f"{at(1)} has moved on to cluster {FORMER}"
    ]


@pytest.mark.parametrize("size", [1, 3])
def test_after_its_admission_a_member_asks_its_cluster_to_agree_for_two_seconds(size):
    process = member(size=size)
    snapshot = merging(process)
    process.hears(snapshot, 1.0)
    process.hears(replace(ack(2, at(1), FORMER), sequence=1), 1.0)
    assert (view(process.node).cluster_id == ELSEWHERE) is (size == 1)
    run(process, 2.99)
    assert [to for to, _ in process.sent(Leaving)].count(at(1)) == (4 if size > 1 else 0)
    run(process, 3.0)
    assert view(process.node) is snapshot.configuration
    assert embargo_of(process).until < 0


@pytest.mark.parametrize("succeeds", [True, False])
def test_force_relates_two_clusters_and_outweighs_their_sizes_and_ages(succeeds, monkeypatch):
    process = member(1)
    monkeypatch.setattr(Lineage, "succeeds", lambda _, theirs: succeeds if theirs == ELSEWHERE else None)
    process.hears(ack(2 if succeeds else 5), 2 * SETTLED)
    assert process.events(Outranked) == [Outranked(ELSEWHERE, STRANGER)] * succeeds
    assert (process.node.joining_id is not None) is succeeds


def test_a_durable_voter_without_a_quorum_holds_and_stays(monkeypatch):
    process = member(1, 9)
    monkeypatch.setattr(Context, "remembers_cluster", True)
    monkeypatch.setattr(Context, "summary", lambda _: ClusterSummary(HERE, 3, quorum_lost=True))
    process.hears(ack(5), 1.0)
    assert process.events(Outranked) == [Outranked(ELSEWHERE, STRANGER)]
    assert process.node.joining_id is None


@pytest.mark.parametrize("is_cleared", [False, True])
def test_a_new_lower_rival_begins_an_embargo_until_the_witness_has_cleared_this_member(is_cleared):
    process = member(1, merge=True, witness_wait=10.0)
    process.node.on_listed([at(0), PEER], 0.5, 0.5)
    question = [probe for _, probe in process.sent(Probe)][-1]
    process.hears(ProbeAck(PEER, OTHER, question.sequence, HERE, 7, 0, 3, sender_is_cleared=is_cleared), 0.5)
    process.hears(ack(2), 1.0)
    assert (embargo_of(process).until > 1.0) is not is_cleared


@pytest.mark.parametrize("kind", [Probe, ProbeAck])
@pytest.mark.parametrize(
    ("sender", "cluster_id", "is_rival"),
    [(at(0), HERE, False), (STRANGER, HERE, True), (at(0), FORMER, True)],
    ids=["itself", "a member that stayed", "a process that advertises the same address"],
)
def test_its_own_message_from_before_a_move_shows_no_rival(kind, sender, cluster_id, is_rival):
    process = member(merge=True)
    move(process, merging(process))
    assert view(process.node).cluster_id == ELSEWHERE
    process.hears(kind(sender, OTHER, 0, cluster_id, 7, 0, 9))
    assert embargo_of(process).is_outranked == is_rival


def test_after_a_suspension_it_moves_even_if_the_first_member_that_it_hears_is_no_seed():
    process = member(1, 9)
    process.run_answered(SETTLED)
    process.hears(ack(5, peer=at(8)), 3 * SETTLED)
    assert (len(process.events(OtherClusterFound)), process.node.joining_id) == (1, None)
    process.hears(ack(5), 3 * SETTLED + 0.05)
    assert process.node.joining_id is not None


def test_each_other_cluster_is_counted_once():
    process = member()
    for cluster_id in (ELSEWHERE, FORMER, ELSEWHERE):
        process.hears(ack(5, cluster_id=cluster_id))
    assert process.node.stats["other_clusters_found"] == len(process.events(OtherClusterFound)) == 2


def test_a_higher_rival_is_the_destination_until_the_embargo_ends():
    process = member(1, 9)
    rivals = process.node._parts.rivals
    process.hears(ack(5), 1.0)
    ends = embargo_of(process).until
    assert [rivals.destination(now) for now in (ends - 0.1, ends)] == [STRANGER, None]
    rivals.on_joined(ELSEWHERE, 1.0)
    assert rivals.destination(1.0) is None


# -- the rules alone


class Heard:
    """The rivals of a member of three, with a record of the contacts that they have the search watch."""

    def __init__(self, *seeds, size=3, **options):
        self.context = member(size=size, **options).node._context
        self.context.set_seeds(map(at, seeds))
        self.context.outbox.drain()
        self.watched, self.has_forgotten = {}, False
        self.rivals = Rivals(self.context, self)

    def watch(self, contact, until, now, number=STAND_IN):
        self.watched[contact] = until - now, number

    def may_add(self, contact):
        return contact not in self.watched

    def forget_members(self):
        self.has_forgotten = True

    def hear(self, now=1.0, peer=STRANGER, *, as_seed=False, number=0, size=5, **fields):
        """Return whether it moves to the rival, which is larger by default."""
        theirs = ClusterSummary(ELSEWHERE, size, **fields)
        return self.rivals.on_heard(peer, theirs, now, as_seed=as_seed, number=number)

    def list_probed(self):
        return [one.to for one in self.context.outbox.drain() if isinstance(one, Send)]


@pytest.mark.parametrize(("as_seed", "number"), [(False, STAND_IN), (True, ECHO)])
def test_a_seed_may_answer_from_another_address(as_seed, number):
    heard = Heard(1, 8)
    heard.rivals.unsettle(0.0)
    assert heard.hear(as_seed=as_seed, number=number_seed(at(8)))
    assert heard.watched == {STRANGER: (pytest.approx(H), number)}


@pytest.mark.parametrize(
    ("seeds", "peer", "quorum_lost", "number"),
    [
        ((1, 8), at(7), False, STAND_IN),
        ((9,), at(7), False, STAND_IN),
        ((1,), at(7), False, ECHO),
        ((1,), at(7), True, STAND_IN),
        ((1, 8), at(2), False, ECHO),
    ],
    ids=["listed", "replaced by an outsider", "replaced by a member", "no quorum", "has joined"],
)
def test_a_seed_that_has_answered_for_a_rival_relates_its_members_while_it_is_missed(
    seeds, peer, quorum_lost, number
):
    heard = Heard(1, 8)
    heard.hear(peer=peer, number=number_seed(at(8)))
    heard.context.set_seeds(map(at, seeds))
    heard.context.quorum_lost = quorum_lost
    heard.hear(2 * H, at(6), as_seed=True)
    assert heard.watched[at(6)][1] == number


@pytest.mark.parametrize("is_named", [False, True], ids=["heard", "named"])
@pytest.mark.parametrize(
    ("seeds", "change", "now", "is_related"),
    [
        ((1, 8), {}, 2.0, True),
        ((), {}, 2.0, True),
        ((1,), {"quorum_lost": True}, 2.0, True),
        ((1,), {}, 2.0, False),
        ((1, 8), {"has_discovery": False}, 2.0, False),
        ((1, 8), {}, 1.0 + H, False),
    ],
)
def test_a_recent_rival_stays_related_while_a_seed_is_missing(seeds, change, now, is_related, is_named):
    heard = Heard(*seeds)
    vars(heard.context).update(change)
    if is_named:
        heard.rivals.on_notice(EmbargoNotice(5, H, ELSEWHERE, at(7)), 1.0)
    else:
        heard.hear(peer=at(7), as_seed=True)
    assert heard.watched == {at(7): (pytest.approx(H), ECHO)}
    heard.hear(now)
    assert (heard.watched.get(STRANGER) == (pytest.approx(H), STAND_IN)) is is_related


@pytest.mark.parametrize("reason", ["seed", "missed seed", "successor", "new cluster"])
def test_a_member_with_a_reason_of_its_own_watches_the_rival_of_a_notice(reason):
    heard = Heard(1, 8)
    contact = at(8) if reason == "seed" else STRANGER
    if reason == "missed seed":
        heard.hear(-2 * H, at(8), size=1)
    elif reason == "successor":
        heard.context.lineage.compare(HERE, ELSEWHERE, (HERE,))
    elif reason == "new cluster":
        heard.context.embargo.reset(0.0, recent=True)
        heard.rivals.unsettle(0.0)
    heard.list_probed()
    heard.rivals.on_notice(EmbargoNotice(5, 1.0, ELSEWHERE, contact), 1.0)
    assert heard.watched[contact] == (pytest.approx(H), STAND_IN)
    assert (contact in heard.list_probed()) is (reason in ("successor", "new cluster"))
    heard.hear(2.0, at(6))
    assert at(6) in heard.watched, "the rival is known"


@pytest.mark.parametrize(
    ("contact", "cluster_id", "now", "is_probed"),
    [
        (at(8), ELSEWHERE, 2.0, True),
        (at(8), ELSEWHERE, 1.0 + H, False),
        (at(8), FORMER, 2.0, False),
        (at(0), ELSEWHERE, 2.0, False),
        (STRANGER, ELSEWHERE, 2.0, False),
    ],
)
def test_a_further_contact_of_a_related_rival_is_probed(contact, cluster_id, now, is_probed):
    heard = Heard(1, 9)
    heard.hear()
    heard.list_probed()
    heard.rivals.add_contact(contact, cluster_id, now)
    assert heard.list_probed() == [contact] * is_probed


@pytest.mark.parametrize("case", ["moved", "not heard of", "ended", "named"])
def test_after_a_move_a_member_is_a_link_to_those_that_stay_behind(case):
    heard = Heard(1, size=PROBED_AT_ONCE + 2)
    heard.context.options = replace(heard.context.options, cluster_name="shop" * (case == "named"))
    if case != "not heard of":
        heard.hear(size=9)
    if case == "ended":
        heard.rivals.on_ended()
    heard.list_probed()
    heard.rivals.on_joined(ELSEWHERE, 1.0)
    others = [one for one in heard.context.configuration.endpoints if one != at(0)]
    assert heard.list_probed() == (others[:PROBED_AT_ONCE] if case == "moved" else [])
    heard.hear(SETTLED, size=9)
    assert heard.context.stats["other_clusters_found"] == (
        2 if case in ("moved", "ended") else case != "named"
    )


@pytest.mark.parametrize(
    ("former", "has_ended", "seed", "is_split"),
    [(HERE, False, 1, True), (HERE, True, 1, False), (FORMER, False, 1, False), (HERE, False, 9, False)],
)
def test_the_former_cluster_is_related_unless_it_has_ended(former, has_ended, seed, is_split):
    heard = Heard(seed)
    heard.context.former_cluster = former
    if has_ended:
        heard.rivals.on_ended()
    heard.rivals.on_heard(STRANGER, ClusterSummary(HERE, 2), 1.0, as_seed=False)
    assert (heard.has_forgotten, STRANGER in heard.watched) == (is_split, is_split or seed == 9)


@pytest.mark.parametrize(
    ("change", "pauses"),
    [({}, False), ({"size": 2}, True), ({"recent": False}, True), ({"yields_to": FORMER}, True)],
)
def test_a_new_cluster_does_not_wait_again_for_a_lone_founder_that_has_yielded(change, pauses):
    heard = Heard(1, 9)
    heard.context.embargo.reset(0.0, recent=True)
    heard.hear(**{"size": 1, "recent": True, "yields_to": HERE, "quorum_lost": True} | change)
    assert heard.context.embargo.until == H + pauses


@pytest.mark.parametrize("is_recent", [False, True])
def test_only_a_new_cluster_moves_to_a_mere_contact(is_recent):
    heard = Heard(1)
    heard.context.embargo.reset(0.0, recent=is_recent)
    heard.rivals.unsettle(0.0)
    assert heard.hear(as_seed=True, number=STAND_IN) is is_recent


@pytest.mark.parametrize("is_recent", [False, True])
def test_after_an_absence_a_member_waits_for_the_leases_of_a_lower_rival(is_recent):
    process = member(1, 9)
    process.run_answered(SETTLED)
    process.hears(ack(2, cluster_is_recent=is_recent), 3 * SETTLED)
    assert (embargo_of(process).until == 3 * SETTLED + H) is not is_recent


@pytest.mark.parametrize(
    ("lost", "at_time", "moves"), [(True, 19.0, True), (False, 19.0, False), (True, 20.0, False)]
)
def test_a_member_does_not_settle_beside_a_cluster_without_a_quorum(lost, at_time, moves):
    heard = Heard(1, 9)
    heard.rivals.unsettle(0.0)
    heard.hear(at_time, size=2, quorum_lost=lost)
    assert heard.hear(SETTLED + 10) is moves


@pytest.mark.parametrize(
    ("message", "options", "is_reported"),
    [
        (ProbeAck(PEER, OTHER, number_seed(PEER), None, 0, 0), {}, True),
        (ProbeAck(PEER, OTHER, number_seed(PEER), None, 0, 0), {"witness_wait": 10.0}, False),
        (ProbeAck(PEER, OTHER, 5, None, 0, 0), {}, False),
        (Probe(PEER, ANY_NODE, 0, ELSEWHERE, 8, 0, 1), {}, True),
        (Probe(PEER, ANY_NODE, number_seed(at(0)), ELSEWHERE, 8, 0, 1), {}, True),
        (Probe(PEER, ANY_NODE, 0, ELSEWHERE, 8, 0, 1), {"seed": 2}, False),
        (Probe(PEER, ANY_NODE, 0, None, 0, 0, 0), {}, False),
        (Probe(PEER, ANY_NODE, 5, ELSEWHERE, 8, 0, 1), {}, False),
        (Probe(PEER, OTHER, 0, ELSEWHERE, 8, 0, 1), {}, False),
    ],
)
def test_another_name_is_reported_once_if_a_seed_links_the_clusters(message, options, is_reported):
    heard = Heard(1, options.get("seed", 0), witness_wait=options.get("witness_wait"))
    for _ in range(2):
        heard.rivals.on_other_name(replace(message, cluster_name="other"))
    assert heard.context.outbox.drain() == [Notify(OtherNameFound(PEER, "other"))] * is_reported


def test_a_known_rival_stops_the_work_but_only_a_reason_keeps_it_known():
    heard = Heard(1)
    heard.rivals.unsettle(0.0)
    heard.hear(as_seed=True, number=STAND_IN)
    assert not heard.hear(2.0, at(8)), "it has no invitation"
    assert (heard.context.embargo.until, heard.watched[at(8)]) == (2.0 + H, (pytest.approx(H - 1), ECHO))
    heard.rivals.on_notice(EmbargoNotice(5, 1.0, ELSEWHERE, at(8)), 2.0)
    assert heard.watched[at(8)] == (pytest.approx(H - 1), ECHO), "it is watched already"


@pytest.mark.parametrize("as_seed", [False, True])
def test_a_seed_in_another_cluster_is_told_of_the_relation_unless_it_knows(as_seed):
    heard = Heard(1, 9)
    heard.hear(size=2, as_seed=as_seed)
    assert heard.list_probed() == ([] if as_seed else [STRANGER])


@pytest.mark.parametrize("case", ["replaced", "new"])
def test_a_replaced_cluster_is_not_reported_nor_is_any_by_a_new_cluster_at_first(case):
    heard = Heard(1)
    heard.context.lineage.enter(HERE, [ELSEWHERE] * (case == "replaced"))
    heard.context.embargo.reset(0.0, recent=case == "new")
    heard.hear()
    assert not heard.context.stats["other_clusters_found"]
    for _ in range(2):
        heard.rivals.report(STRANGER, ClusterSummary(ELSEWHERE, 5), 1.0, merging=True)
    assert heard.context.stats["other_clusters_found"] == 2, "each merge is"
