"""Decides whether a survivor founds the next cluster, after its own has ended (docs/ownership.md)."""

from __future__ import annotations

from math import inf

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import LEVEL_0_6, Endpoint, level_of
from rapid.protocol.context import Context
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import NO_TRUSTED_CLUSTERS, Contacts
from rapid.protocol.join.obstacles import explain_no_founder
from rapid.protocol.join.phases import ATTEMPT_LIMIT, Asked
from rapid.protocol.join.seed_answers import Answer
from rapid.protocol.messages import PROTOCOL_VERSION, JoinReply, JoinRequest, JoinStatus

ASKING = 16
"""So many seeds ask all others, the first or the lowest ones. The rest only vote, which bounds the load."""
OLDER_LIMIT = 64
"""The most voters of older releases that are remembered."""


class Replacement:
    """Asks the seeds in rounds, as a joiner does, while this process keeps its last view.

    With ``bootstrap_expect`` the process takes part in the election of a founder. Without it, the process
    may stand in for a first seed that is down. A witness chooses the founder itself. The rounds have no
    timer, because a survivor probes its seeds all the time, and each input calls :meth:`advance`.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._older = BoundedDict[Endpoint, None](OLDER_LIMIT)
        """The voters whose last known process ran a release that founds a cluster without waiting."""
        self._election = BootstrapElection(context.me, context.options.bootstrap_expect, context.settings)
        self._contacts: Contacts | None = None
        """None until this process is known to be wanted as a seed."""
        self._pending: dict[int, Asked] = {}
        self._attempt = ATTEMPT_LIMIT
        """Counts down, so that an evicted process can tell the answers to its attempt to join from these."""
        self._round_ends = -inf
        self._asks_for_votes = self._is_elected = False

    def on_installed(self, configuration: Configuration) -> None:
        """Stop asking, because this process has a new view."""
        self._contacts, self._pending, self._round_ends = None, {}, -inf
        self._asks_for_votes = self._is_elected = self._election.is_seed = False
        if self._is_electing and (self._older or configuration.level < LEVEL_0_6):
            for voter in filter(None, map(configuration.participant, configuration.voters)):
                if level_of(voter) < LEVEL_0_6:
                    self._older[voter.endpoint] = None
                else:
                    self._older.pop(voter.endpoint, None)

    def vote(self, request: JoinRequest, now: float) -> JoinStatus:
        """Answer a process that looks for a cluster, with this process' vote if it is a candidate."""
        if request.sender == self._context.me:  # it has asked another of its own addresses
            return JoinStatus.NOT_A_MEMBER
        if self._may_ask:
            contacts = self._follow_seeds()
            if self._is_electing:
                contacts.on_requested(request)
                self._election.on_requested(request, request.sender in contacts.next_seeds, now)
        if not (request.candidate and self._election.grant(request.sender, now)):
            return JoinStatus.NOT_A_MEMBER
        self._is_elected = False
        return JoinStatus.GRANTED

    def on_replied(self, reply: JoinReply, now: float) -> bool:
        """Handle a reply; return False if it answers no request of these rounds."""
        asked, contacts = self._pending.pop(reply.attempt, None), self._contacts
        if asked is None or contacts is None:
            return False
        if reply.node_id == self._context.node_id:
            contacts.is_me(asked.seed)
        elif reply.cluster_name != self._context.outbox.cluster_name:
            contacts.answers.record(asked.seed, Answer.FOREIGN)
        else:
            contacts.on_answered(reply, now)
            contacts.on_seed_answered(asked.seed, reply)
            if self._is_electing and Answer.of(reply) is not Answer.MEMBER:
                self._count(contacts, reply, asked, now)
        return True

    def on_refused(self, address: Endpoint) -> None:
        """Record that no process listens at an address."""
        if self._contacts is not None:
            self._contacts.answers.record(address, Answer.CLOSED)
            self._pending = {number: one for number, one in self._pending.items() if one.seed != address}

    def advance(self, now: float) -> bool:
        """Return whether to found the next cluster now. Otherwise begin the next round, if it is due."""
        context = self._context
        if self._contacts is None and not (context.me in context.seeds and self._may_ask):
            return False
        contacts = self._follow_seeds()
        may_found = now >= contacts.cluster_until and self._is_eligible
        if self._is_electing:
            may_found = may_found and not self._fears_older(contacts)
        is_chosen = self._is_elected if self._is_electing else contacts.stands_in
        if may_found and is_chosen and now < self._round_ends:
            return True
        is_candidate = may_found and self._is_electing and self._election.is_candidate(now)
        if now >= self._round_ends or (is_candidate and not self._asks_for_votes):
            self._begin_round(contacts, now, is_candidate=is_candidate)
        return False

    def count_needed_members(self) -> int:
        """Return how many members a cluster that this process founds must have had before its first lease.

        The other seeds must be too few to elect another founder, or to work with the lowest seed. That one
        needs no election, and so also continues a cluster that had shrunk to a minority of the seeds.
        """
        context, mine = self._context, self._context.configuration
        if not self._is_electing or context.witness is not None:
            return 0
        contacts = self._follow_seeds()
        needed = min((contacts.seed_count - contacts.is_lowest_seed) // 2 + 1, self._election.expected)
        return needed if mine is None or self._is_elected else min(needed, mine.size)

    @property
    def obstacle(self) -> str:
        """Why the seeds found no cluster, with a remedy; empty if this process does not know."""
        if self._contacts is None or self._context.now < self._contacts.cluster_until:
            return ""
        return explain_no_founder(self._contacts, self._election if self._is_electing else None)

    @property
    def _is_electing(self) -> bool:
        return self._context.options.bootstrap_expect > 1

    @property
    def _may_ask(self) -> bool:
        me, seeds = self._context.me, self._context.seeds
        if self._is_electing:
            rank = sum(seed < me for seed in seeds)
        else:
            rank = seeds.index(me) if me in seeds else 0  # it may be a seed under another address
        return rank < ASKING and self._context.witness is None

    @property
    def _is_eligible(self) -> bool:
        return self._context.member.votes and self._context.options.cluster_id is None

    def _fears_older(self, contacts: Contacts) -> bool:
        """Return whether a silent seed may run an older release, and so may have founded a cluster alone."""
        answers = contacts.answers
        unheard = any(answers.get(voter) in (None, Answer.SILENT) for voter in self._older)
        return unheard and bool(answers.select(None, Answer.SILENT))

    def _follow_seeds(self) -> Contacts:
        context = self._context
        if self._contacts is None:
            self._contacts = Contacts(context.me, context.settings, NO_TRUSTED_CLUSTERS)
        self._contacts.on_discovered(context.seeds)
        self._election.is_seed = self._is_electing and self._contacts.is_seed and self._is_eligible
        self._election.seeds = self._contacts.seed_count
        return self._contacts

    def _count(self, contacts: Contacts, reply: JoinReply, asked: Asked, now: float) -> None:
        self._election.on_seen(reply.sender, asked.seed in contacts.next_seeds, now)
        if reply.status is JoinStatus.GRANTED:
            asked_at = asked.until - self._context.settings.join_attempt_timeout
            ties = contacts.wins_ties
            self._is_elected = self._election.on_granted(reply.sender, asked_at, now, wins_ties=ties)

    def _begin_round(self, contacts: Contacts, now: float, *, is_candidate: bool) -> None:
        context, settings = self._context, self._context.settings
        for asked in self._pending.values():
            if asked.until <= now:
                contacts.answers.record(asked.seed, Answer.SILENT)
        self._pending = {number: asked for number, asked in self._pending.items() if now < asked.until}
        self._round_ends = now + settings.join_attempt_timeout
        self._asks_for_votes, self._is_elected = is_candidate, False
        abstains = self._is_electing and not self._election.is_seed and not self._fears_older(contacts)
        for peer in dict.fromkeys((*contacts.next_seeds, *(self._election.seen if is_candidate else ()))):
            self._attempt = self._attempt - 1 if self._attempt > ATTEMPT_LIMIT // 2 else ATTEMPT_LIMIT
            self._pending[self._attempt] = Asked(peer, self._round_ends)
            contacts.answers.on_asked(peer)
            request = JoinRequest(
                context.me,
                context.node_id,
                PROTOCOL_VERSION,
                settings.k,
                settings.h,
                settings.l,
                attempt=self._attempt,
                candidate=is_candidate,
                to_seed=peer in contacts.next_seeds,
                abstains=abstains,
            )
            context.outbox.send(peer, request)
