"""Decides whether a joiner that finds no cluster founds one."""

from __future__ import annotations

from rapid.overlay.member import Endpoint, Member
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.phases import Asked
from rapid.protocol.messages import JoinReply, JoinRequest, JoinStatus
from rapid.protocol.recovery.roll_call import RollCall
from rapid.settings import Settings


class Founding:
    """The first seed founds the cluster; when several processes are ``expected``, the seeds elect a founder.

    Nobody founds while it has heard of a cluster lately, or unless it is ``allowed`` to.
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
    ) -> None:
        self._me, self._votes = member.endpoint, member.votes
        self._settings = settings
        self._contacts = contacts
        self._began = now
        self._founds_alone = allowed and expected <= 1 and member.votes
        self._election = BootstrapElection(self._me, expected, settings) if allowed and expected > 1 else None

    @property
    def is_founder(self) -> bool:
        """Whether this process founds the cluster without an election."""
        return self._founds_alone and self._contacts.is_first_seed

    @property
    def is_electing(self) -> bool:
        return self._election is not None

    @property
    def peers(self) -> list[Endpoint]:
        """The other processes that take part in the election."""
        return [] if self._election is None else self._election.seen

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
        self._election.on_seen(request.sender, request.sender in self._contacts.seeds, now)
        if request.candidate and self._election.grant(request.sender, now):
            return JoinStatus.GRANTED
        return JoinStatus.NOT_A_MEMBER

    def count(self, reply: JoinReply, asked: Asked | None, now: float) -> bool:
        """Count the answer of a process outside any cluster; return whether this process is elected."""
        election, contacts = self._election, self._contacts
        if election is None:
            return False
        election.on_seen(reply.sender, asked is not None and asked.seed in contacts.seeds, now)
        if asked is None or reply.status is not JoinStatus.GRANTED or now < contacts.cluster_until:
            return False
        asked_at = asked.until - self._settings.join_attempt_timeout
        return election.on_granted(reply.sender, asked_at, now, wins_ties=contacts.wins_ties)

    def founds_after_round(self, former: RollCall | None, now: float) -> bool:
        """Return whether to found a cluster, now that a round has found none.

        ``former`` are the voters of the cluster that has evicted this process.
        """
        if not self.is_founder or (former is not None and not former.has_ended):
            return False
        contacts = self._contacts
        # a single seed has no other to wait for
        delay = self._settings.bootstrap_delay if contacts.seeds or contacts.next_seeds else 0.0
        # an evicted process draws other former members for each round, and need not ask those again
        answered = () if former is None else former.replaced
        has_asked_all = set(contacts.next_seeds) <= {*contacts.seeds, *answered}
        return has_asked_all and now >= max(self._began + delay, contacts.cluster_until)
