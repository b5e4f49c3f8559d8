"""One voter's part in the agreement on a cut, without any other member."""

from dataclasses import replace
from math import inf
from random import Random
from typing import Any

import pytest

from rapid.consensus.quorum import classic_quorum
from rapid.consensus.statements import FAST, NO_RANK, ROUND_LIMIT, Accept, Prepare, Promise, Rank, Vote
from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.delays import PAUSE_PER_LAG
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest, Removal
from rapid.overlay.member import Member
from rapid.protocol.durable import DurableState
from rapid.protocol.epoch import agreement as module
from rapid.protocol.epoch.agreement import (
    CLASSIC_HOLD_UP,
    DIRECT_LIMIT,
    HOLD_UP,
    ROUNDS_AHEAD,
    STAGGERED_COORDINATORS,
    Agreement,
)
from rapid.protocol.gossip import Gossip
from rapid.protocol.messages import GossipBatch
from rapid.settings import Settings
from tests.detection.monitor_harness import queue_up
from tests.protocol.builders import configuration, new_context
from tests.protocol.fakes import named

LAN = Settings.lan()
TIMEOUT, STAGGER = LAN.fast_round_timeout, LAN.coordinator_stagger
JOIN = Cut.of((), [named(1)])
OTHER = Cut.of((), [named(2)])
SECOND = Rank(2, 1)


class Voter:
    """The voter at this place. The member at the place ``learner`` does not vote, and only learns."""

    def __init__(self, size: int = 5, place: int = 0, *, learner: int | None = None) -> None:
        self.view = configuration(size)
        me = self.view.voters[place]
        if learner is not None:
            without = self.view.voters[learner]
            members = [replace(member, votes=member.endpoint != without) for member in self.view.members]
            self.view = Configuration.of(self.view.cluster_id, 1, members, LAN.k)
        self.context = new_context(me, LAN, Random(1), {})
        self.stats = self.context.stats
        self.others = [endpoint for endpoint in self.view.endpoints if endpoint != me]
        self.sent = []
        self.gossip = Gossip(
            me,
            self.view.cluster_id,
            1,
            self.others,
            LAN.gossip_interval,
            self.context.delays,
            lambda to, batch: self.sent.append((to, batch)),
        )
        self.detector = CutDetector(self.view, LAN.h, LAN.l)
        failures = self.view.voter_count - classic_quorum(self.view.voter_count)
        self.agreement = Agreement(self.context, self.view, self.detector, self.gossip, failures)

    def hears(self, now: float = 0.0, **what: object) -> bool:
        batch = GossipBatch(self.others[0], self.view.cluster_id, 1)
        for name, value in what.items():
            setattr(batch, name, value)
        began = self.agreement.receive(batch, now)
        self.agreement.respond(now)
        return began

    @property
    def known(self) -> GossipBatch:
        """All that it has passed on to its neighbours."""
        return self.gossip.full_state(complete=False)

    def removal(self, *places: int) -> Cut:
        members = map(self.view.member, (self.view.voters[place] for place in places))
        return Cut.of([Removal(member.endpoint, member.node_id) for member in members if member is not None])

    def fail(self, *places: int) -> None:
        """All observers report these voters as failed."""
        for removal in self.removal(*places).removed:
            subject = Member(removal.endpoint, removal.node_id)
            self.detector.add(Alert(None, subject, Status.DOWN, (1 << LAN.k) - 1))


def bits(*places: int) -> int:
    return sum(1 << place for place in places)


# -- proposals


@pytest.mark.parametrize("place", [0, 3])
def test_a_proposal_is_a_vote_in_the_fast_round_and_sets_a_time_for_the_next_one(place: int) -> None:
    voter = Voter(place=place)
    voter.agreement.propose(JOIN, 7.0)
    assert voter.agreement.proposal is JOIN
    assert voter.known.proposals == (JOIN,)
    assert voter.known.votes == (Vote(FAST, JOIN.digest, bits(place)),)
    earliest = 7.0 + TIMEOUT + place * STAGGER
    assert earliest <= voter.agreement.due <= earliest + STAGGER


def test_a_proposal_of_another_member_sets_a_time_for_the_next_round_as_well() -> None:
    voter = Voter()
    assert voter.agreement.due == inf
    voter.hears(7.0, proposals=(JOIN,))
    assert voter.agreement.proposal is None
    assert voter.known.proposals == (JOIN,)
    assert 7.0 + TIMEOUT <= voter.agreement.due <= 7.0 + TIMEOUT + STAGGER
    due = voter.agreement.due
    voter.hears(7.9, proposals=(OTHER,))
    assert voter.agreement.due == due, "later ones do not postpone it"


def test_a_member_without_a_vote_begins_no_round() -> None:
    learner = Voter(learner=0)
    learner.hears(proposals=(JOIN,), prepares=(Prepare(SECOND),))
    learner.hears(votes=(Vote(FAST, JOIN.digest, bits(0)), Vote(FAST, OTHER.digest, bits(1, 2))))
    assert learner.agreement.due == inf
    assert learner.agreement.decided is None


def test_the_decision_is_known_once_its_contents_are() -> None:
    voter = Voter()
    voter.hears(votes=(Vote(FAST, JOIN.digest, bits(1, 2, 3, 4)),))
    assert voter.agreement.instance.decided == JOIN.digest
    assert voter.agreement.decided is None
    voter.hears(proposals=(JOIN,))
    assert voter.agreement.decided is JOIN


def test_a_cut_that_the_voters_could_not_have_agreed_on_is_rejected() -> None:
    voter = Voter()
    unknown = Cut.of([Removal(named(9).endpoint, named(9).node_id)])
    majority, minority = voter.removal(1, 2, 3), voter.removal(1, 2)
    voter.hears(proposals=(unknown, majority, minority))
    assert voter.stats["rejected:inapplicable_proposal"] == 2
    assert list(voter.agreement.proposals) == [minority.digest]
    assert not voter.agreement.adopt(majority)
    assert not voter.agreement.adopt(unknown)
    assert voter.agreement.decided is None


def test_a_reported_decision_is_adopted_unless_it_contradicts_the_votes() -> None:
    voter = Voter()
    assert voter.agreement.adopt(JOIN)
    assert voter.agreement.decided is JOIN
    assert voter.agreement.adopt(JOIN)
    assert not voter.agreement.adopt(OTHER)
    assert voter.agreement.decided is JOIN


@pytest.mark.parametrize("limit", ["number", "memory"])
def test_few_proposals_of_peers_are_kept_and_twice_as_many_that_a_coordinator_has_picked(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cuts = [Cut.of((), [named(100 + number)]) for number in range(7)]
    if limit == "number":
        monkeypatch.setattr(module, "PROPOSALS", 2)
    else:
        monkeypatch.setattr(module, "PROPOSALS_ROOM", 2 * memory_size.of_cut(cuts[0]))
    voter = Voter()
    for cut in cuts[:3]:
        voter.hears(proposals=(cut, cut))
    assert list(voter.agreement.proposals) == [cut.digest for cut in cuts[:2]]
    assert voter.stats["dropped:proposal"] == 2
    accepts = tuple(Accept(Rank(2 + number, 1), cut.digest) for number, cut in enumerate(cuts[2:5]))
    voter.hears(accepts=accepts)
    voter.hears(proposals=tuple(cuts[2:5]))
    assert len(voter.agreement.proposals) == 4
    voter.agreement.propose(cuts[6], 0.0)
    assert cuts[6].digest in voter.agreement.proposals, "a member keeps its own"


def test_the_contents_of_a_decision_are_kept_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "PROPOSALS", 1)
    voter = Voter()
    voter.hears(proposals=(OTHER, JOIN), votes=(Vote(FAST, JOIN.digest, bits(1, 2, 3, 4)),))
    assert voter.agreement.decided is None
    voter.hears(proposals=(JOIN,))
    assert voter.agreement.decided is JOIN


# -- after a restart


def durable(
    voter: Voter, promised: Rank, voted: tuple[Rank, CutDigest | None], proposal: Cut | None
) -> DurableState:
    return DurableState(voter.context.member, voter.view, (), promised, voted, proposal)


def test_a_restarted_voter_repeats_its_last_promise_and_vote() -> None:
    voter = Voter()
    voter.agreement.restore(durable(voter, SECOND, (FAST, JOIN.digest), JOIN), 3.0)
    assert voter.known.proposals == (JOIN,)
    assert voter.known.promises == (Promise(SECOND, FAST, JOIN.digest, bits(0)),)
    assert voter.known.votes == (Vote(FAST, JOIN.digest, bits(0)),)
    assert 3.0 + TIMEOUT <= voter.agreement.due <= 3.0 + TIMEOUT + STAGGER


def test_a_restarted_voter_that_had_only_promised_begins_a_round_in_time() -> None:
    voter = Voter()
    voter.agreement.restore(durable(voter, SECOND, (NO_RANK, None), None), 3.0)
    assert voter.known.promises == (Promise(SECOND, NO_RANK, None, bits(0)),)
    assert 3.0 + TIMEOUT <= voter.agreement.due <= 3.0 + TIMEOUT + STAGGER


def test_a_restarted_voter_that_had_promised_nothing_says_nothing() -> None:
    voter = Voter()
    voter.agreement.restore(durable(voter, NO_RANK, (NO_RANK, None), None), 3.0)
    assert not voter.gossip.count
    assert voter.agreement.due == inf


# -- statements of others


def test_a_new_round_of_another_coordinator_is_answered_and_postpones_this_voters_own() -> None:
    voter = Voter()
    voter.agreement.propose(JOIN, 0.0)
    assert voter.hears(0.9, prepares=(Prepare(SECOND),))
    assert voter.known.prepares == (Prepare(SECOND),)
    assert voter.known.promises == (Promise(SECOND, FAST, JOIN.digest, bits(0)),)
    assert 0.9 + TIMEOUT <= voter.agreement.due <= 0.9 + TIMEOUT + STAGGER
    due = voter.agreement.due
    assert not voter.hears(1.0, prepares=(Prepare(SECOND),)), "it is known"
    assert voter.agreement.due == due


def test_a_voter_without_a_proposal_begins_no_round_after_that_of_another() -> None:
    voter = Voter()
    assert voter.hears(prepares=(Prepare(SECOND),))
    assert voter.agreement.due == inf


def test_what_others_say_is_passed_on_without_what_was_known() -> None:
    voter = Voter()
    first: dict[str, Any] = {
        "proposals": (OTHER,),
        "prepares": (Prepare(Rank(3, 2)),),
        "promises": (Promise(SECOND, FAST, OTHER.digest, bits(1)),),
        "accepts": (Accept(SECOND, JOIN.digest),),
        "votes": (Vote(SECOND, JOIN.digest, bits(1)),),
    }
    voter.hears(**first)
    digest, count = voter.gossip.digest, voter.gossip.count
    voter.hears(**first)
    assert (voter.gossip.digest, voter.gossip.count) == (digest, count)
    voter.hears(
        promises=(Promise(SECOND, FAST, OTHER.digest, bits(1, 2)),),
        votes=(Vote(SECOND, JOIN.digest, bits(1, 3)),),
    )
    assert voter.gossip.count == count + 2
    assert voter.known.promises[0] == Promise(SECOND, FAST, OTHER.digest, bits(1, 2))
    assert voter.known.accepts == (Accept(SECOND, JOIN.digest),)
    assert voter.known.votes == (Vote(SECOND, JOIN.digest, bits(1, 3)),)
    entries = [entry for entry, _ in voter.gossip._log[-2:]]
    assert entries == [Promise(SECOND, FAST, OTHER.digest, bits(2)), Vote(SECOND, JOIN.digest, bits(3))]
    own = [entry for entry, source in voter.gossip._log if source != voter.others[0]]
    assert own == [Promise(Rank(3, 2), NO_RANK, None, bits(0))], "nothing else goes back there"


def test_a_voter_votes_for_the_pick_of_a_coordinator_once_it_has_its_contents() -> None:
    voter = Voter()
    voter.hears(accepts=(Accept(SECOND, JOIN.digest),))
    assert not voter.known.votes
    voter.hears(proposals=(JOIN,))
    assert voter.known.votes == (Vote(SECOND, JOIN.digest, bits(0)),)


def test_contradicting_votes_are_counted_and_ignored() -> None:
    voter = Voter()
    voter.hears(votes=(Vote(FAST, JOIN.digest, bits(1, 2)),))
    voter.hears(votes=(Vote(FAST, OTHER.digest, bits(1, 2, 3)),))
    voter.hears(votes=(Vote(FAST, OTHER.digest, bits(1)),))
    assert voter.stats["rejected:conflicting_vote"] == 3
    assert set(voter.known.votes) == {Vote(FAST, JOIN.digest, bits(1, 2)), Vote(FAST, OTHER.digest, bits(3))}


@pytest.mark.parametrize("voters", [0, bits(5), bits(1, 5)])
def test_statements_of_those_that_do_not_vote_are_rejected(voters: int) -> None:
    voter = Voter(5)
    voter.hears(votes=(Vote(FAST, JOIN.digest, voters),), promises=(Promise(SECOND, NO_RANK, None, voters),))
    assert voter.stats["rejected:vote_of_non_voter"] == 2
    assert not voter.gossip.count


@pytest.mark.parametrize(
    ("rank", "plausible"),
    [
        (Rank(1, 1), False),
        (Rank(2, 0), True),
        (Rank(2, 4), True),
        (Rank(2, 5), False),
        (Rank(1 + ROUNDS_AHEAD, 0), True),
        (Rank(2 + ROUNDS_AHEAD, 0), False),
    ],
)
def test_only_plausible_ranks_are_accepted(rank: Rank, plausible: bool) -> None:
    for what in (
        {"prepares": (Prepare(rank),)},
        {"promises": (Promise(rank, NO_RANK, None, bits(1)),)},
        {"accepts": (Accept(rank, JOIN.digest),)},
        {"votes": (Vote(rank, JOIN.digest, bits(1)),)},
    ):
        voter = Voter(5)
        voter.hears(**what)
        voter.hears(**what)
        assert voter.stats["rejected:implausible_rank"] == 2 * (not plausible)
        assert bool(voter.gossip.count) is plausible


def test_a_voter_that_was_away_for_years_takes_part_in_the_rounds_of_the_others() -> None:
    """Those that were left begin a round every 18 seconds."""
    voter = Voter()
    assert voter.hears(prepares=(Prepare(Rank(5 * 365 * 86400 // 18, 1)),))


def test_no_rank_is_beyond_the_last_round() -> None:
    voter = Voter()
    voter.agreement.instance.add_prepare(Prepare(Rank(ROUND_LIMIT - 5, 0)))
    voter.hears(
        accepts=(Accept(Rank(ROUND_LIMIT - 1, 0), JOIN.digest), Accept(Rank(ROUND_LIMIT, 0), JOIN.digest))
    )
    assert [accept.rank.round for accept in voter.known.accepts] == [ROUND_LIMIT - 1]


@pytest.mark.parametrize(
    ("vrank", "digest", "consistent"),
    [
        (NO_RANK, None, True),
        (FAST, JOIN.digest, True),
        (Rank(2, 4), JOIN.digest, True),
        (NO_RANK, JOIN.digest, False),
        (FAST, None, False),
        (Rank(2, 4), None, False),
        (Rank(1, 1), JOIN.digest, False),
        (Rank(2, 5), JOIN.digest, False),
        (Rank(3, 1), JOIN.digest, False),
        (Rank(3, 0), JOIN.digest, True),
    ],
)
def test_a_promise_names_no_vote_or_one_below_its_rank(
    vrank: Rank, digest: CutDigest | None, consistent: bool
) -> None:
    voter = Voter()
    voter.hears(promises=2 * (Promise(Rank(3, 1), vrank, digest, bits(1)),))
    assert voter.stats["rejected:contradicting_promise"] == 2 * (not consistent)
    assert bool(voter.known.promises) is consistent


def test_of_many_ranks_the_highest_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RANKS", 3)
    voter = Voter()
    ranks = [Rank(number, 1) for number in (4, 2, 5, 3, 6)]
    for rank in ranks:
        voter.hears(accepts=(Accept(rank, JOIN.digest),))
    highest = [Rank(number, 1) for number in (4, 5, 6)]
    assert [accept.rank for accept in voter.known.accepts] == highest
    assert sorted(voter.agreement.instance.accepts) == highest
    assert voter.stats["ranks_forgotten"] == 2


# -- this voter's own rounds


def test_a_round_begins_when_nothing_is_decided_in_time_and_each_one_waits_longer() -> None:
    voter = Voter()
    voter.agreement.propose(JOIN, 0.0)
    assert not voter.agreement.wake(voter.agreement.due - 0.01)
    assert not voter.known.prepares
    pauses = []
    for number in range(7):
        now = voter.agreement.due
        assert voter.agreement.wake(now)
        assert voter.known.prepares[-1] == Prepare(Rank(2 + number, 0))
        pauses.append(voter.agreement.due - now)
    for pause, growth in zip(pauses, (2, 4, 8, 16, 16, 16, 16), strict=True):
        assert growth * TIMEOUT <= pause <= growth * (TIMEOUT + STAGGER)
    assert voter.stats["classic_rounds"] == 7


def test_rounds_go_on_however_long_the_quorum_is_lost() -> None:
    voter = Voter()
    voter.agreement.propose(JOIN, 0.0)
    for _ in range(3000):
        now = voter.agreement.due
        assert voter.agreement.wake(now)
        assert 0.0 < voter.agreement.due - now <= 16 * (TIMEOUT + STAGGER)


def test_a_round_is_above_all_that_have_begun_and_at_most_the_last_one() -> None:
    voter = Voter()
    voter.hears(proposals=(JOIN,), prepares=(Prepare(Rank(7, 3)),))
    assert voter.agreement.wake(voter.agreement.due)
    assert voter.known.prepares[-1] == Prepare(Rank(8, 0))
    voter.agreement.instance.add_prepare(Prepare(Rank(ROUND_LIMIT - 2, 1)))
    for _ in range(2):
        assert voter.agreement.wake(voter.agreement.due)
        assert voter.agreement.instance.highest_round == ROUND_LIMIT - 1


def test_no_round_begins_after_the_decision() -> None:
    voter = Voter()
    voter.agreement.propose(JOIN, 0.0)
    voter.hears(votes=(Vote(FAST, JOIN.digest, bits(1, 2, 3)),))
    assert voter.agreement.decided is JOIN
    assert not voter.agreement.wake(100.0)
    assert not voter.known.prepares


def test_the_last_of_many_coordinators_wait_for_random_times_and_not_one_after_the_other() -> None:
    dues = []
    for seed in range(200):
        voter = Voter(40, place=39)
        voter.context.rng.seed(seed)
        voter.agreement.propose(JOIN, 0.0)
        dues.append((voter.agreement.due - TIMEOUT) / STAGGER)
    assert min(dues) >= STAGGERED_COORDINATORS
    assert 0.8 * 5 < max(dues) - STAGGERED_COORDINATORS <= 40 / STAGGERED_COORDINATORS


def test_a_busy_voter_leaves_those_before_it_more_time() -> None:
    """Their messages take as long to arrive."""
    voter = Voter(place=2)
    voter.context.delays.on_timer(-0.1, 0.0)
    voter.agreement.propose(JOIN, 0.0)
    earliest = TIMEOUT + 2 * (STAGGER + PAUSE_PER_LAG * 0.1)
    assert earliest <= voter.agreement.due <= earliest + STAGGER
    voter.hears(0.0, prepares=(Prepare(SECOND),))
    assert earliest <= voter.agreement.due <= earliest + STAGGER
    voter.agreement.wake(now := voter.agreement.due)
    assert voter.agreement.due >= now + 2 * (TIMEOUT + 2 * STAGGER)


# -- when the fast round cannot decide


def test_split_votes_start_the_next_round_at_once_with_the_first_voter() -> None:
    """Of five voters four decide the fast round, and two have voted for each of two cuts."""
    split = (Vote(FAST, JOIN.digest, bits(0, 1)), Vote(FAST, OTHER.digest, bits(2, 3)))
    for place in (0, 4):
        voter = Voter(place=place)
        voter.hears(5.0, proposals=(JOIN, OTHER), votes=split)
        assert voter.agreement.due == 5.0 + place * STAGGER


def test_one_vote_less_leaves_the_fast_round_its_time() -> None:
    voter = Voter(place=4)
    voter.hears(5.0, proposals=(JOIN, OTHER), votes=(Vote(FAST, JOIN.digest, bits(0, 1, 2)),))
    assert voter.agreement.due >= 5.0 + TIMEOUT


def test_silent_voters_count_as_lost_and_are_not_waited_for() -> None:
    voter = Voter(place=4)
    voter.fail(0, 1)
    voter.hears(5.0, proposals=(JOIN,))
    assert voter.agreement.due == 5.0 + 2 * STAGGER


@pytest.mark.parametrize("failed", [[1], [1, 2]])
def test_a_silent_voter_that_has_voted_is_not_counted_twice(failed: list[int]) -> None:
    voter = Voter(place=4)
    voter.fail(*failed)
    voter.hears(
        5.0,
        proposals=(JOIN, OTHER),
        votes=(Vote(FAST, JOIN.digest, bits(1)), Vote(FAST, OTHER.digest, bits(2))),
    )
    assert voter.agreement.due >= 5.0 + TIMEOUT


def test_a_failed_member_without_a_vote_is_none_of_the_silent_voters() -> None:
    voter = Voter(6, place=4, learner=5)
    voter.fail(1)
    member = voter.view.member(next(one.endpoint for one in voter.view.members if not one.votes))
    assert member is not None
    voter.detector.add(Alert(None, Member(member.endpoint, member.node_id), Status.DOWN, (1 << LAN.k) - 1))
    assert len(voter.detector.failing) == 2
    voter.hears(5.0, proposals=(JOIN,))
    assert voter.agreement.due >= 5.0 + TIMEOUT


def test_a_cut_that_removes_more_voters_than_the_fast_round_tolerates_needs_a_classic_one() -> None:
    for going, due in ((1, 5.0 + TIMEOUT), (2, 5.0 + STAGGER)):
        voter = Voter(place=3)
        voter.agreement.propose(voter.removal(*range(going)), 5.0)
        assert due <= voter.agreement.due < due + (4 - going) * STAGGER


def test_a_busy_voter_leaves_the_first_coordinator_more_time() -> None:
    voter = Voter(place=1)
    voter.context.delays.on_timer(4.9, 5.0)
    split = (Vote(FAST, JOIN.digest, bits(0, 2)), Vote(FAST, OTHER.digest, bits(3, 4)))
    voter.hears(5.0, proposals=(JOIN, OTHER), votes=split)
    assert voter.agreement.due == pytest.approx(5.0 + STAGGER + PAUSE_PER_LAG * 0.1)


def test_only_the_first_classic_round_begins_early() -> None:
    split = (Vote(FAST, JOIN.digest, bits(1, 2)), Vote(FAST, OTHER.digest, bits(3, 4)))
    voter = Voter()
    voter.hears(5.0, proposals=(JOIN, OTHER), votes=split)
    assert voter.agreement.wake(5.0)
    voter.agreement.respond(5.1)
    assert voter.agreement.due >= 5.0 + 2 * TIMEOUT
    other = Voter()
    other.hears(5.0, proposals=(JOIN, OTHER), prepares=(Prepare(SECOND),), votes=split)
    assert other.agreement.due >= 5.0 + TIMEOUT, "another coordinator has begun"


# -- while leases wait for the decision

FEW, T = LAN.full_mesh_limit, LAN.lease


def leasing(size: int, place: int, lag: float = 0.0) -> Voter:
    voter = Voter(size, place)
    voter.context.lease.until = 7.0 + T
    voter.context.delays.lag = lambda now: lag + 0 * now
    return voter


@pytest.mark.parametrize(("voters", "hops"), [(22, 2), (31, 2), (32, 3), (64, 4)])
def test_a_fast_round_gets_more_time_among_more_voters(voters: int, hops: int) -> None:
    voter = leasing(voters, 0)
    voter.agreement.propose(JOIN, 7.0)
    assert voter.agreement.due == pytest.approx(7.0 + hops * HOLD_UP * T)


@pytest.mark.parametrize(("size", "lag"), [(FEW, 0.0), (FEW + 1, 0.0), (FEW + 1, 0.01)])
@pytest.mark.parametrize(("voted", "turns"), [((), 1), ((4,), 1), ((1,), 2), ((0, 2), 3)])
def test_those_that_have_voted_take_turns_to_end_a_fast_round(size, lag, voted, turns) -> None:
    voter = leasing(size, 3, lag)
    voter.agreement.propose(JOIN, 7.0)
    voter.hears(7.01, votes=(Vote(FAST, JOIN.digest, bits(3, *voted)),))
    turn = HOLD_UP * T if size == FEW else 2 * HOLD_UP * T + voter.context.delays.gossip_pause(7.0)
    assert voter.agreement.due == pytest.approx(7.0 + turns * turn)


@pytest.mark.parametrize("lag", [0.0, 0.01])
def test_the_first_classic_round_is_hurried_too_and_later_ones_are_not(lag: float) -> None:
    voter = leasing(FEW, 3, lag)
    voter.agreement.propose(JOIN, 7.0)
    voter.hears(7.01, prepares=(Prepare(SECOND),))
    wait = (HOLD_UP + CLASSIC_HOLD_UP) * T + voter.context.delays.gossip_pause(7.0)
    assert voter.agreement.due == pytest.approx(7.01 + wait)
    voter.hears(7.02, prepares=(Prepare(Rank(3, 1)),))
    assert voter.agreement.due >= 7.02 + TIMEOUT


def test_a_voter_that_still_grants_leases_hurries_no_round() -> None:
    voter = leasing(FEW, 3)
    voter.hears(7.0, proposals=(JOIN,))
    assert voter.agreement.due >= 7.0 + TIMEOUT


@pytest.mark.parametrize("size", [FEW, 100])
def test_a_busy_voter_sends_its_vote_at_once(size) -> None:
    voter = leasing(size, 3, lag=1.0)
    voter.agreement.propose(JOIN, 7.0)
    assert voter.gossip.due == 7.0


@pytest.mark.parametrize(
    ("size", "failed", "left", "votes"),
    [(FEW, 6, False, True), (25, 6, False, True), (25, 7, False, False), (25, 7, True, True)],
)
def test_many_voters_abstain_from_a_fast_round_that_too_few_are_left_for(size, failed, left, votes) -> None:
    voter = leasing(size, 0)
    gone = [voter.view.member(one) for one in voter.others[:failed]]
    cut = Cut.of([Removal(one.endpoint, one.node_id, left) for one in gone])
    voter.hears(7.0, proposals=(JOIN, OTHER))
    voter.agreement.propose(cut, 7.0)
    instance = voter.agreement.instance
    assert (instance.voted == (FAST, cut.digest)) is votes
    voter.agreement.wake(due := voter.agreement.due)
    voter.hears(due, promises=(Promise(instance.promised, NO_RANK, None, (1 << size) - 2),))
    assert instance.voted == (Rank(2, 0), cut.digest)


@pytest.mark.parametrize(("size", "is_direct"), [(DIRECT_LIMIT, True), (DIRECT_LIMIT + 1, False)])
def test_a_coordinator_among_many_sends_its_round_to_each_voter(size, is_direct) -> None:
    voter = leasing(size, 3)
    voter.agreement.propose(JOIN, 7.0)
    assert (voter.sent, voter.agreement.led) == ([], [])
    voter.agreement.wake(voter.agreement.due)
    assert [to for to, _ in voter.sent] == voter.agreement.led
    assert sorted(voter.agreement.led) == sorted(voter.others) * is_direct
    assert all(batch.prepares and batch.proposals == (JOIN,) for _, batch in voter.sent)
    voter.hears(20.0, prepares=(Prepare(Rank(3, 1)),))
    assert bool(voter.agreement.led) is is_direct, "they still wait for its decision"


def test_a_voter_among_many_answers_the_coordinator_directly() -> None:
    voter = leasing(FEW + 1, 3)
    voter.hears(7.0, prepares=(Prepare(SECOND),))
    assert [(to, len(batch.promises)) for to, batch in voter.sent] == [(voter.view.voters[1], 1)]
    assert voter.agreement.led == []


def test_a_voter_that_missed_the_prepare_of_a_round_starts_a_higher_one() -> None:
    voter = leasing(FEW, 3)
    voter.hears(7.0, proposals=(JOIN,), accepts=(Accept(Rank(2, 4), JOIN.digest),))
    voter.agreement.respond(7.0)
    assert voter.agreement.wake(due := voter.agreement.due)
    assert voter.agreement.instance.promised == Rank(3, 3)
    assert voter.agreement.due > due


# -- overload


def overloaded(size):
    voter = Voter(size)
    queue_up(voter.context.delays, 1.0, 0.0)
    voter.agreement.propose(JOIN, 0.0)
    return voter


@pytest.mark.parametrize(("size", "factor"), [(5, 1), (60, 12)])
def test_many_voters_behind_queues_give_the_fast_round_more_time(size, factor):
    assert 0 <= overloaded(size).agreement.due - factor * TIMEOUT <= STAGGER
