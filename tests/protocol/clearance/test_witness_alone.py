"""One member and its witness: the rules Census, Vouch, Revoke and End of docs/internals/ownership.md."""

from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Member, NodeId
from rapid.protocol.clearance.embargo import tolerated_delay
from rapid.protocol.clearance.witness import ASKED_FOR_CLEARANCE, PEERS_PER_ROUND, Details
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.events import VotersDropped
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.outputs import Notify, Send
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, HERE

LAN = Settings.lan(lease=2)
WAIT, VALID, FRESH = 10.0, 5.4, tolerated_delay(LAN)
INFORMED = 12
"""The number of answers, one each second, that span the wait on any clock."""
ME, A, B, C = map(at, range(4))
STRANGER = NodeId.draw(Random(99))


class Replica:
    """The first of ``size`` members. ``size=0`` is a joiner."""

    def __init__(self, size=3, *, durable=False, voters=99, **options):
        self.context = new_context(ME, LAN, Random(1), {}, witness_wait=WAIT, **options)
        self.witness, self.now, self.asked, self.events = self.context.witness, 0.0, {}, []
        self.members = {
            at(n): Member(at(n), NodeId.draw(Random(n), durable=durable), votes=n < voters)
            for n in range(size)
        }
        if size:
            self.enter(HERE, self.members.values())

    def enter(self, cluster_id, members):
        context, members = self.context, list(members)
        before = context.install(Configuration.of(cluster_id, 7, members, LAN.k))
        context.gossip = Epoch(context, context.configuration, self.now).gossip
        self.witness.on_entered(before, self.now)
        self.read()

    def read(self):
        for output in self.context.outbox.drain():
            if isinstance(output, Send) and isinstance(output.message, Probe):
                self.asked[output.to] = output.message.sequence
            elif isinstance(output, Notify) and isinstance(output.event, VotersDropped):
                self.events.append(output.event)

    def lists(self, *others, times=1, me=True):
        """Give an answer of the platform each second, and return whom the last round asks."""
        for _ in range(times):
            self.now, self.asked = self.now + 1, {}
            self.witness.on_list([ME] * me + list(others), self.now, self.now)
            self.read()
        return set(self.asked)

    def hears(self, address, cluster_id=HERE, *, size=3, node_id=None, **fields):
        node_id = node_id or self.members.get(address, Member(address, STRANGER)).node_id
        fields.setdefault("cluster_name", self.context.options.cluster_name)
        ack = ProbeAck(address, node_id, self.asked[address], cluster_id, 7, 0, size, **fields)
        self.witness.on_ack(ack, self.now)

    def take_census(self, *others):
        self.lists(*others, times=INFORMED)
        for other in others:
            self.hears(other)
        return self

    @property
    def is_cleared(self):
        """Whether it would grant leases, once its cluster has recorded a gap."""
        self.context.absence._withdraw_era()
        return self.witness.is_cleared(self.now)

    @property
    def obstacle(self):
        obstacle = self.witness.obstacle(self.now)
        return obstacle and str(obstacle)


def without_quorum(*arguments, **options):
    replica = Replica(*arguments, **options)
    replica.context.quorum_lost = True
    return replica


def evicted():
    replica = Replica()
    replica.lists(A)
    replica.context.gossip = None
    return replica


# census


def test_a_census_needs_the_whole_wait_and_every_address():
    me = Replica()
    assert me.obstacle == f"the witness has not listed {ME} for 6 s"
    assert me.lists(A, B, times=INFORMED - 1) == {A, B}
    me.hears(A)
    me.hears(B)
    assert not me.is_cleared
    assert "less than 10 s" in me.obstacle
    me.lists(A, B)
    assert me.obstacle == f"the witness has listed replicas that do not answer: {A}, {B}"
    me.hears(A)
    assert (me.is_cleared, me.obstacle.endswith(f": {B}")) == (False, True)
    me.hears(B)
    assert (me.is_cleared, me.obstacle) == (True, None)
    assert me.lists(A, B) == set(), "a cleared member sends nothing"


def test_a_member_that_is_alone_is_cleared_by_the_answer_itself():
    me = Replica(1)
    me.lists(times=INFORMED)
    assert me.is_cleared


def test_a_census_begins_a_new_era(monkeypatch):
    me, eras = Replica(), []
    monkeypatch.setattr(me.context.absence, "begin_era", lambda: eras.append(me.now))
    me.take_census(A, B)
    assert eras == [me.now]


@pytest.mark.parametrize("repeats", [False, True])
def test_answers_of_two_rounds_make_no_census(repeats):
    me = Replica()
    me.lists(A, B, times=INFORMED)
    me.hears(A)
    earlier = me.asked[A]
    me.lists(A, B)
    me.hears(B)
    if repeats:
        me.asked[A] = earlier
        me.hears(A)
    assert not me.is_cleared


@pytest.mark.parametrize("cleared", [False, True])
@pytest.mark.parametrize("delay", [FRESH, FRESH + 0.01])
def test_an_answer_counts_only_while_it_is_fresh(delay, cleared):
    me = Replica()
    me.lists(A, times=1 if cleared else INFORMED)
    me.now += delay
    me.hears(A, sender_is_cleared=cleared)
    assert me.is_cleared == (delay == FRESH)


def test_an_address_that_was_listed_within_the_wait_must_answer():
    me = Replica()
    me.lists(A, B, times=INFORMED)
    assert me.lists(A) == {A, B}
    me.hears(A)
    assert not me.is_cleared
    assert me.take_census(A).is_cleared


def test_a_refused_connection_stands_for_an_answer_for_a_while():
    me = Replica()
    me.lists(A, B, times=INFORMED)
    me.hears(A)
    me.witness.on_refused(B, me.now)
    assert me.is_cleared
    for rounds in (6, 7):
        me = Replica()
        me.lists(A, B, times=INFORMED)
        me.witness.on_refused(B, me.now)
        me.lists(A, B, times=rounds)
        me.hears(A)
        assert me.is_cleared == (rounds == 6)


def test_a_refusal_from_before_an_address_was_listed_does_not_count():
    me = Replica()
    me.lists(A, times=INFORMED)
    me.witness.on_refused(B, me.now)
    me.lists(A, B)
    me.hears(A)
    assert not me.is_cleared


@pytest.mark.parametrize("was_seen", [False, True])
def test_a_refusal_does_not_count_if_a_dropped_member_could_vouch_afterwards(was_seen):
    me = Replica()
    me.lists(A, B, times=INFORMED * was_seen)
    me.lists(B, times=INFORMED - 2)
    me.witness.on_refused(B, me.now)
    me.lists(B, times=2)
    assert not me.is_cleared
    me.witness.on_refused(B, me.now)
    assert me.is_cleared


def test_a_refusal_does_not_count_after_an_answer():
    me = Replica()
    me.lists(A, B, times=INFORMED)
    me.witness.on_refused(B, me.now)
    me.hears(B)
    me.lists(A, B)
    me.hears(A)
    assert not me.is_cleared


def test_a_failed_look_up_allows_no_census_of_the_last_list():
    me = Replica()
    me.lists(A, times=INFORMED)
    me.lists(me=False)
    me.hears(A)
    assert not me.is_cleared


def test_a_member_without_a_quorum_or_a_view_takes_no_census():
    for me in (without_quorum(), evicted(), Replica(0)):
        me.lists(A, B, times=INFORMED)
        me.hears(A)
        me.hears(B)
        assert (me.is_cleared, me.obstacle) == (False, None)


def test_an_unlisted_member_asks_nobody():
    assert Replica().lists(A, B, me=False) == set()


def test_only_a_census_asks_all_of_many():
    many, me = [at(n) for n in range(1, ASKED_FOR_CLEARANCE + 6)], Replica()
    assert len(me.lists(*many)) == len(Replica(0).lists(*many, times=INFORMED)) == ASKED_FOR_CLEARANCE
    assert me.lists(*many, times=INFORMED) == set(many)
    assert me.obstacle.count(",") == 4


# vouch


@pytest.mark.parametrize(
    ("answer", "clears"),
    [
        ({"sender_is_cleared": True}, True),
        ({}, False),
        ({"sender_is_cleared": True, "cluster_id": ELSEWHERE}, False),
        ({"sender_is_cleared": True, "size": 0}, False),
    ],
)
def test_only_a_cleared_member_of_the_same_cluster_vouches(answer, clears):
    me = Replica()
    me.lists(A, B)
    me.hears(A, **answer)
    assert me.is_cleared == clears


@pytest.mark.parametrize(("rounds", "clears"), [(1, True), (4, False)])
def test_a_joiner_is_cleared_at_once_by_a_fresh_answer(rounds, clears):
    me = Replica(0)
    assert me.lists(A) == {A}
    me.hears(A, sender_is_cleared=True)
    me.lists(A, times=rounds)
    me.enter(HERE, Replica().members.values())
    assert me.is_cleared == clears


# revoke


def test_a_lapse_ends_the_clearance_and_is_counted():
    me = Replica().take_census(A, B)
    for lapses in (1, 2):
        me.now += VALID + 0.01
        assert not me.is_cleared
        assert me.lists(A, B) == {A, B}
        assert (me.is_cleared, me.context.stats["witness_lapses"]) == (False, lapses)


def test_no_answer_from_before_a_revocation_clears():
    me = Replica()
    me.lists(A, B)
    me.hears(A, sender_is_cleared=True)
    me.witness.revoke()
    me.hears(B, sender_is_cleared=True)
    assert not me.is_cleared
    me.lists(A, B)
    assert not me.is_cleared


def test_an_outranked_member_is_not_cleared_and_does_not_become_so():
    cleared, other = Replica().take_census(A, B), Replica()
    for me in (cleared, other):
        me.context.embargo.restart(me.now, ELSEWHERE)
    assert not cleared.is_cleared
    other.take_census(A, B).context.embargo.lift()
    assert not other.is_cleared


def test_the_clearance_does_not_follow_into_another_cluster():
    me = Replica().take_census(A, B)
    me.enter(ELSEWHERE, me.members.values())
    assert not me.is_cleared


# end


@pytest.mark.parametrize(
    ("size", "listed", "ends"), [(3, [], True), (3, [A], False), (4, [A], True), (2, [], True)]
)
def test_a_cluster_ends_when_half_of_its_voters_are_dropped_and_silent(size, listed, ends):
    me = without_quorum(size)
    for _ in range(INFORMED):
        assert not me.witness.has_ended
        assert me.lists(*listed) == me.members.keys() - {ME}
        for other in listed:
            me.hears(other, quorum_lost=True)
    assert me.witness.has_ended == ends


def test_an_end_holds_only_for_the_view_in_which_it_was_found():
    me = without_quorum()
    me.lists(times=INFORMED)
    me.enter(HERE, me.members.values())
    assert not me.witness.has_ended


@pytest.mark.parametrize(
    "create", [Replica, lambda: without_quorum(durable=True), lambda: without_quorum(voters=1)]
)
def test_no_cluster_ends_that_has_a_quorum_or_may_get_one(create):
    me = create()
    me.lists(times=2 * INFORMED)
    assert not me.witness.has_ended


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_voter_that_answers_has_ended_only_if_it_is_another_process(is_replaced):
    me = without_quorum()
    me.lists(times=INFORMED)
    me.hears(A, quorum_lost=True, node_id=STRANGER if is_replaced else None)
    me.lists()
    assert me.witness.has_ended == is_replaced


def test_a_dropped_voter_is_silent_only_some_time_after_its_last_answer():
    me = without_quorum()
    me.lists(times=INFORMED)
    me.hears(A, quorum_lost=True)
    me.lists(times=1 + int(FRESH))
    assert not me.witness.has_ended
    me.lists()
    assert me.witness.has_ended


def test_a_listed_voter_that_refuses_connections_may_be_starting():
    me = without_quorum()
    me.lists(A, times=INFORMED)
    me.witness.on_refused(A, me.now)
    me.lists(A)
    assert not me.witness.has_ended


@pytest.mark.parametrize(
    ("answer", "ends"),
    [
        (None, False),
        ({}, False),
        ({"quorum_lost": True}, True),
        ({"size": 0}, True),
        ({"cluster_id": ELSEWHERE}, True),
    ],
)
def test_a_cluster_does_not_end_while_a_listed_member_may_have_its_quorum(answer, ends):
    me = without_quorum()
    me.lists(C, times=INFORMED)
    if answer is not None:
        me.hears(C, **answer)
    me.lists(C)
    assert me.witness.has_ended == ends


def test_an_evicted_member_waits_until_nobody_has_had_a_quorum_for_the_whole_wait():
    me = evicted()
    for has_quorum in [True] * 2 * INFORMED + [False] * int(WAIT):
        assert me.lists(A) == {A, B}
        assert not me.witness.has_ended
        me.hears(A, quorum_lost=not has_quorum)
    me.lists(A)
    assert me.witness.has_ended


def test_the_wait_of_an_evicted_member_begins_at_its_eviction():
    me = Replica()
    me.lists(times=2 * INFORMED)
    me.context.gossip = None
    me.lists(times=int(WAIT) - 1)
    assert not me.witness.has_ended


# the report of a recovery


@pytest.mark.parametrize(
    ("size", "listed", "is_stuck", "gone"),
    [
        (3, [], False, (A, B)),
        (4, [A], False, (B, C)),
        (3, [A], False, ()),
        (3, [A], True, (B,)),
        (3, [A, B], True, ()),
    ],
)
def test_a_recovery_is_reported_with_the_unlisted_voters(size, listed, is_stuck, gone):
    me = Replica(size)
    me.lists(*listed)
    me.context.quorum_lost = is_stuck
    me.enter(HERE, me.members.values())
    assert not me.events
    me.enter(ELSEWHERE, [me.members[ME]])
    assert [(one.cluster_id, sorted(one.voters)) for one in me.events] == [(str(HERE), list(gone))] * bool(
        gone
    )
    assert me.context.stats["witnessed_recoveries"] == bool(gone)


def test_an_evicted_member_reports_the_end_that_it_has_found():
    me = evicted()
    for _ in range(2 * INFORMED):
        me.lists(A)
        me.hears(A, quorum_lost=True)
    me.enter(ELSEWHERE, [me.members[ME]])
    assert len(me.events) == 1


def test_a_forced_cluster_is_no_recovery_by_the_witness():
    me = without_quorum()
    me.lists()
    me.context.lineage.enter(ELSEWHERE, [HERE])
    me.enter(ELSEWHERE, [me.members[ME]])
    assert not me.events


def test_a_cleared_member_takes_no_second_census(monkeypatch):
    me, eras = Replica(), []
    monkeypatch.setattr(me.context.absence, "begin_era", lambda: eras.append(me.now))
    me.take_census(A, B).lists(times=2 * INFORMED)
    assert len(eras) == 1


# the founder


def test_an_address_that_keeps_refusing_is_the_last_seed_until_it_answers():
    me = Replica(0)
    me.lists(A, B)
    for _ in range(int(FRESH) + 1):
        me.witness.on_refused(A, me.now)
        assert me.witness.order_seeds([A, B, ME], me.now) == [A, B, ME]
        me.lists(A, B)
    assert me.witness.order_seeds([A, B, ME], me.now) == [B, ME, A]
    me.hears(A)
    assert me.witness.order_seeds([A, B, ME], me.now) == [A, B, ME]


def test_a_member_recognises_its_second_address_while_that_is_listed():
    me = Replica(0)
    me.lists(A, B)
    me.hears(A, node_id=me.context.node_id)
    assert me.witness.order_seeds([A, B], me.now) == [ME, B]
    me.lists(B, times=INFORMED)
    assert me.witness.order_seeds([A, B], me.now) == [A, B]


# lag


@pytest.mark.parametrize(
    ("cluster_id", "answers", "omissions", "lag"),
    [(HERE, True, 3, 0), (HERE, True, 4, 3), (HERE, False, 5, 0), (ELSEWHERE, True, 5, 0)],
)
def test_answers_lag_when_they_list_a_new_member_late(cluster_id, answers, omissions, lag):
    me = Replica(2)
    me.lists()
    me.enter(cluster_id, Replica().members.values())
    me.lists(times=omissions, me=answers)
    assert me.witness.lag == 0
    me.lists(A, B, times=2)
    assert (me.witness.lag, me.context.stats["witness_lags"]) == (lag, bool(lag))


# many replicas


MANY = [at(n) for n in range(1, 48)]


def list_behind(me, first):
    """Give an answer of the platform that lists ``first`` before this member, and return whom it asks."""
    me.now, me.asked = me.now + 1, {}
    me.witness.on_list([*first, ME, *(one for one in MANY if one not in first)], me.now, me.now)
    me.read()
    return set(me.asked)


def test_the_first_of_many_members_takes_the_census():
    assert Replica(48).lists(*MANY, times=INFORMED) == {*MANY}


@pytest.mark.parametrize("rank", [1, 3])
def test_a_later_member_asks_a_few_and_takes_the_census_only_in_its_turn(rank):
    me = Replica(48)
    turn = len(MANY) // PEERS_PER_ROUND
    rounds = [list_behind(me, MANY[:rank]) for _ in range(INFORMED + 5 * turn)]
    whole = [number for number, asked in enumerate(rounds) if asked == {*MANY}]
    assert len(whole) == turn
    assert whole[0] == INFORMED - 2 + rank * turn
    assert all(asked in ({A}, {*MANY}) for asked in rounds)


def test_a_member_takes_the_census_in_place_of_an_earlier_one_that_has_just_started():
    me = Replica(48)
    for _ in range(INFORMED - 4):
        list_behind(me, [B])
    me.witness.on_refused(B, me.now)
    me.hears(B, size=48)
    assert [list_behind(me, [B]) for _ in range(4)][-1] == {*MANY}


def test_a_later_member_also_asks_a_subject_that_has_answered_as_cleared():
    me = Replica(48)
    list_behind(me, [A])
    me.witness.on_ack(ProbeAck(C, me.members[C].node_id, 1, HERE, 7, 0, 48, sender_is_cleared=True), me.now)
    assert not me.is_cleared, "the answer to a monitor's probe may be old"
    assert list_behind(me, [A]) == {A, C}
    me.hears(C, size=48, sender_is_cleared=True)
    assert me.is_cleared


@pytest.mark.parametrize(("rank", "asked"), [(3, {A}), (30, set())])
def test_only_early_joiners_look_for_the_first_running_replica(rank, asked):
    assert list_behind(Replica(0), MANY[:rank]) == asked


def test_the_first_of_many_members_vouches_for_a_later_one():
    me = Replica(48)
    list_behind(me, [A])
    me.hears(A, size=48, sender_is_cleared=True)
    assert me.is_cleared


@pytest.mark.parametrize(("has_claim", "is_cleared"), [(False, True), (None, False), (True, False)])
def test_a_census_ignores_another_name_only_at_a_replica_that_was_never_in_a_cluster(has_claim, is_cleared):
    me = Replica(2)
    me.lists(A, C, times=INFORMED)
    me.hears(A)
    me.hears(C, None, size=0, cluster_name="other", sender_has_claim=has_claim)
    assert me.is_cleared == is_cleared


def test_many_members_without_a_quorum_pause_between_their_rounds():
    """N² probes at each look-up would keep a busy cluster from regaining its quorum."""
    replica = without_quorum(41)
    others = list(replica.members)[1:]
    asked = [len(replica.lists(*others)) for _ in range(10)]
    assert asked == [40, 0, 0, 0, 0] * 2


@pytest.mark.parametrize("sign", ["unlisted", "crashed", "replaced"])
def test_they_do_not_pause_if_half_of_the_voters_seem_to_be_gone(sign):
    replica = without_quorum(40)
    others = list(replica.members)[1:]
    gone = others[:20]
    replica.lists(*others)
    for one in gone * (sign == "replaced"):
        replica.hears(one, node_id=STRANGER)
    listed = [ME, *(others[20:] if sign == "unlisted" else others)]
    replica.asked = {}
    replica.witness.on_list(listed, 2.0, 2.0, Details(crashed=frozenset(gone * (sign == "crashed"))))
    replica.read()
    assert set(replica.asked) == set(others)


@pytest.mark.parametrize("is_recent", [True, False])
def test_a_member_without_clearance_ranks_its_cluster_as_its_fellows_do(is_recent):
    me = Replica()
    me.lists(at(1), at(2))
    me.hears(at(1), cluster_is_recent=is_recent)
    assert not me.is_cleared
    assert me.context.summary().recent is is_recent


def test_clearance_raises_the_rank_only_of_the_cluster_that_had_it():
    me = Replica()
    me.lists(at(1), at(2), times=INFORMED)
    for other in at(1), at(2):
        me.hears(other, cluster_is_recent=True)
    assert me.is_cleared
    me.witness.revoke()
    assert not me.context.summary().recent
    me.enter(ELSEWHERE, me.members.values())
    assert me.context.summary().recent
