"""One epoch of one member, to which the others say only what a test has them say."""

from functools import partial
from random import Random
from typing import Any

import pytest

from rapid.consensus.statements import FAST, Prepare, Rank, Vote
from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.link_quality import RECOVERED_AFTER
from rapid.detection.subject_reports import ring_bits
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.epoch import epoch as module
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.proposer import CROWDED_AFTER
from rapid.protocol.messages import GossipBatch, Probe
from rapid.protocol.outputs import Send
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.fakes import named
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()
ALL = (1 << LAN.k) - 1
"""On all rings."""
FEW = (1 << LAN.l) - 1
"""On just enough rings to wait for more."""
OTHER = id_of("other")


class Alone:
    """Member 0 of a cluster in which the first ``voters`` vote."""

    def __init__(self, size: int = 10, voters: int | None = None, me: int = 0) -> None:
        voting = size if voters is None else voters
        members = [Member(at(number), id_of(number), votes=number < voting) for number in range(size)]
        self.view = Configuration.of(ClusterId(b"c" * 16), 7, members, LAN.k)
        self.context = new_context(at(me), LAN, Random(1), {})
        self.context.configuration = self.view
        self.stats = self.context.stats
        self.alerted: list[Alert] = []
        self.epoch = Epoch(self.context, self.view, 0.0, self._on_alert)
        self.sent: list[tuple[float, Send]] = []
        self.joiners: list[Member] = []

    @classmethod
    def first_voter(cls, size: int = 10) -> Alone:
        """Return the member whose turn to propose requests comes first."""
        return cls(size, me=[at(number) for number in range(size)].index(cls(size).view.voters[0]))

    def enter_next_epoch(self, now: float) -> None:
        """Follow a view that changes no member, and forget what was sent and reported so far."""
        previous, self.view = self.epoch, self.view.apply(Cut.of(updated=[self.member(0)]))
        self.context.configuration = self.view
        self.alerted, self.sent = [], []
        self.epoch = Epoch(self.context, self.view, now, self._on_alert)
        self.epoch.inherit(previous, now)

    def _on_alert(self, configuration: Configuration, alert: Alert) -> None:
        assert configuration is self.view
        self.alerted.append(alert)

    def run(self, until: float) -> None:
        """Do what is due up to this time."""
        for _ in range(10_000):
            if (now := self.epoch.due) > until:
                return
            self.joiners += self.epoch.wake(now)
            self.collect(now)
        raise AssertionError(f"it is never at rest, and {self.epoch.due} is due again and again")

    def collect(self, now: float) -> None:
        self.sent += [(now, output) for output in self.context.outbox.drain() if isinstance(output, Send)]

    def hears(self, now: float = 1.0, sender: int = 1, **what: Any) -> None:
        batch = GossipBatch(at(sender), self.view.cluster_id, self.view.version)
        for name, value in what.items():
            setattr(batch, name, value)
        self.epoch.receive(batch, now)

    def member(self, number: int) -> Member:
        member = self.view.member(at(number))
        assert member is not None
        return member

    def down(self, number: int, rings: int = ALL) -> Alert:
        """Several observers report this member on these rings."""
        return Alert(None, self.member(number), Status.DOWN, rings)

    def rings(self, number: int, observer: int = 0) -> int:
        return ring_bits(self.view.observers(at(number)), at(observer))

    @property
    def subject(self) -> int:
        """A member that this one observes on some rings, and others on more."""
        return next(number for number in range(1, self.view.size) if 0 < self.rings(number).bit_count() < 4)

    def report(self, number: int, now: float) -> None:
        self.epoch.alert(self.member(number), Status.DOWN, self.rings(number), now, AlertReason.SILENT)

    def received_by(self, to: Endpoint) -> list[GossipBatch]:
        return [
            sent.message for _, sent in self.sent if sent.to == to and isinstance(sent.message, GossipBatch)
        ]

    @property
    def exchanged(self) -> list[tuple[float, GossipBatch]]:
        """The full states that it has sent to have those of others."""
        batches = [(when, sent.message) for when, sent in self.sent if isinstance(sent.message, GossipBatch)]
        return [(when, batch) for when, batch in batches if batch.complete]

    def probed(self, *, numbered: bool = False) -> list[tuple[float, Endpoint]]:
        probes = [
            (when, sent.to, sent.message) for when, sent in self.sent if isinstance(sent.message, Probe)
        ]
        return [(when, to) for when, to, probe in probes if bool(probe.sequence) is numbered]


def others_than(rings: int) -> list[int]:
    """Each of the other rings, as a bitmap."""
    return [1 << ring for ring in range(LAN.k) if not rings >> ring & 1]


# -- this member's own reports


def test_a_report_is_sent_to_all_others_once() -> None:
    alone = Alone(5)
    alone.report(1, 1.0)
    alone.run(1.0 + LAN.batch_idle_window - 0.01)
    assert not alone.alerted
    alone.run(3.0)
    mine = Alert(at(0), alone.member(1), Status.DOWN, alone.rings(1), AlertReason.SILENT)
    assert alone.alerted == [mine]
    for number in range(1, 5):
        (batch,) = alone.received_by(at(number))
        assert (batch.sender, batch.cluster_id, batch.version, batch.alerts) == (
            at(0),
            ClusterId(b"c" * 16),
            7,
            (mine,),
        )
    alone.report(1, 3.0)
    alone.run(6.0)
    assert alone.alerted == [mine]


def test_the_reports_of_joiners_and_updates_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "OWN_JOINERS", 2)
    alone = Alone(5)
    for number, status in (
        (1, Status.UP),
        (2, Status.UP),
        (3, Status.UP),
        (2, Status.UP),
        (4, Status.UPDATED),
    ):
        for ring in (1, 2):
            alone.epoch.alert(named(number), status, ring, 1.0)
    assert alone.stats["dropped:own_alert"] == 4
    assert len(alone.epoch.batch) == 4
    alone.report(1, 1.0)
    alone.epoch.alert(alone.member(2), Status.LEAVING, 1, 1.0)
    assert len(alone.epoch.batch) == 6, "failures and departures are always reported"


def test_few_joiners_are_reported_while_the_quorum_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody is admitted then, and a process that starts again and again counts anew each time."""
    monkeypatch.setattr(module, "JOINERS_WITHOUT_QUORUM", 2)
    alone = Alone(5)
    alone.epoch.await_majority(1.0)
    for number in range(5):
        alone.epoch.alert(named(number), Status.UP, 1, 1.0)
    assert alone.stats["dropped:own_alert"] == 3
    alone.report(1, 1.0)
    assert len(alone.epoch.batch) == 3


def test_in_a_large_cluster_another_neighbour_replaces_one_that_is_reported() -> None:
    for reason, replaced in ((AlertReason.SILENT, True), (AlertReason.REINFORCED, False)):
        alone = Alone(40)
        neighbour = alone.epoch.gossip.neighbours[0]
        member = alone.view.member(neighbour)
        assert member is not None
        alone.epoch.alert(member, Status.LEAVING, 1, 1.0)
        alone.epoch.alert(named(1), Status.UP, 1, 1.0)
        assert neighbour in alone.epoch.gossip.neighbours
        alone.epoch.alert(member, Status.DOWN, 1, 1.0, reason)
        assert (neighbour not in alone.epoch.gossip.neighbours) is replaced


def test_in_a_small_cluster_all_others_stay_neighbours() -> None:
    alone = Alone(5)
    alone.report(1, 1.0)
    assert at(1) in alone.epoch.gossip.neighbours


@pytest.mark.parametrize(("rings", "doubts"), [(5, False), (6, True)])
def test_a_member_that_reports_most_of_its_subjects_doubts_its_quorum(rings: int, doubts: bool) -> None:
    alone = Alone()
    alone.epoch.alert(named(1), Status.UP, ALL, 1.0)
    alone.epoch.alert(alone.member(1), Status.DOWN, (1 << rings) - 1, 1.0)
    alone.run(1.0 + LAN.quorum_timeout)
    assert alone.epoch.quorum_lost is doubts


def test_a_member_without_a_vote_doubts_the_quorum_whenever_it_reports_a_failure() -> None:
    alone = Alone(10, voters=5, me=9)
    assert not alone.epoch.votes
    alone.epoch.alert(named(1), Status.UP, 1, 1.0)
    alone.run(1.0 + LAN.quorum_timeout)
    assert not alone.epoch.quorum_lost
    alone.epoch.alert(alone.member(1), Status.DOWN, 1, 20.0)
    alone.run(20.0 + LAN.quorum_timeout)
    assert alone.epoch.quorum_lost


@pytest.mark.parametrize(("answers", "after"), [(RECOVERED_AFTER, 5.0), (1, LAN.report_lifetime)])
def test_a_report_is_withdrawn_after_a_few_answers_in_a_row_or_its_lifetime(
    answers: int, after: float
) -> None:
    alone = Alone()
    links = alone.context.delays.links
    links.watch((), [at(1)])
    links.record(at(1), 0.0, answered=False)
    alone.report(1, 0.0)
    alone.run(2.0)
    for _ in range(answers):
        alone.epoch.on_ack(at(1), alone.member(1).node_id, after - 1.0)
        links.record(at(1), 0.0, answered=True)
    assert alone.stats["reports_withdrawn"] == 0, "one answer, or one second, is missing"
    alone.epoch.on_ack(at(1), alone.member(1).node_id, after)
    alone.run(after + 1.0)
    withdrawn = [alert for alert in alone.alerted if alert.status is Status.WITHDRAWN]
    assert withdrawn == [Alert(at(0), alone.member(1), Status.WITHDRAWN, alone.rings(1), revision=1)]
    assert alone.stats["reports_withdrawn"] == 1


@pytest.mark.parametrize("case", ["a proposal", "a stable subject"])
def test_a_report_that_may_be_part_of_a_cut_is_not_withdrawn(case: str) -> None:
    alone = Alone(10)
    alone.report(1, 0.0)
    alone.run(2.0)
    if case == "a proposal":
        alone.hears(proposals=(Cut.of([Removal(at(1), alone.member(1).node_id)]),))
    else:
        alone.hears(alerts=(alone.down(1), alone.down(2, FEW)))
        assert not alone.epoch.agreement.proposals, "another member is unstable"
    alone.epoch.on_ack(at(1), alone.member(1).node_id, 2 * LAN.report_lifetime)
    assert not alone.stats["reports_withdrawn"]


# -- what others report


def test_an_alert_of_another_member_is_counted_once_and_passed_on() -> None:
    alone = Alone(5)
    alert = Alert(at(1), alone.member(2), Status.DOWN, alone.rings(2, observer=1))
    alone.hears(alerts=(alert,))
    alone.hears(alerts=(alert,))
    alone.run(5.0)
    assert alone.alerted == [alert]
    assert not any(batch.alerts for batch in alone.received_by(at(1))), "it has sent it"
    assert [batch.alerts for batch in alone.received_by(at(3))] == [(alert,)]


def test_combined_alerts_are_reported_to_the_application_by_observer() -> None:
    alone = Alone(5)
    alone.hears(alerts=(alone.down(2),))
    assert [alert.observer for alert in alone.alerted] == list(dict.fromkeys(alone.view.observers(at(2))))
    assert sum(alert.rings for alert in alone.alerted) == ALL


def test_an_invalid_alert_is_rejected_and_counted() -> None:
    alone = Alone(5)
    alone.hears(alerts=(Alert(at(1), named(1), Status.DOWN, 1), Alert(at(99), named(2), Status.UP, 1)))
    alone.hears(alerts=(Alert(at(1), named(3), Status.DOWN, 1),))
    assert alone.stats["rejected:alert_about_non_member"] == 2
    assert alone.stats["rejected:alert_of_non_member"] == 1
    assert not alone.alerted
    assert not alone.epoch.gossip.count


def test_a_member_that_all_observers_report_is_to_be_removed() -> None:
    alone = Alone()
    alone.hears(alerts=(alone.down(3),))
    proposal = alone.epoch.agreement.proposal
    assert proposal is not None
    assert [removal.endpoint for removal in proposal.removed] == [at(3)]
    assert alone.epoch.agreement.instance.voted == (FAST, proposal.digest)
    assert alone.stats["epoch_resets_proposed"] == 0


def test_a_member_without_a_vote_proposes_nothing() -> None:
    alone = Alone(10, voters=5, me=9)
    alone.hears(alerts=(alone.down(3),))
    assert alone.epoch.agreement.proposal is None


def test_more_failures_than_a_majority_tolerates_are_an_epoch_reset() -> None:
    alone = Alone()
    alone.stats["epoch_resets_proposed"] = 5
    alone.hears(alerts=tuple(alone.down(number) for number in range(1, 6)))
    proposal = alone.epoch.agreement.proposal
    assert proposal is not None
    assert proposal.size == 0
    assert alone.stats["epoch_resets_proposed"] == 6


@pytest.mark.parametrize(("age", "resets"), [(0.9, False), (1.0, True)])
def test_joiners_that_are_never_admitted_leave_room_for_others(
    age: float, resets: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process that only one observer reaches may start again and again for days."""
    room = 10 * memory_size.of_joiner(named(1))
    monkeypatch.setattr(module, "CutDetector", partial(CutDetector, room=room))
    alone = Alone()
    for number in range(6):
        alone.hears(alerts=(Alert(None, named(number), Status.UP, 1),))
    assert alone.epoch.agreement.proposal is None, "they may all be on their way"
    alone.hears(age * CROWDED_AFTER, alerts=(Alert(None, named(7), Status.UP, 1),))
    proposal = alone.epoch.agreement.proposal
    assert (proposal is not None) is resets
    if proposal is not None:
        assert proposal.size == 0


def test_inferred_reports_are_counted() -> None:
    """Two members fail together, so neither of them reports the other one."""
    alone = Alone(5)
    alone.hears(alerts=(alone.down(1, ALL & ~alone.rings(1, 2)), alone.down(2, ALL & ~alone.rings(2, 1))))
    assert alone.epoch.agreement.proposal is not None
    assert alone.stats["implicit_alerts"] == (alone.rings(1, 2) | alone.rings(2, 1) << LAN.k).bit_count()


def test_a_proposal_that_is_not_decided_loses_the_quorum() -> None:
    alone = Alone()
    alone.hears(0.0, alerts=(alone.down(3),))
    alone.run(LAN.quorum_timeout - 0.1)
    assert not alone.epoch.quorum_lost
    alone.run(LAN.quorum_timeout)
    assert alone.epoch.quorum_lost


def test_the_decision_ends_the_epoch() -> None:
    alone = Alone()
    assert alone.epoch.grants_leases
    alone.hears(alerts=(alone.down(3),))
    assert not alone.epoch.grants_leases, "it has voted"
    cut = alone.epoch.agreement.proposal
    assert cut is not None
    alone.hears(votes=(Vote(FAST, cut.digest, ALL),))
    assert alone.epoch.decided is cut
    alone.epoch.wake(60.0)
    assert not alone.stats["classic_rounds"]
    assert not alone.epoch.quorum_lost
    alone.hears(60.0, alerts=(alone.down(4),))
    assert alone.epoch.agreement.proposal is cut


def test_a_member_grants_leases_until_it_votes_or_knows_the_decision() -> None:
    assert not Alone(10, voters=5, me=9).epoch.grants_leases
    alone, cut = Alone(), Cut.of((), [named(1)])
    alone.hears(prepares=(Prepare(Rank(2, 1)),))
    assert alone.epoch.grants_leases, "a promise is not a vote"
    alone.hears(proposals=(cut,), votes=(Vote(FAST, cut.digest, ALL & ~1),))
    assert alone.epoch.decided is cut
    assert not alone.epoch.grants_leases


# -- members between the watermarks


def test_an_unstable_member_is_reported_by_all_its_observers_after_a_while() -> None:
    alone = Alone()
    subject = alone.subject
    mine = alone.rings(subject)
    alone.hears(0.0, alerts=(alone.down(subject, sum(others_than(mine)[:5])),))
    assert alone.epoch.agreement.proposal is None
    alone.run(LAN.reinforcement_timeout - 0.01)
    assert alone.stats["reinforcements"] == 0
    alone.run(LAN.reinforcement_timeout + 1.0)
    assert alone.stats["reinforcements"] == 1
    assert alone.alerted[-1] == Alert(at(0), alone.member(subject), Status.DOWN, mine, AlertReason.REINFORCED)


def test_an_unstable_joiner_is_probed_before_it_is_reported() -> None:
    alone = Alone()
    joiner = next(one for one in map(named, range(99)) if ring_bits(alone.view.subjects(one.endpoint), at(0)))
    mine = ring_bits(alone.view.subjects(joiner.endpoint), at(0))
    alone.hears(0.0, alerts=(Alert(None, joiner, Status.UP, sum(others_than(mine)[:4])),))
    alone.run(LAN.reinforcement_timeout)
    assert alone.joiners == [joiner]
    assert len(alone.epoch.batch) == 0


def test_an_unstable_joiner_delays_a_removal_for_a_moment_only() -> None:
    alone, joiner = Alone(), named(1)
    alone.hears(0.0, alerts=(Alert(None, joiner, Status.UP, FEW),))
    alone.run(1.0)
    assert alone.stats["joiners_expired"] == 0, "nothing waits for it"
    alone.hears(1.0, alerts=(alone.down(3),))
    assert alone.epoch.agreement.proposal is None
    alone.run(1.0 + LAN.batch_max_delay - 0.01)
    alone.hears(1.0 + LAN.batch_max_delay - 0.01, alerts=(Alert(None, joiner, Status.UP, 2 * FEW),))
    assert alone.epoch.agreement.proposal is None
    alone.run(1.0 + LAN.batch_max_delay)
    assert alone.stats["joiners_expired"] == 1
    proposal = alone.epoch.agreement.proposal
    assert proposal is not None
    assert (len(proposal.removed), len(proposal.joined)) == (1, 0)


def test_an_unstable_member_is_not_expired_like_a_joiner() -> None:
    alone = Alone()
    alone.hears(0.0, alerts=(alone.down(3), alone.down(4, ALL >> 5)))
    alone.run(2 * LAN.batch_max_delay)
    assert alone.epoch.agreement.proposal is None
    assert not alone.stats["joiners_expired"]


# -- the quorum


def test_gossip_of_others_shows_that_they_are_reached() -> None:
    for heard in (1, 3):
        alone = Alone(10)
        alone.epoch.alert(alone.member(1), Status.DOWN, ALL, 1.0)
        alone.run(0.9 + LAN.quorum_timeout)
        for number in range(1, 1 + heard):
            alone.hears(0.9 + LAN.quorum_timeout, sender=number)
        alone.run(1.0 + LAN.quorum_timeout)
        assert alone.epoch.quorum_lost is (heard < 3), "a third of nine"


def test_a_restarted_member_probes_all_voters_until_a_majority_answers() -> None:
    alone = Alone(5)
    alone.epoch.await_majority(1.0)
    assert alone.epoch.quorum_lost
    assert alone.epoch.awaits_majority
    alone.run(1.0)
    assert {to for _, to in alone.probed(numbered=True)} == {at(number) for number in range(1, 5)}
    alone.epoch.on_member_ack(at(1), quorum_lost=True, now=1.1)
    assert alone.epoch.awaits_majority
    alone.epoch.on_member_ack(at(2), quorum_lost=True, now=1.1)
    assert not alone.epoch.awaits_majority


def test_a_member_without_a_vote_learns_from_others_that_the_quorum_is_lost() -> None:
    alone = Alone(10, voters=5, me=9)
    alone.epoch.on_member_ack(at(8), quorum_lost=False, now=0.0)
    alone.run(LAN.quorum_timeout)
    assert not alone.epoch.quorum_lost
    alone.epoch.on_member_ack(at(8), quorum_lost=True, now=20.0)
    alone.run(20.0 + LAN.quorum_timeout)
    assert alone.epoch.quorum_lost


def test_a_voter_does_not_doubt_its_quorum_because_another_member_does() -> None:
    alone = Alone(5)
    alone.epoch.on_member_ack(at(1), quorum_lost=True, now=0.0)
    alone.run(2 * LAN.quorum_timeout)
    assert not alone.epoch.quorum_lost


def test_a_cluster_has_ended_when_other_processes_answer_for_most_voters() -> None:
    alone = Alone(3)
    for number in (1, 2):
        assert not alone.epoch.cluster_ended
        alone.epoch.on_outsider_ack(at(number), OTHER, 0, 1.0)
    alone.run(1.0)
    (asked,) = {sent.message.sequence for _, sent in alone.sent if isinstance(sent.message, Probe)}
    assert len(alone.probed(numbered=True)) == 2
    for number in (1, 2):
        alone.epoch.on_outsider_ack(at(number), OTHER, asked, 1.1)
    assert alone.epoch.cluster_ended
    assert alone.epoch.quorum_lost


# -- voters look for themselves


def test_voters_report_members_that_do_not_answer_them_and_when_they_answer_again() -> None:
    alone = Alone(10, voters=5)
    alone.hears(0.0, alerts=(alone.down(7, 1),))
    alone.run(5.0)
    assert at(7) in {to for _, to in alone.probed()}
    index = alone.view.voter_index(at(0))
    assert index is not None
    about = [alert for alert in alone.alerted if alert.subject.endpoint == at(7)]
    silent = Alert(at(0), alone.member(7), Status.UNREACHABLE, 1 << index, AlertReason.SILENT)
    assert about[-1]._replace(subject=silent.subject) == silent
    alone.epoch.on_ack(at(7), OTHER, 5.0)
    alone.epoch.on_ack(at(99), OTHER, 5.0)
    alone.run(5.2)
    assert alone.alerted[-1].revision == 0
    alone.epoch.on_ack(at(7), alone.member(7).node_id, 5.2)
    alone.run(6.0)
    again = [alert for alert in alone.alerted if alert.subject.endpoint == at(7)][-1]
    assert (again.status, again.revision, again.reason) == (Status.UNREACHABLE, 1, AlertReason.UNSTATED)


def test_gossip_of_a_member_shows_that_a_voter_reaches_it() -> None:
    alone = Alone(10, voters=5)
    alone.hears(0.0, alerts=(alone.down(7, 1),))
    alone.run(5.0)
    assert alone.alerted[-1].status is Status.UNREACHABLE
    alone.hears(5.0, sender=7)
    alone.run(6.0)
    again = [alert for alert in alone.alerted if alert.subject.endpoint == at(7)][-1]
    assert again.revision == 1


# -- a crowd of joiners


@pytest.mark.parametrize("size", [1, 3])
def test_a_crowd_is_reported_in_steps_and_sent_in_one_batch(size: int) -> None:
    alone = Alone.first_voter(size)
    crowd = [named(100 + number) for number in range(2 * module.AT_ONCE + 1)]
    alone.epoch.admit(crowd, 1.0)
    assert (len({alert.subject for alert in alone.alerted}), alone.epoch.due) == (
        module.AT_ONCE,
        1.0 + module.PAUSE,
    )
    assert alone.epoch.agreement.proposal is None
    alone.run(1.01)
    assert {alert.subject for alert in alone.alerted} == set(crowd)
    assert alone.epoch.agreement.proposal == (cut := Cut.of((), crowd))
    sent = [(batch.alerts, batch.proposals) for batch in alone.received_by(alone.view.voters[-1])[:1]]
    assert sent == [((), (cut,))] * (size > 1)


def test_the_counters_of_inferred_reports_and_expired_joiners_add_up() -> None:
    alone = Alone(5)
    joiners = tuple(Alert(None, named(number), Status.UP, 1) for number in range(2))
    alone.hears(0.0, alerts=tuple(alert._replace(rings=FEW) for alert in joiners))
    alone.hears(
        0.0, alerts=(alone.down(1, ALL & ~alone.rings(1, 2)), alone.down(2, ALL & ~alone.rings(2, 1)))
    )
    alone.run(LAN.batch_max_delay)
    assert alone.stats["joiners_expired"] == len(joiners)
    assert alone.stats["implicit_alerts"] == alone.epoch.detector.implicit > 0
