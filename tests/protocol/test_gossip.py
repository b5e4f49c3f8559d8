"""The gossip log of one epoch: which entries are sent to whom, and how two logs are compared."""

from dataclasses import replace
from itertools import permutations
from math import inf
from random import Random

import pytest

from rapid.consensus.statements import FAST, NO_RANK, Accept, Prepare, Promise, Rank, Vote
from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.delays import Delays
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.gossip import COMPACTION, QUICK_BATCHES, Gossip, GossipEntry
from rapid.protocol.messages import GossipBatch
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.support.node_ids import id_of

CLUSTER = ClusterId(b"c" * 16)
DIGEST = CutDigest(b"d" * 16)
JOINER = Member(at(9), NodeId(b"j" * 16))
VICTIM = Member(at(3), NodeId(b"v" * 16))
FACTS: list[GossipEntry] = [
    Alert(at(1), JOINER, Status.UP, 0b101),
    Alert(at(1), JOINER, Status.UP, 0b010),
    Alert(at(2), Member(at(3), NodeId(b"m" * 16)), Status.LEAVING, 1),
    Cut.of((), [JOINER]),
    Vote(FAST, DIGEST, 0b0110),
    Prepare(Rank(2, 1)),
    Promise(Rank(2, 1), FAST, DIGEST, 0b0110),
    Promise(Rank(2, 1), NO_RANK, None, 0b1000),
    Accept(Rank(2, 1), DIGEST),
    Vote(Rank(2, 1), DIGEST, 0b1110),
]


class Log:
    """One log, and what it has sent."""

    def __init__(self, *neighbours: Endpoint, fanout: int | None = None, interval: float = 0.05) -> None:
        self.sent: list[tuple[Endpoint, GossipBatch]] = []
        self.delays = Delays(Settings())
        self.gossip = Gossip(at(0), CLUSTER, 1, neighbours, interval, self.delays, self._send, fanout)

    def _send(self, to: Endpoint, facts: GossipBatch) -> None:
        self.sent.append((to, facts))

    def after_quick_batches(self) -> Log:
        """Send the batches of an epoch that do not wait for each other."""
        for number in range(QUICK_BATCHES):
            self.learn(Vote(FAST, DIGEST, 1 << 60 + number)).flush()
        return self

    def learn(self, *facts: GossipEntry, source: Endpoint | None = None) -> Log:
        for fact in facts:
            self.gossip.append(fact, source, 0.0)
        return self

    def flush(self) -> list[tuple[Endpoint, GossipBatch]]:
        self.gossip.wake(max(self.gossip.due, 0.0))
        sent, self.sent = self.sent, []
        return sent


def test_a_batch_has_all_new_entries_and_names_its_sender() -> None:
    log = Log(at(1)).learn(*FACTS, Promise(Rank(2, 1), FAST, DIGEST, 0b110000))
    [(_, batch)] = log.flush()
    assert batch == GossipBatch(
        at(0),
        CLUSTER,
        1,
        alerts=(Alert(at(1), JOINER, Status.UP, 0b111), FACTS[2]),  # type: ignore[arg-type]  # an alert
        proposals=(Cut.of((), [JOINER]),),
        prepares=(Prepare(Rank(2, 1)),),
        promises=(
            Promise(Rank(2, 1), FAST, DIGEST, 0b110110),
            Promise(Rank(2, 1), NO_RANK, None, 0b1000),
        ),
        accepts=(Accept(Rank(2, 1), DIGEST),),
        votes=(Vote(FAST, DIGEST, 0b0110), Vote(Rank(2, 1), DIGEST, 0b1110)),
        complete=False,
    )
    assert log.gossip.full_state(complete=False) == batch
    assert log.gossip.full_state(complete=True) == replace(batch, complete=True)


@pytest.mark.parametrize("fact", FACTS, ids=repr)
def test_an_entry_of_each_kind_is_sent(fact: GossipEntry) -> None:
    log = Log(at(1), at(2)).learn(fact)
    (first, batch), (second, other) = log.flush()
    assert (first, second) == (at(1), at(2))
    assert batch == other
    groups = (batch.alerts, batch.proposals, batch.prepares, batch.promises, batch.accepts, batch.votes)
    assert [told for group in groups for told in group] == [fact]
    assert batch.complete is False
    assert log.gossip.full_state(complete=True) == replace(batch, complete=True)


def test_two_alerts_about_different_subjects_stay_apart() -> None:
    [(_, batch)] = Log(at(1)).learn(FACTS[0], FACTS[2]).flush()
    assert batch.alerts == (FACTS[0], FACTS[2])


def test_a_new_log_is_empty_and_counts_its_entries() -> None:
    gossip = Log(at(1)).gossip
    assert (gossip.count, gossip.digest, gossip.due) == (0, 0, inf)
    assert gossip.full_state(complete=True) == GossipBatch(at(0), CLUSTER, 1, complete=True)
    assert gossip.full_state(complete=False) == GossipBatch(at(0), CLUSTER, 1)
    for count, fact in enumerate(FACTS, start=1):
        gossip.append(fact, None, 0.0)
        assert gossip.count == count


def test_without_neighbours_nothing_is_due() -> None:
    assert Log().learn(*FACTS).gossip.due == inf


def test_an_entry_is_not_sent_back_to_its_source() -> None:
    log = Log(at(1), at(2))
    log.learn(Vote(FAST, DIGEST, 1), source=at(1)).learn(Vote(FAST, DIGEST, 2))
    assert {to: facts.votes for to, facts in log.flush()} == {
        at(1): (Vote(FAST, DIGEST, 2),),
        at(2): (Vote(FAST, DIGEST, 3),),
    }


def test_the_next_neighbour_replaces_one_that_does_not_answer() -> None:
    log = Log(at(1), at(2), at(3), fanout=2)
    first, second = Vote(FAST, DIGEST, 1), Vote(FAST, DIGEST, 2)
    assert [to for to, _ in log.learn(first).flush()] == [at(1), at(2)]
    log.gossip.avoid(at(1))
    told = dict(log.learn(second).flush())
    assert told.keys() == {at(2), at(3)}
    assert told[at(2)].votes == (second,)
    assert told[at(3)].votes == (Vote(FAST, DIGEST, 3),), "what was said before, too"
    for neighbour in (at(2), at(3)):
        log.gossip.avoid(neighbour)
    assert log.gossip.neighbours == (at(1), at(2)), "with nobody left one is as good as any"


def test_a_neighbour_that_answers_again_is_sent_what_it_missed() -> None:
    log = Log(at(1), at(2), at(3), fanout=2)
    log.learn(Vote(FAST, DIGEST, 1)).flush()
    log.gossip.avoid(at(1))
    log.learn(Vote(FAST, DIGEST, 2)).flush()
    log.gossip.trust(at(1), 1.0)
    assert log.gossip.neighbours == (at(1), at(2))
    assert log.gossip.due == 1.0
    [(to, facts)] = log.flush()
    assert (to, facts.votes) == (at(1), (Vote(FAST, DIGEST, 2),))
    log.gossip.trust(at(1), 2.0)
    assert log.gossip.due == inf, "it was not avoided"


def test_a_neighbour_that_answers_again_is_sent_entries_though_the_others_have_them() -> None:
    log = Log(at(1), at(2), at(3), fanout=2)
    log.gossip.avoid(at(2))
    log.learn(Vote(FAST, DIGEST, 1)).flush()
    log.gossip.trust(at(2), 0.01)
    assert log.gossip.due == 0.05, "an interval after the last batch"
    assert [to for to, _ in log.flush()] == [at(2)]


def test_a_neighbour_that_answers_again_and_missed_nothing_makes_no_batch_due() -> None:
    log = Log(at(1), at(2), at(3), fanout=2)
    log.gossip.avoid(at(3))
    log.learn(Vote(FAST, DIGEST, 1)).flush()
    log.gossip.trust(at(3), 1.0)
    assert log.gossip.due == inf, "it is no neighbour"
    log.gossip.avoid(at(2))
    log.gossip.trust(at(2), 2.0)
    assert log.gossip.due == inf, "it knows all"


# -- the digest


def test_the_digest_is_the_same_in_all_releases() -> None:
    """Members compare theirs, and need not run the same one."""
    assert Log().learn(*REPORTS[:1]).gossip.digest == 0x24FA7149728E387B
    assert Log().learn(*REPORTS[1:]).gossip.digest == 0x7FC21605691279D4
    assert Log().learn(*FACTS).gossip.digest == 0x24782EF1598048BE


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (Alert(at(1), JOINER, Status.UP, 1), Alert(at(1), VICTIM, Status.UP, 1)),
        (
            Alert(at(1), JOINER, Status.UP, 1),
            Alert(at(1), Member(at(9), id_of("k")), Status.UP, 1),
        ),
        (Alert(at(1), VICTIM, Status.DOWN, 1), Alert(at(1), VICTIM, Status.LEAVING, 1)),
        (Alert(at(1), VICTIM, Status.DOWN, 1), Alert(at(1), VICTIM, Status.DOWN, 2)),
        (Cut.of((), [JOINER]), Cut.of()),
        (Vote(FAST, DIGEST, 1), Vote(Rank(2, 0), DIGEST, 1)),
        (Vote(FAST, DIGEST, 1), Vote(FAST, CutDigest(b"e" * 16), 1)),
        (Promise(Rank(2, 1), FAST, DIGEST, 1), Promise(Rank(2, 1), Rank(2, 0), DIGEST, 1)),
        (Promise(Rank(2, 1), FAST, DIGEST, 1), Promise(Rank(3, 1), FAST, DIGEST, 1)),
        (Promise(Rank(2, 1), FAST, DIGEST, 1), Promise(Rank(2, 1), FAST, CutDigest(b"e" * 16), 1)),
    ],
)
def test_different_entries_have_different_digests(one: GossipEntry, other: GossipEntry) -> None:
    assert Log().learn(one).gossip.digest != Log().learn(other).gossip.digest


@pytest.mark.parametrize("seed", range(5))
def test_the_digest_does_not_depend_on_the_order_or_grouping_of_entries(seed: int) -> None:
    whole = Log().learn(*FACTS)
    pieces: list[GossipEntry] = []
    for fact in FACTS:
        if isinstance(fact, Vote | Promise):
            voters = [1 << bit for bit in range(8) if fact.voters >> bit & 1]
            pieces += [fact._replace(voters=bit) for bit in voters]
        elif isinstance(fact, Alert):
            pieces += [fact._replace(rings=1 << bit) for bit in range(8) if fact.rings >> bit & 1]
        else:
            pieces.append(fact)
    Random(seed).shuffle(pieces)
    assert Log().learn(*pieces).gossip.digest == whole.gossip.digest


def test_updates_with_different_contents_rings_or_revisions_have_different_digests() -> None:
    update = Alert(at(1), VICTIM, Status.UPDATED, 0b01)
    other = update._replace(subject=Member(VICTIM.endpoint, VICTIM.node_id, {"role": "worker"}))
    join = Alert(at(1), JOINER, Status.UP, 0b01)
    entries = [update, other, update._replace(rings=0b10), join, join._replace(revision=1)]
    assert len({Log().learn(entry).gossip.digest for entry in entries}) == len(entries)


def test_every_entry_changes_the_digest() -> None:
    digests = {Log().learn(*FACTS[:count]).gossip.digest for count in range(len(FACTS) + 1)}
    assert len(digests) == len(FACTS) + 1


def test_a_repeated_vote_does_not_change_the_digest() -> None:
    vote = Vote(FAST, DIGEST, 0b0110)
    again = Log().learn(vote, Vote(FAST, DIGEST, 0b0010), Vote(FAST, DIGEST, 0b0110))
    assert again.gossip.digest == Log().learn(vote).gossip.digest


def test_a_forgotten_rank_is_in_no_batch_and_no_digest() -> None:
    log, rank = Log(at(1)).learn(*FACTS), Rank(2, 1)
    log.gossip.forget(rank)
    kept = [fact for fact in FACTS if isinstance(fact, Alert | Cut) or fact.rank != rank]
    assert log.gossip.digest == Log().learn(*kept).gossip.digest
    expected = Log().learn(*kept).gossip.full_state(complete=True)
    assert log.gossip.full_state(complete=True) == expected
    [(_, batch)] = log.flush()
    assert batch == Log().learn(*kept).gossip.full_state(complete=False)


def test_entries_after_a_forgotten_one_are_sent() -> None:
    log = Log(at(1)).learn(Prepare(Rank(2, 1)), Vote(FAST, DIGEST, 1))
    log.gossip.forget(Rank(2, 1))
    log.gossip.forget(Rank(7, 7))
    [(_, batch)] = log.flush()
    assert batch == GossipBatch(at(0), CLUSTER, 1, votes=(Vote(FAST, DIGEST, 1),))


def test_nothing_is_sent_when_all_new_entries_are_forgotten() -> None:
    log = Log(at(1)).learn(Prepare(Rank(2, 1)))
    log.gossip.forget(Rank(2, 1))
    assert log.flush() == []


def test_the_log_does_not_grow_with_forgotten_entries() -> None:
    log, sizes = Log(at(1), at(2)), list[int]()
    for number in range(10 * COMPACTION):
        rank = Rank(2 + number, 0)
        log.learn(Prepare(rank), Promise(rank, NO_RANK, None, 0b11), source=at(1))
        log.gossip.forget(rank)
        sizes.append(len(log.gossip._log))
    assert sizes == [2 * (number % COMPACTION) for number in range(1, 10 * COMPACTION + 1)]
    log.learn(Prepare(Rank(9999, 0)), source=at(1))
    assert log.flush() == [(at(2), Log().learn(Prepare(Rank(9999, 0))).gossip.full_state(complete=False))]


def test_sent_entries_are_not_sent_again_after_a_compaction() -> None:
    log = Log(at(1)).learn(*FACTS)
    log.flush()
    for number in range(COMPACTION):
        rank = Rank(3 + number, 0)
        log.learn(Prepare(rank))
        log.gossip.forget(rank)
    log.learn(Cut.of())
    assert log.flush() == [(at(1), Log().learn(Cut.of()).gossip.full_state(complete=False))]
    assert at(1) in log.gossip.informed(Cut.of((), [JOINER]))


def test_new_entries_are_sent_after_a_compaction() -> None:
    """Much of what was sent has gone from the log, so the places up to which it was sent move with it."""
    log = Log(at(1), at(2), at(3), at(4), fanout=2)
    ranks = [Rank(2 + number, 0) for number in range(COMPACTION)]
    log.learn(FACTS[0], *map(Prepare, ranks[:-1])).flush()
    log.gossip.avoid(at(1))
    log.learn(Vote(FAST, DIGEST, 1), Prepare(ranks[-1]))
    log.flush()
    for rank in ranks:
        log.gossip.forget(rank)
    log.learn(Vote(FAST, DIGEST, 2))
    log.gossip.trust(at(1), 0.0)
    assert {to: facts.votes for to, facts in log.flush()} == {
        at(1): (Vote(FAST, DIGEST, 3),),
        at(2): (Vote(FAST, DIGEST, 2),),
    }
    for neighbour in (at(1), at(2), at(3)):
        log.gossip.avoid(neighbour)
    log.learn(Vote(FAST, DIGEST, 4))
    [(to, facts)] = log.flush()
    assert (to, facts.votes, facts.alerts) == (at(4), (Vote(FAST, DIGEST, 7),), (FACTS[0],))


def test_a_neighbour_is_informed_of_a_cut_that_it_sent_or_was_sent() -> None:
    cut = Cut.of((), [JOINER])
    log = Log(at(1), at(2), at(3), fanout=2)
    assert log.gossip.informed(cut) == set()
    log.learn(Vote(FAST, DIGEST, 1)).flush()
    log.learn(cut, source=at(2))
    assert log.gossip.informed(cut) == {at(2)}, "the others are yet to be sent it"
    log.flush()
    assert log.gossip.informed(cut) == {at(1), at(2)}
    assert log.gossip.informed(Cut.of()) == set()


def test_the_full_state_is_built_once_for_many_requests() -> None:
    log = Log().learn(*FACTS)
    first = log.gossip.full_state(complete=False)
    assert log.gossip.full_state(complete=False) is first
    assert log.gossip.full_state(complete=True) is not first
    log.learn(Prepare(Rank(3, 0)))
    assert log.gossip.full_state(complete=False).prepares == (Prepare(Rank(2, 1)), Prepare(Rank(3, 0)))


# -- how often


def test_the_first_entries_of_this_member_leave_at_once_and_those_of_others_after_a_moment() -> None:
    log = Log(at(1), interval=0.05, fanout=1)
    log.gossip.append(Alert(at(2), VICTIM, Status.LEAVING, 1), at(2), 7.0)
    assert log.gossip.due == pytest.approx(7.005)
    log.gossip.append(Alert(at(3), VICTIM, Status.LEAVING, 2), at(3), 7.004)
    assert log.gossip.due == pytest.approx(7.005), "they travel together"
    log.gossip.append(Vote(FAST, DIGEST, 1), None, 7.0041)
    assert log.gossip.due == 7.0041
    log.gossip.wake(7.0041)
    [(_, batch)] = log.sent
    assert (len(batch.alerts), len(batch.votes)) == (1, 1)
    log.gossip.append(Vote(FAST, DIGEST, 2), at(2), 7.0042)
    assert log.gossip.due == pytest.approx(7.0092), "the second one does not wait for the interval"


def test_entries_of_others_wait_longer_where_all_members_gossip_with_each_other() -> None:
    log = Log(at(1), at(2), interval=0.05)
    log.gossip.append(Vote(FAST, DIGEST, 1), at(2), 7.0)
    assert log.gossip.due == pytest.approx(7.2)
    log.gossip.append(Vote(FAST, DIGEST, 2), None, 7.01)
    assert log.gossip.due == 7.01, "its own vote does not wait"
    log.gossip.wake(7.01)
    assert {to: batch.votes[0].voters for to, batch in log.sent} == {at(1): 3, at(2): 2}


def test_after_the_first_batches_all_entries_wait_for_the_interval() -> None:
    log = Log(at(1), interval=0.05).after_quick_batches()
    log.gossip.append(Vote(FAST, DIGEST, 1), None, 0.01)
    assert log.gossip.due == pytest.approx(0.05)


def test_a_member_that_lags_still_sends() -> None:
    log = Log(at(1))
    log.delays.on_timer(0.0, 0.04)
    log.gossip.append(Vote(FAST, DIGEST, 1), None, 0.04)
    log.gossip.wake(0.04)
    assert len(log.sent) == 1


def test_the_first_report_of_a_failure_leaves_at_once() -> None:
    assert Log(at(1)).learn(REPORTS[0]).gossip.due == 0


def test_a_flush_waits_for_no_lag(monkeypatch):
    log = Log(at(1)).after_quick_batches()
    monkeypatch.setattr(Delays, "lag", lambda _, now: 0.1)
    log.gossip.flush(1.0)
    assert log.gossip.due == 1.0


@pytest.mark.parametrize(
    ("fact", "times"),
    [
        (Alert(at(1), JOINER, Status.UP, 1), 8),
        (Alert(at(2), VICTIM, Status.DOWN, 1), 8),
        (Vote(FAST, DIGEST, 2), 4),
    ],
    ids=["joiner", "failure", "vote"],
)
def test_a_member_that_lags_makes_longer_pauses(fact: GossipEntry, times: int) -> None:
    log = Log(at(1)).after_quick_batches()
    log.gossip.append(Vote(FAST, DIGEST, 1), None, 8.0)
    log.gossip.wake(8.0)
    log.delays.on_timer(8.0, 8.04)
    log.gossip.append(fact, None, 8.04)
    assert log.gossip.due == pytest.approx(8.0 + times * 0.04)


def test_reports_of_several_observers_are_sent_as_one_alert() -> None:
    log = Log(at(1))
    for ring, observer in enumerate((at(2), at(3), at(3))):
        log.gossip.append(Alert(observer, JOINER, Status.UP, 1 << ring), None, 0.0)
    log.gossip.append(Alert(at(3), VICTIM, Status.DOWN, 4), None, 0.0)
    log.gossip.append(Alert(at(3), VICTIM, Status.DOWN, 8), None, 0.0)
    log.gossip.wake(0.0)
    [(_, facts)] = log.sent
    assert facts.alerts == (
        Alert(None, JOINER, Status.UP, 0b111),
        Alert(at(3), VICTIM, Status.DOWN, 0b1100),
    )


def test_reports_with_different_reasons_are_sent_as_separate_alerts() -> None:
    log = Log(at(1))
    for ring, (observer, reason) in enumerate(
        (
            (at(2), AlertReason.SILENT),
            (at(3), AlertReason.REFUSED),
            (at(4), AlertReason.SILENT),
            (at(3), AlertReason.REINFORCED),
        )
    ):
        log.gossip.append(Alert(observer, VICTIM, Status.DOWN, 1 << ring, reason), None, 0.0)
    [(_, facts)] = log.flush()
    assert facts.alerts == (
        Alert(None, VICTIM, Status.DOWN, 0b101, AlertReason.SILENT),
        Alert(at(3), VICTIM, Status.DOWN, 0b10, AlertReason.REFUSED),
        Alert(at(3), VICTIM, Status.DOWN, 0b1000, AlertReason.REINFORCED),
    )
    assert log.gossip.full_state(complete=False).alerts == facts.alerts


def test_the_digest_does_not_depend_on_the_reasons_of_alerts() -> None:
    silent, refused = Log(), Log()
    silent.learn(Alert(at(2), VICTIM, Status.DOWN, 3, AlertReason.SILENT))
    refused.learn(*(Alert(at(2), VICTIM, Status.DOWN, ring, AlertReason.REFUSED) for ring in (1, 2)))
    assert silent.gossip.digest == refused.gossip.digest != 0


# -- reports that supersede each other

REPORTS = [
    Alert(at(2), VICTIM, Status.DOWN, 0b11, AlertReason.SILENT),
    Alert(at(2), VICTIM, Status.WITHDRAWN, 0b11, AlertReason.UNSTATED, 1),
    Alert(at(2), VICTIM, Status.DOWN, 0b11, AlertReason.REFUSED, 2),
]


def test_only_the_latest_report_of_an_edge_is_passed_on() -> None:
    log = Log(at(1)).learn(*REPORTS)
    [(_, facts)] = log.flush()
    assert facts.alerts == (REPORTS[2],)
    assert log.gossip.full_state(complete=True).alerts == (REPORTS[2],)


def test_a_report_superseded_on_one_ring_stays_on_the_others() -> None:
    log = Log(at(1)).learn(REPORTS[0], REPORTS[1]._replace(rings=0b10))
    [(_, facts)] = log.flush()
    assert facts.alerts == (REPORTS[0]._replace(rings=0b01), REPORTS[1]._replace(rings=0b10))


def test_a_report_superseded_on_one_ring_is_sent_alone_without_that() -> None:
    log = Log(at(1), at(4)).learn(REPORTS[0])
    log.learn(REPORTS[1]._replace(rings=0b10), source=at(1))
    facts = dict(log.flush())
    assert facts[at(1)].alerts == (REPORTS[0]._replace(rings=0b01),)


def test_a_superseded_report_leaves_those_of_other_members() -> None:
    other = Alert(at(2), Member(at(9), id_of(0)), Status.DOWN, 0b11)
    [(_, facts)] = Log(at(1)).learn(other, *REPORTS).flush()
    assert facts.alerts == (other, REPORTS[2])


def test_no_report_supersedes_a_departure() -> None:
    leaving = Alert(at(2), VICTIM, Status.LEAVING, 0b11)
    [(_, facts)] = Log(at(1)).learn(leaving, *REPORTS).flush()
    assert facts.alerts == (leaving, REPORTS[2])


def test_reports_of_one_revision_with_different_reasons_keep_their_rings() -> None:
    one = REPORTS[2]._replace(rings=0b01)
    other = REPORTS[2]._replace(observer=at(3), rings=0b10, reason=AlertReason.SILENT)
    [(_, facts)] = Log(at(1)).learn(one, other).flush()
    assert facts.alerts == (one, other)


def test_a_member_that_received_only_the_latest_report_has_the_same_digest() -> None:
    early, late = Log().learn(*REPORTS), Log().learn(REPORTS[2])
    assert early.gossip.digest == late.gossip.digest != Log().learn(REPORTS[0]).gossip.digest


def test_the_log_does_not_grow_with_superseded_reports() -> None:
    log = Log(at(1))
    for revision in range(10 * COMPACTION):
        status = Status.WITHDRAWN if revision % 2 else Status.DOWN
        log.gossip.append(Alert(at(2), VICTIM, status, 1, AlertReason.UNSTATED, revision), None, 0.0)
    assert len(log.gossip._log) <= COMPACTION + 1
    [(_, facts)] = log.flush()
    assert [alert.revision for alert in facts.alerts] == [10 * COMPACTION - 1]


@pytest.mark.parametrize("order", list(permutations(range(4))))
def test_the_order_of_a_report_its_withdrawal_and_a_departure_does_not_matter(order: tuple[int, ...]) -> None:
    """A member that leaves after it was reported, or is reported after it said that it leaves."""
    view = Configuration.of(CLUSTER, 1, [Member(at(n), id_of(n)) for n in range(4)], 10)
    subject = view.members[0]
    observer = view.observers(subject.endpoint)[0]
    leaving = Alert(observer, subject, Status.LEAVING, 1)
    alerts = [report._replace(observer=observer, subject=subject, rings=1) for report in REPORTS]
    alerts = [*alerts, leaving]
    told = []
    for sequence in (alerts, [alerts[host] for host in order]):
        detector, log = CutDetector(view, 9, 3), Log()
        for alert in sequence:
            if (new := detector.add(alert)) is not None:
                log.learn(new)
        known = {(a.status, a.rings, a.revision) for a in log.gossip.full_state(complete=False).alerts}
        told.append((log.gossip.digest, known))
    assert told[0] == told[1]


def test_diverted_entries_reach_the_neighbours_only_with_the_flood() -> None:
    log, diverted = Log(at(1), at(2)), []
    log.gossip.divert = lambda *arguments: diverted.append(arguments)
    log.gossip.append(FACTS[0], at(5), 3.0)
    assert (diverted, log.gossip.due) == ([(FACTS[0], at(5), 3.0)], inf)
    log.gossip.send_collected([], [at(7)])
    log.gossip.send_collected([FACTS[0]], [at(7), at(8)])
    batch = GossipBatch(at(0), CLUSTER, 1, alerts=(FACTS[0],))
    assert log.sent == [(target, replace(batch, collected=True)) for target in (at(7), at(8))]
    log.sent.clear()
    log.gossip.flood(4.0)
    assert (log.gossip.divert, log.gossip.due) == (None, 4.0)
    assert log.flush() == [(at(1), batch), (at(2), batch)]
