"""The agreement on one cut: proposals, the fast round, and the timing of the classic rounds.

``rapid/consensus/`` makes a decision safe, but has no timers. If the votes are split or too many voters have
failed, the fast round never ends, so some voter must start a classic round. If every voter did so after the
same timeout, the coordinators would keep interrupting each other. So the voters take turns in ring order,
with growing delays, and begin as soon as the fast round cannot succeed. This order affects only speed, and
not correctness.

A slow decision can interrupt exclusive work, because a voter stops granting leases once it has voted. So
while leases are in use, classic rounds start after a small fraction of the lease duration. Among up to
``DIRECT_LIMIT`` voters, the coordinator then also contacts each voter directly, because gossip finds few
routes if many have failed unnoticed. Beyond ``full_mesh_limit``, voters abstain from a fast round for which
too few are left, and so grant leases until the second half of the classic round.
"""

from collections.abc import Sequence
from functools import reduce
from math import inf
from operator import or_

from rapid.consensus.instance import Instance, Statement
from rapid.consensus.quorum import tolerance
from rapid.consensus.statements import FAST, NO_RANK, ROUND_LIMIT, Promise, Rank, Vote
from rapid.detection.cut_detector import CutDetector
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.durable import DurableState
from rapid.protocol.gossip import Gossip, GossipEntry
from rapid.protocol.messages import GossipBatch

RANKS = 64
"""The number of highest ranks to keep. Lower ones can no longer win, and without a quorum rounds never
end."""
ROUNDS_AHEAD = 1 << 24
"""The maximum number of rounds that a peer may be ahead; enough for years without a quorum."""
PROPOSALS = 1024
"""The maximum number of proposals accepted from peers. It doubles for those that a coordinator has picked."""
PROPOSALS_ROOM = 64 * 1024 * 1024
"""The memory budget for proposals, in bytes. It doubles for those that a coordinator has picked."""
DOUBLINGS = 4
"""The maximum number of times that the delay before this member's next round doubles."""
STAGGERED_COORDINATORS = 8
"""The number of coordinators with a slot of their own. The others start at random times after them."""
HOLD_UP = 0.02
"""The fraction of a lease for which an undecided fast round may hold up renewals, for each hop of a vote."""
CLASSIC_HOLD_UP = 0.2
"""The fraction of a lease for which the first classic round may hold up renewals, since its coordinator may
fail. It allows for two round trips of a tenth of a lease each."""
DIRECT_LIMIT = 64
"""The most voters to which a coordinator sends its round directly. More connections would delay it."""


class Agreement:
    """One member's part in the consensus of one epoch (paper section 4.3).

    New statements are appended to ``gossip``. A cut that removes more than ``max_failures`` voters as failed
    is rejected, because the others are no quorum. ``due`` is the time at which this member coordinates a
    classic round if nothing is decided by then.
    """

    def __init__(
        self,
        context: Context,
        configuration: Configuration,
        detector: CutDetector,
        gossip: Gossip,
        max_failures: int,
    ) -> None:
        self._settings = context.settings
        self._rng = context.rng
        self._delays = context.delays
        self._stats = context.stats
        self._configuration = configuration
        self._detector = detector
        self._gossip = gossip
        self._max_failures = max_failures
        self.instance: Instance = Instance(configuration.voter_count, configuration.voter_index(context.me))
        self.proposals: dict[CutDigest, Cut] = {}
        """The contents of all known proposals, by digest."""
        self._proposals_size = 0
        self.proposal: Cut | None = None
        """The proposal of this member."""
        self._failed_voters = self._removed_voters = 0
        """The number of voters that this member's proposal removes as failed, and in all."""
        self._ranks: dict[Rank, None] = {}
        self._rounds = 0
        """The number of classic rounds that this member has coordinated."""
        self._lease = context.lease
        self._are_few = configuration.voter_count <= context.settings.full_mesh_limit
        """Whether the voters are one hop apart, and a round costs few messages."""
        self._leads = False
        self._round_at = inf
        self._hurry_at = inf
        self._waits_since = NO_RANK, inf
        """The rank whose round this voter waits for, and since when."""

    @property
    def due(self) -> float:
        """When to coordinate the next classic round; infinite for a non-voter."""
        return min(self._round_at, self._hurry_at)

    @property
    def decided(self) -> Cut | None:
        """The agreed cut, once its digest is decided and its contents are known."""
        digest = self.instance.decided
        return None if digest is None else self.proposals.get(digest)

    @property
    def led(self) -> list[Endpoint]:
        """The voters that this member contacts directly, if it coordinates a classic round.

        This member also sends them the decision.
        """
        voters = self._configuration.voters if self._leads else ()
        return [voter for index, voter in enumerate(voters) if index != self.instance.me]

    def propose(self, cut: Cut, now: float) -> None:
        """Propose this cut, and vote for it in the fast round.

        Beyond ``full_mesh_limit``, a voter abstains if too few voters are left for that round. Its vote would
        only hold up leases during the first half of the classic round.
        """
        self.proposal = cut
        self._failed_voters = self._configuration.voters_failed(cut.removed)
        self._removed_voters = self._configuration.count_voters(removal.endpoint for removal in cut.removed)
        self._store_proposal(cut, None, now)
        if self._are_few or self._failed_voters <= tolerance(self.instance.n):
            self.instance.propose(cut.digest)
        else:
            self.instance.preferred = cut.digest
        self._schedule_round(now)
        self._broadcast_pending(now)

    def restore(self, state: DurableState, now: float) -> None:
        """Restore this voter's promise and vote after a restart."""
        if state.proposal is not None:
            self._store_proposal(state.proposal, None, now)
        if state.promised != NO_RANK:
            self.instance.restore(state.promised, state.voted)
            self._schedule_round(now)
        self._broadcast_pending(now)

    def adopt(self, cut: Cut) -> bool:
        """Adopt a decision that another member reports; False when it contradicts this epoch."""
        if self.instance.decided not in (None, cut.digest) or self._problem(cut):
            return False
        self.proposals[cut.digest] = cut
        self.instance.decided = cut.digest
        return True

    def receive(self, batch: GossipBatch, now: float) -> bool:
        """Merge a peer's proposals and statements; return whether another coordinator has begun a round."""
        source, conflicts, began = batch.sender, self.instance.conflicts, False
        for cut in batch.proposals:
            self._store_proposal(cut, source, now)
        for prepare in batch.prepares:
            if self._is_plausible(prepare.rank) and self.instance.add_prepare(prepare):
                self._gossip.append(prepare, source, now)
                began = True
                self._postpone_round(now)
        for promise in batch.promises:
            valid = self._are_voters(promise.voters) and self._is_consistent(promise)
            if valid and self._is_plausible(promise.rank) and (new := self.instance.add_promise(promise)):
                self._gossip.append(Promise(promise.rank, promise.vrank, promise.digest, new), source, now)
        for accept in batch.accepts:
            if self._is_plausible(accept.rank) and self.instance.add_accept(accept):
                self._gossip.append(accept, source, now)
        for vote in batch.votes:
            valid = self._are_voters(vote.voters) and (vote.rank == FAST or self._is_plausible(vote.rank))
            if valid and (new := self.instance.add_vote(vote)):
                self._gossip.append(Vote(vote.rank, vote.digest, new), source, now)
        if self.instance.conflicts > conflicts:
            self._stats["rejected:conflicting_vote"] += self.instance.conflicts - conflicts
        return began

    def on_flood(self, now: float) -> None:
        """Start the fast round's timeout when the convergecast ends, as all voters now see the votes."""
        if self.proposals:
            self._schedule_round(now)
            self._hurry_round(now)

    def respond(self, now: float) -> None:
        """Gossip this member's promises and votes in response to the statements that it has received."""
        self._broadcast_pending(now)

    def wake(self, now: float) -> bool:
        """Start a classic round if one is due, and return whether it did."""
        if now < self.due or self.decided is not None:
            return False
        self._rounds += 1
        self._stats["classic_rounds"] += 1
        self._round_at = now + self._next_round_delay(now)
        # this voter may have voted in a round whose prepare it has missed
        highest = max(self.instance.highest_round, self.instance.promised.round)
        self.instance.coordinate(min(highest + 1, ROUND_LIMIT - 1))
        self._broadcast_pending(now)
        return True

    def skip_lost_fast_round(self, now: float) -> None:
        """Start a classic round early if split votes or failed voters make the fast round hopeless."""
        instance = self.instance
        if not self.proposals or instance.decided is not None or self._rounds != 0 or instance.me is None:
            return
        silent = 0
        for endpoint in (*self._detector.failing, *(seat.endpoint for seat in self._configuration.seats)):
            index = self._configuration.voter_index(endpoint)
            silent |= 0 if index is None else 1 << index
        # leavers vote unless they have given up, so only a cheap classic round is worth starting for them
        is_cheap = self._are_few and self._gossip.divert is None
        absent = self._removed_voters if is_cheap else self._failed_voters
        lost = instance.fast_round_lost(silent) or absent > tolerance(instance.n)
        if lost and instance.highest_round == FAST.round:
            stagger = self._settings.coordinator_stagger + self._delays.coordinator_pause(now)
            self._round_at = min(self._round_at, now + self._coordinator_position() * stagger)

    # -- helpers

    def _store_proposal(self, cut: Cut, source: Endpoint | None, now: float) -> None:
        """Validate, store and gossip a proposal. Those from peers are dropped beyond the limits."""
        if cut.digest in self.proposals:
            return
        if self._problem(cut) is not None:
            self._stats["rejected:inapplicable_proposal"] += 1
            return
        size = memory_size.of_cut(cut)
        wanted = cut.digest == self.instance.decided or cut.digest in self.instance.accepts.values()
        rooms = 2 if wanted else 1
        full = (
            len(self.proposals) >= rooms * PROPOSALS or self._proposals_size + size > rooms * PROPOSALS_ROOM
        )
        if full and source is not None:
            self._stats["dropped:proposal"] += 1
            return
        self._proposals_size += size
        self.proposals[cut.digest] = cut
        self._gossip.append(cut, source, now)
        self.instance.learn(cut.digest)
        self._schedule_round(now)

    def _broadcast_pending(self, now: float) -> None:
        """Gossip this member's new consensus statements, and reschedule its classic round."""
        pending, self.instance.pending_messages = self.instance.pending_messages, []
        for statement in pending:
            if statement.rank == FAST or self._keep_rank(statement.rank):
                self._gossip.append(statement, None, now)
        if pending and self._lease.is_needed(now):
            self._gossip.flush(now)
            if not self._are_few and self.instance.n <= DIRECT_LIMIT:
                self._send_directly([one for one in pending if one.rank > FAST])
        self._hurry_round(now)
        self.skip_lost_fast_round(now)

    def _send_directly(self, statements: Sequence[Statement]) -> None:
        """Exchange a classic round's statements between its coordinator and each voter, beside the gossip.

        Gossip takes many hops, and finds few ways among voters of which many have failed unnoticed.
        """
        for coordinator in dict.fromkeys(one.rank.coordinator for one in statements):
            entries: list[GossipEntry] = [one for one in statements if one.rank.coordinator == coordinator]
            if (voted := self.instance.voted[1]) in self.proposals:
                entries.append(self.proposals[voted])
            self._leads |= coordinator == self.instance.me
            targets = (
                self.led if coordinator == self.instance.me else [self._configuration.voters[coordinator]]
            )
            self._gossip.send_now(entries, targets)

    def _coordinator_position(self) -> int:
        """Return the number of voters that coordinate before this one, skipping those about to be removed."""
        being_removed = set(self._detector.failing)
        if self.proposal is not None:
            being_removed |= {removal.endpoint for removal in self.proposal.removed}
        own_index = self.instance.me
        assert own_index is not None, "only a voter coordinates"
        indices = map(self._configuration.voter_index, being_removed)
        return own_index - sum(index is not None and index < own_index for index in indices)

    def _next_round_delay(self, now: float) -> float:
        """Seconds until the next round: staggered by position, longer after each round, with jitter."""
        growth: float = 2.0 ** min(self._rounds, DOUBLINGS)
        position = self._coordinator_position()
        if position < STAGGERED_COORDINATORS:
            later = position + self._rng.random()
        else:
            # spread out, because every member answers each round
            spread = self.instance.n / STAGGERED_COORDINATORS
            later = STAGGERED_COORDINATORS + self._rng.random() * spread
        settings = self._settings
        timeout, stagger = settings.fast_round_timeout, settings.coordinator_stagger
        if not self._are_few:
            timeout *= self._delays.patience(now)
        wait = later * stagger + int(later) * self._delays.coordinator_pause(now)
        return growth * (timeout + wait)

    def _hurry_round(self, now: float) -> None:
        """Start the first two classic rounds soon while leases are used: no voter grants one after its vote.

        A round may be waiting for a voter whose failure nobody has noticed. So only the voters that have
        voted take turns as coordinator.
        """
        instance, lease, rank = self.instance, self._lease, self.instance.promised
        self._hurry_at = inf
        if instance.voted[0] == NO_RANK or rank.round > FAST.round + 1 or not lease.is_needed(now):
            return
        assert instance.me is not None, "it has voted"
        if self._gossip.divert is not None:
            return  # the tree passes votes to the root alone, so the other voters cannot tell who has voted
        if self._waits_since[0] != rank:
            self._waits_since = rank, now
        voted = reduce(or_, (voters for votes in instance.votes.values() for voters in votes.values()), 0)
        earlier = (voted & ((1 << instance.me) - 1)).bit_count()
        turn = HOLD_UP * lease.duration
        if not self._are_few:  # votes take several hops
            turn = turn * max(2, instance.n.bit_length() - 3) + self._delays.gossip_pause(now)
        first = (
            turn if rank == FAST else turn + CLASSIC_HOLD_UP * lease.duration + self._delays.gossip_pause(now)
        )
        self._hurry_at = self._waits_since[1] + first + earlier * turn

    def _schedule_round(self, now: float) -> None:
        """Schedule a classic round in case nothing is decided in time."""
        is_collecting = self._gossip.divert is not None and self.proposals  # missing votes are flooded first
        if self.instance.me is not None and not is_collecting:
            self._round_at = min(self._round_at, now + self._next_round_delay(now))

    def _postpone_round(self, now: float) -> None:
        """Delay this member's round to give another coordinator time to finish."""
        if self.instance.me is not None and (self._round_at < inf or self.proposals):
            self._round_at = now + self._next_round_delay(now)

    def _problem(self, cut: Cut) -> str | None:
        """Return the reason why this cut cannot be valid, or None."""
        if self._configuration.voters_failed(cut.removed) > self._max_failures:
            return "it removes members whose votes it needs"
        return self._configuration.problem(cut)

    def _is_plausible(self, rank: Rank) -> bool:
        """Return whether to accept a Paxos ballot (rank): its coordinator exists, and it is not far ahead."""
        limit = min(ROUND_LIMIT - 1, self.instance.highest_round + ROUNDS_AHEAD)
        if FAST.round < rank.round <= limit and rank.coordinator < self.instance.n:
            return self._keep_rank(rank)
        self._stats["rejected:implausible_rank"] += 1
        return False

    def _keep_rank(self, rank: Rank) -> bool:
        """Track a Paxos ballot number (rank), and forget the lowest one if more than ``RANKS`` are tracked.

        Return whether this rank was kept.
        """
        if rank in self._ranks:
            return True
        self._ranks[rank] = None
        if len(self._ranks) <= RANKS:
            return True
        lowest = min(self._ranks)
        del self._ranks[lowest]
        self.instance.forget(lowest)
        self._gossip.forget(lowest)
        self._stats["ranks_forgotten"] += 1
        return lowest != rank

    def _is_consistent(self, promise: Promise) -> bool:
        """Return whether the last vote in a promise is possible: none, or one below the promised rank."""
        vrank = promise.vrank
        voted = vrank == FAST or (vrank.round > FAST.round and vrank.coordinator < self.instance.n)
        if vrank < promise.rank and (voted if promise.digest is not None else vrank == NO_RANK):
            return True
        self._stats["rejected:contradicting_promise"] += 1
        return False

    def _are_voters(self, voters: int) -> bool:
        if voters and voters >> self.instance.n == 0:
            return True
        self._stats["rejected:vote_of_non_voter"] += 1
        return False
