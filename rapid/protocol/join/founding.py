"""Decides whether a joiner that finds no cluster founds one."""

from __future__ import annotations

from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.obstacles import explain_no_founder
from rapid.protocol.join.phases import Asked
from rapid.protocol.messages import JoinReply, JoinRequest, JoinStatus
from rapid.protocol.recovery.roll_call import RollCall
from rapid.settings import Settings


class Founding:
    """The first seed founds the cluster; when several processes are ``expected``, the seeds elect a founder.

    Nobody founds while it has heard of a cluster lately, or unless it is ``allowed`` to. If it
    ``may_stand_in``, a later seed replaces an ended cluster while the seeds before it are down.
    """

    def __init__(
        self,
        member: Member,
        settings: Settings,
        contacts: Contacts,
        now: float,
        *,
        allowed: bool,
        expected: int,
        may_stand_in: bool,
    ) -> None:
        self._me, self._votes = member.endpoint, member.votes
        self._settings = settings
        self._contacts = contacts
        self._began = now
        self._is_allowed, self._may_stand_in = allowed, may_stand_in
        self._founds_alone = allowed and expected <= 1 and member.votes
        self._election = BootstrapElection(self._me, expected, settings) if allowed and expected > 1 else None

    @property
    def is_founder(self) -> bool:
        """Whether this process founds the cluster without an election."""
        return self._founds_alone and self._contacts.is_first_seed

    @property
    def _stands_in(self) -> bool:
        return self._founds_alone and self._may_stand_in and self._has_proof and self._contacts.stands_in

    @property
    def _has_proof(self) -> bool:
        return self._contacts.ended is not None

    @property
    def is_electing(self) -> bool:
        return self._election is not None

    @property
    def abstains(self) -> bool:
        """Whether this process votes for a founder, but cannot be elected."""
        return self._election is not None and not self._election.is_seed

    @property
    def peers(self) -> list[Endpoint]:
        """The other processes that take part in the election."""
        return [] if self._election is None else self._election.seen

    def explain(self, now: float) -> str:
        """Return why no process founds a cluster, with a remedy; empty if that is not the problem."""
        is_free = self._is_allowed and now >= self._contacts.cluster_until
        return explain_no_founder(self._contacts, self._election) if is_free else ""

    def follow_seeds(self) -> None:
        """Adapt the election to the present seeds."""
        if self._election is not None:
            # without a vote it helps to elect another seed
            self._election.is_seed = self._contacts.is_seed and self._votes
            self._election.seeds = self._contacts.seed_count

    def give_up(self) -> None:
        self._founds_alone, self._election = False, None

    def is_candidate(self, now: float) -> bool:
        """Return whether this process asks for votes."""
        election = self._election
        return election is not None and now >= self._contacts.cluster_until and election.is_candidate(now)

    def vote(self, request: JoinRequest, now: float) -> JoinStatus:
        """Answer another joiner, with this process' vote if it is the candidate."""
        if self._election is None or now < self._contacts.cluster_until or request.sender == self._me:
            return JoinStatus.NOT_A_MEMBER
        if not self._contacts.lists_itself:
            self._contacts.on_requested(request)
            self.follow_seeds()
        self._election.on_requested(request, request.sender in self._contacts.seeds, now)
        if request.candidate and self._election.grant(request.sender, now):
            return JoinStatus.GRANTED
        return JoinStatus.NOT_A_MEMBER

    def tell_ended(self, joiner: Endpoint) -> ClusterId | None:
        """Return the ended cluster to name to a joiner of an election, if that joiner is not a seed.

        Such a joiner asks no survivor, and would withhold its vote for as long as survivors probe it.
        """
        is_follower = self._election is not None and joiner not in self._contacts.seeds
        return self._contacts.ended if is_follower else None

    def count(self, reply: JoinReply, asked: Asked | None, now: float) -> bool:
        """Count the answer of a process outside any cluster; return whether this process is elected."""
        election, contacts = self._election, self._contacts
        if election is None:
            return False
        if not contacts.lists_itself:
            self.follow_seeds()  # the answer may show which seed lists this process
        election.on_seen(reply.sender, asked is not None and asked.seed in contacts.seeds, now)
        if asked is None or reply.status is not JoinStatus.GRANTED or now < contacts.cluster_until:
            return False
        asked_at = asked.until - self._settings.join_attempt_timeout
        return election.on_granted(reply.sender, asked_at, now, wins_ties=contacts.wins_ties)

    def founds_after_round(self, former: RollCall | None, now: float) -> bool:
        """Return whether to found a cluster, now that a round has found none.

        ``former`` are the voters of the cluster that has evicted this process.
        """
        contacts = self._contacts
        if not (self.is_founder or self._stands_in) or (former is not None and not former.has_ended):
            return False
        # a single seed has no other to wait for
        delay = self._settings.bootstrap_delay if contacts.seeds or contacts.next_seeds else 0.0
        # an evicted process draws other former members for each round, and need not ask those again
        answered = () if former is None else former.replaced
        has_asked_all = set(contacts.next_seeds) <= {*contacts.seeds, *answered}
        return has_asked_all and now >= max(self._began + delay, contacts.cluster_until)
