"""One agreement: acceptor, coordinator and learner of one member in one epoch."""

from collections.abc import Hashable, Mapping

from rapid.consensus.quorum import classic_quorum, fast_quorum, tolerance
from rapid.consensus.statements import FAST, NO_RANK, Accept, Prepare, Promise, Rank, Vote
from rapid.overlay.cut import CutDigest

type Statement = Prepare | Promise | Accept | Vote
type LastVote = tuple[Rank, CutDigest | None]


class Instance:
    """One member's part in the agreement of ``n`` voters on one value.

    ``me`` is its index among the voters; None for a member that does not vote, and only learns.

    The ``add_*`` methods record a statement and return its new part: a bool, or for votes and promises a
    bitmap of the new voters. This member's own statements count at once and are queued in
    ``pending_messages``. ``decided`` is set once and never changes. Values are identified by digests. A
    member votes only for a value whose contents it holds (:meth:`learn`), so the contents of a decided value
    are never lost.
    """

    __slots__ = (
        "_bit",
        "_bodies",
        "_picked",
        "accepts",
        "conflicts",
        "decided",
        "decided_rank",
        "me",
        "n",
        "preferred",
        "prepares",
        "promised",
        "promises",
        "pending_messages",
        "voted",
        "votes",
    )

    def __init__(self, n: int, me: int | None) -> None:
        self.n: int = n
        self.me: int | None = me
        self.promised: Rank = NO_RANK
        self.voted: LastVote = (NO_RANK, None)
        self.preferred: CutDigest | None = None
        self.votes: dict[Rank, dict[CutDigest, int]] = {}
        self.promises: dict[Rank, dict[LastVote, int]] = {}
        self.prepares: dict[Rank, None] = {}
        self.accepts: dict[Rank, CutDigest] = {}
        self.pending_messages: list[Statement] = []
        self.decided: CutDigest | None = None
        self.decided_rank: Rank = NO_RANK
        self.conflicts: int = 0
        """The number of votes and promises ignored because they contradicted the same member's earlier
        one."""
        self._bit = 0 if me is None else 1 << me
        self._bodies: dict[CutDigest, None] = {}
        self._picked: dict[Rank, bool] = {}

    # -- this member's own actions

    def learn(self, digest: CutDigest) -> None:
        """Record that this member holds the value's contents, and take the steps that waited for them."""
        if digest in self._bodies:
            return
        self._bodies[digest] = None
        for rank, accepted in sorted(self.accepts.items()):
            if accepted == digest:
                self._consider(rank, digest)
        for rank in sorted(self._picked):
            self._pick(rank)

    def propose(self, digest: CutDigest) -> None:
        """Vote for a value in the fast round, unless this member has already voted or made a promise."""
        self.preferred = digest
        self.learn(digest)
        if self.me is not None and self.voted[0] == NO_RANK and self.promised <= FAST:
            self._vote(FAST, digest)

    def coordinate(self, round_number: int) -> None:
        """Begin a classic round, unless a higher rank was promised."""
        assert self.me is not None, "only a voter coordinates"
        rank = Rank(round_number, self.me)
        if round_number <= FAST.round or rank <= self.promised or rank in self._picked:
            return
        self._picked[rank] = False
        self.pending_messages.append(Prepare(rank))
        self.prepares[rank] = None
        self._promise(rank)

    def restore(self, promised: Rank, voted: LastVote) -> None:
        """Restore this voter's last promise and vote after a restart.

        The value's contents must be known (:meth:`learn`). Both statements are sent again, since they may
        have reached nobody.
        """
        self.promised, self.voted = promised, voted
        if promised.round > FAST.round:
            self.prepares[promised] = None  # later rounds must be numbered above it
        if voted[0] < promised:
            promise = Promise(promised, voted[0], voted[1], self._bit)
            self.pending_messages.append(promise)
            self.add_promise(promise)
        if voted[1] is not None:
            vote = Vote(voted[0], voted[1], self._bit)
            self.pending_messages.append(vote)
            self.add_vote(vote)

    # -- statements of any member

    def add_prepare(self, prepare: Prepare) -> bool:
        if prepare.rank in self.prepares:
            return False
        self.prepares[prepare.rank] = None
        if prepare.rank > self.promised:
            self._promise(prepare.rank)
        return True

    def add_promise(self, promise: Promise) -> int:
        """Count a promise, and return the new voters as a bitmap."""
        counted = self.promises.setdefault(promise.rank, {})
        last = (promise.vrank, promise.digest)
        new = self._count_once(counted, last, promise.voters)
        if new:
            counted[last] = counted.get(last, 0) | new
            self._pick(promise.rank)
        return new

    def add_accept(self, accept: Accept) -> bool:
        known = self.accepts.get(accept.rank)
        if known is not None:
            self.conflicts += known != accept.digest
            return False
        self.accepts[accept.rank] = accept.digest
        self._consider(accept.rank, accept.digest)
        return True

    def add_vote(self, vote: Vote) -> int:
        """Count a vote, decide if it completes a quorum, and return the new voters as a bitmap."""
        counted = self.votes.setdefault(vote.rank, {})
        new = self._count_once(counted, vote.digest, vote.voters)
        if new:
            counted[vote.digest] = total = counted.get(vote.digest, 0) | new
            if self.decided is None and total.bit_count() >= self._quorum(vote.rank):
                self.decided = vote.digest
                self.decided_rank = vote.rank
        return new

    def forget(self, rank: Rank) -> None:
        """Discard the statements of a classic rank that higher ones have replaced.

        This member's own promise and vote are kept, so that its later statements do not contradict them.
        """
        for group in (self.votes, self.promises, self.prepares, self.accepts, self._picked):
            group.pop(rank, None)

    # -- the state of the rounds

    @property
    def highest_round(self) -> int:
        """The highest round that is known to have begun."""
        return max((rank.round for rank in self.prepares), default=FAST.round)

    def fast_round_lost(self, silent: int = 0) -> bool:
        """Return whether no value can reach a fast quorum any more, however the others vote.

        ``silent`` is a bitmap of members that have probably failed, and will not vote.
        """
        counted = self.votes.get(FAST, {})
        voted = 0
        for voters in counted.values():
            voted |= voters
        best = max((voters.bit_count() for voters in counted.values()), default=0)
        return best + self.n - (voted | silent).bit_count() < fast_quorum(self.n)

    # -- helpers

    def _quorum(self, rank: Rank) -> int:
        return fast_quorum(self.n) if rank == FAST else classic_quorum(self.n)

    def _count_once[Key: Hashable](self, counted: Mapping[Key, int], key: Key, voters: int) -> int:
        """Return the bitmap of those ``voters`` that have not yet been counted in this round.

        A voter that has already made a different choice is left out, and counted in ``conflicts``.
        """
        elsewhere = 0
        for other, bits in counted.items():
            if other != key:
                elsewhere |= bits
        self.conflicts += (voters & elsewhere).bit_count()
        return voters & ~elsewhere & ~counted.get(key, 0)

    def _promise(self, rank: Rank) -> None:
        """Promise to ignore lower ranks. A non-voter only records the rank."""
        self.promised = rank
        if self.me is None:
            return
        promise = Promise(rank, self.voted[0], self.voted[1], self._bit)
        self.pending_messages.append(promise)
        self.add_promise(promise)

    def _consider(self, rank: Rank, digest: CutDigest) -> None:
        """Vote for a coordinator's value, unless this member promised a later round or lacks the value."""
        if self.me is None:
            return
        if rank >= self.promised and rank > self.voted[0] and digest in self._bodies:
            self._vote(rank, digest)

    def _vote(self, rank: Rank, digest: CutDigest) -> None:
        self.promised = max(self.promised, rank)
        self.voted = (rank, digest)
        vote = Vote(rank, digest, self._bit)
        self.pending_messages.append(vote)
        self.add_vote(vote)

    def _pick(self, rank: Rank) -> None:
        """Pick the value of a round that this member coordinates, once a majority has promised."""
        if self._picked.get(rank, True):
            return
        promises = self.promises.get(rank, {})
        if sum(voters.bit_count() for voters in promises.values()) < classic_quorum(self.n):
            return
        digest = pick_value(self.n, promises)
        if digest is None:
            digest = self.preferred if self.preferred is not None else min(self._bodies, default=None)
        if digest is None:
            return  # no value is known yet; learn() calls this again
        self._picked[rank] = True
        accept = Accept(rank, digest)
        self.pending_messages.append(accept)
        self.add_accept(accept)


def pick_value(n: int, promises: Mapping[LastVote, int]) -> CutDigest | None:
    """Return the value that a coordinator must pick, or None if it is free (Fast Paxos, phase 2a).

    Among the votes at the highest rank it is the only value, or the one with at least |Q| - F votes, because
    only that one may have been chosen. Otherwise any value is safe, and the one with most votes is likeliest
    to win.
    """
    highest = max(vrank for vrank, _ in promises)
    if highest == NO_RANK:
        return None
    values = {
        digest: voters.bit_count()
        for (vrank, digest), voters in promises.items()
        if vrank == highest and digest is not None
    }
    if len(values) == 1:
        return next(iter(values))
    senders = sum(voters.bit_count() for voters in promises.values())
    for digest in sorted(values):
        if values[digest] >= senders - tolerance(n):
            return digest
    return max(sorted(values), key=values.__getitem__)
