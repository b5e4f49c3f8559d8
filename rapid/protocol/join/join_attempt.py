"""Joining, at the joiner: find a seed, ask the observers, and wait for admission (paper section 4.1)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from math import inf

from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.admission.cluster_name import names_differ
from rapid.protocol.context import Context
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import NO_TRUSTED_CLUSTERS, Contacts, TrustedClusters, not_admitted
from rapid.protocol.join.join_round import JoinRound
from rapid.protocol.join.outcome import FoundCluster, GaveUp, Outcome
from rapid.protocol.join.patience import Patience
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Admitted,
    ConfigurationRequest,
    EmbargoNotice,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
    ObserveRequest,
    Probe,
    Restarted,
)
from rapid.protocol.outputs import Discover
from rapid.protocol.recovery.roll_call import RollCall

ATTEMPT_LIMIT = (1 << 32) - 1
"""The highest attempt number on the wire. The next one is 1."""
OBSERVE_ATTEMPTS = 3
"""How long a joiner waits for its observers, in ``join_attempt_timeout``."""

ADMITTING = (JoinStatus.SAFE_TO_JOIN, JoinStatus.ADDRESS_IN_USE, JoinStatus.WAITING)
"""The answers after which a joiner asks to be observed, if they name a cluster."""

Asked = tuple[Endpoint, float]
"""A seed that was asked, and the deadline for its answer."""


class JoinAttempt:
    """Asks the seeds in rounds until this process is admitted or the deadline has passed.

    A round asks one seed after another, each when the previous one has answered or takes too long. Between
    rounds the attempt backs off, and has the seeds looked up again. The inputs return an :data:`Outcome` when
    the attempt is over; a process that gives up then calls :meth:`withdraw`.

    ``member`` is this process as the cluster will know it. It gets a new node id when the cluster may have
    admitted and removed the previous one in the meantime, unless a state file keeps the id. ``former`` are
    the voters of the cluster that has evicted it: while a majority may live, it founds no other. ``recent``
    is whether the cluster whose observers were asked has granted no lease yet. ``due`` is the next time to
    :meth:`wake`.
    """

    def __init__(
        self,
        context: Context,
        member: Member,
        seeds: Sequence[Endpoint],
        now: float,
        *,
        founds: bool = False,
        expected: int = 1,
        cluster_id: ClusterId | None = None,
        deadline: float = inf,
        trusted: TrustedClusters = NO_TRUSTED_CLUSTERS,
        former: RollCall | None = None,
    ) -> None:
        self.member = member
        self._settings = settings = context.settings
        self._rng = context.rng
        self._outbox = context.outbox
        self._founds = founds and expected <= 1 and member.votes
        self._founder = False
        self.former = former
        self._election = (
            BootstrapElection(member.endpoint, expected, settings) if founds and expected > 1 else None
        )
        self._cluster_id = cluster_id
        self._keeps_node_id = context.options.durable
        self._is_first_join = context.configuration is None
        self.recent = False
        self._embargo: tuple[EmbargoNotice, float] | None = None
        """The embargo of the cluster whose observers were asked, and when it was received."""
        self._contacts = Contacts(member.endpoint, settings, trusted)
        self._began = now
        self._deadline = deadline
        self._pause = settings.join_backoff
        self._patience = Patience(settings)
        self._waits_until = -inf
        """The time until which this process waits at a seed that does not know the cluster yet."""
        self.contact: Endpoint | None = None
        """The peer whose reply this process follows; None before that, and after it has given up."""
        self._asked: dict[int, Asked] = {}
        self._attempt = 0
        self._refusals: dict[Endpoint, None] = {}
        self._asked_version: tuple[ClusterId, int] | None = None
        """The version whose observers were asked, with the present node id."""
        self._observed_until = -inf
        self._observers: dict[Endpoint, None] = {}
        """The members that were asked at that version, the relay among them."""
        self._fetched_until = -inf
        """After giving up, the time until which the requested view may still arrive."""
        self._withdrawn_until: float | None = None
        """The time until which a process that has given up may still be admitted; None before that."""
        self._relay: Endpoint | None = None
        """The member that forwards the request to the observers."""
        self._admitted: Admitted | None = None
        self._last_problem = "no seed answered"
        self._refusal: str | None = None
        """A seed's refusal. It explains more than the silence of a seed that was asked later."""
        self.discovered(seeds)
        self._round = self._next_round()
        self.due = now

    def discovered(self, seeds: Sequence[Endpoint]) -> None:
        """Set the seeds for the next round."""
        self._contacts.discovered(seeds)
        self._check_seeds()

    def _check_seeds(self) -> None:
        self._founder = self._founds and self._contacts.is_first_seed
        if self._election is not None:
            # without a vote it helps to elect another seed
            self._election.is_seed = self._contacts.is_seed and self.member.votes
            self._election.seeds = self._contacts.seed_count

    def may_be_admitted(self, now: float) -> bool:
        """Return whether the cluster may still admit this process."""
        if self._withdrawn_until is not None:
            return now < self._withdrawn_until
        return self._admitted is not None or now < self._observed_until

    def withdraw(self, now: float, *, waits: bool = True) -> bool:
        """Give up, and tell the members that were asked; return whether this process may still be admitted.

        Observers may have reported the process already, or the notice of its admission may be lost. With
        ``waits``, it repeats the message for as long as it would wait for observers, and they answer if it
        was admitted.
        """
        self._founds = self._founder = False
        self._election = self.contact = None
        if self._asked_version is None:
            self.due = inf
            return False
        if not waits:
            self._admitted = None  # nobody would read the view, and the members have to remove this process
        timeout = OBSERVE_ATTEMPTS * self._settings.join_attempt_timeout
        self._withdrawn_until = now + timeout if waits else now
        self._send_withdrawal(now)
        return True

    def wake(self, now: float) -> Outcome | None:
        """Ask the next peer, or give up."""
        if now < self.due:
            return None
        if self._withdrawn_until is not None:
            self._send_withdrawal(now)
            return None
        if now >= self._deadline:
            return self._end(GaveUp(self.reason))
        if self._admitted is not None:
            self._request_snapshot(self._admitted)
            self._admitted = None
            self._schedule(now + self._settings.join_attempt_timeout, now)
            return None
        if now < (until := max(self._observed_until, self._waits_until)):
            self._schedule(until, now)
            return None
        for attempt, (seed, until) in list(self._asked.items()):
            if until <= now:
                del self._asked[attempt]
                self._last_problem = f"seed {seed} does not answer"
        if self._round:
            self._ask(self._round.take(), now)
            # seeds are few, and founding waits for their rounds
            wait = self._patience.wait_for_seed(is_last=not self._round, backs_off=self._is_follower)
            self._schedule(now + wait, now)
        elif self._asked:
            self._schedule(min(until for _, until in self._asked.values()), now)
        else:
            return self._end_round(now)
        return None

    def unreachable(self, endpoint: Endpoint, now: float, *, refused: bool = False) -> None:
        """Handle a failed connection to this address."""
        if refused:
            self._contacts.connection_refused(endpoint)
        if self._withdrawn_until is not None:
            return
        for attempt, (seed, _) in list(self._asked.items()):
            if seed == endpoint:
                del self._asked[attempt]
                self._patience.heard()
                self._last_problem = f"seed {endpoint} cannot be reached"
                self._ask_next_now(now)
        if endpoint == self._relay:
            self._relay = None
            self._observed_until, self._waits_until = min(self._observed_until, now), -inf
            self._ask_next_now(now)

    @property
    def cluster_id(self) -> ClusterId | None:
        """The cluster whose observers were asked last, if any."""
        return self._asked_version[0] if self._asked_version is not None else None

    @property
    def version(self) -> int:
        """The version whose observers were asked last, or 0."""
        return self._asked_version[1] if self._asked_version is not None else 0

    def embargo(self, now: float) -> EmbargoNotice | None:
        """Return the rest of the embargo of the cluster whose observers were asked."""
        if self._embargo is None:
            return None
        notice, received_at = self._embargo
        return notice._replace(seconds=max(0.0, received_at + notice.seconds - now))

    def expects(self, sender: Endpoint) -> bool:
        """Return whether an answer of this peer is expected."""
        return self._contacts.expects(sender) or any(sender == asked for asked, _ in self._asked.values())

    def probed(
        self, sender: Endpoint, cluster_id: ClusterId | None, size: int, now: float, *, as_seed: bool = False
    ) -> None:
        """Handle a probe by a member of a cluster, and ask that member for admission if the cluster is known.

        An unknown cluster may be unrelated and probing an earlier process at this address. Its probe still
        postpones founding. ``as_seed`` is true if the member looks for any process at this address.
        """
        if cluster_id is None or not size or self._contacts.is_asked(sender):
            return
        if self._withdrawn_until is not None or self._cluster_id not in (None, cluster_id):
            return
        self._contacts.lives(cluster_id, now)
        wanted = cluster_id == self._cluster_id
        is_trusted = self._contacts.probed(sender, cluster_id, is_wanted=wanted, as_seed=as_seed)
        if is_trusted and self._asked_version is None:
            self._round.put_first(sender)
            self._ask_next_now(now)

    def watched(self, probe: Probe, now: float) -> None:
        """Handle a probe. Whoever knows this node id is a sponsor or an observer, and may send the view.

        A numbered probe from a later version shows that this process is a member there.
        """
        if probe.target != self.member.node_id or self._asked_version is None:
            return
        self._contacts.name(probe.sender)
        cluster_id, version = self._asked_version
        if probe.sequence and probe.cluster_id == cluster_id and probe.version > version:
            self.admitted(Admitted(probe.sender, cluster_id, probe.version), now)

    def serves(self, request: JoinRequest) -> bool:
        """Return whether this process, as a seed, may take that joiner along into its cluster."""
        is_follower = request.sender not in self._contacts.seeds and not request.candidate
        is_electing = self._election is not None and self.contact is None
        return is_follower and self.is_seed and not is_electing and self._withdrawn_until is None

    @property
    def is_seed(self) -> bool:
        return self._contacts.is_seed

    def requested(self, request: JoinRequest, now: float) -> JoinStatus:
        """Answer a joiner while this process is not in a cluster itself."""
        if (
            self._election is None
            or now < self._contacts.cluster_until
            or request.sender == self.member.endpoint
        ):
            return JoinStatus.NOT_A_MEMBER
        self._election.on_seen(request.sender, request.sender in self._contacts.seeds, now)
        if request.candidate and self._election.grant(request.sender, now):
            return JoinStatus.GRANTED
        return JoinStatus.NOT_A_MEMBER

    def replied(self, reply: JoinReply, now: float) -> Outcome | None:
        """Handle the answer of a seed or an observer."""
        if self._withdrawn_until is not None:
            self._on_withdrawal_reply(reply, now)
            return None
        asked = self._asked.pop(reply.attempt, None)
        if asked is None and not self.expects(reply.sender):
            self._outbox.reject("unrequested_reply", reply.sender)
            return None
        self._patience.heard(reply.crowd)
        if reply.status is JoinStatus.WAITING and not self._is_follower:
            # seeds would confirm each other's belief in a cluster that has ended
            reply = replace(reply, status=JoinStatus.NOT_A_MEMBER, cluster_id=None, crowd=0)
        if not self._contacts.refused_by and self._patience.is_progress(reply.version, reply.crowd):
            self._extend_deadline(now)
        self._contacts.answered(reply, now)
        if reply.node_id == self.member.node_id:
            if asked is not None:  # this seed is another address of this process
                self._contacts.is_me(asked[0])
                self._check_seeds()
            self._ask_next_now(now)
            return None
        self._contacts.name(reply.sender, *reply.observers, *reply.old_observers)
        if reply.status in ADMITTING and reply.cluster_id:
            if self._postpones(asked, reply.cluster_id):
                self._ask_next_now(now)
            else:
                self._ask_observers(reply, reply.cluster_id, now)
        elif reply.status is JoinStatus.WAITING:
            self._wait_at(reply, now)
        elif reply.status is JoinStatus.UNREACHABLE:
            # the other observers may be too few, so all of them are asked again after a while
            self._contacts.refused(reply.observers, reply.detail)
            pause = self._settings.join_attempt_timeout * (0.5 + self._rng.random())
            self._observed_until = min(self._observed_until, now + pause)
            self._schedule(self._observed_until, now)
        elif reply.status is JoinStatus.INCOMPATIBLE:
            return self._on_refusal(reply.sender, reply.detail, asked, now)
        else:
            return self._on_non_member_reply(reply, asked, now)
        return None

    def foreign(self, reply: JoinReply, now: float) -> Outcome | None:
        """Ignore a seed whose cluster has another name, and give up when all seeds answer so."""
        asked = self._asked.pop(reply.attempt, None)
        if asked is None:
            return None
        detail = names_differ(self._outbox.cluster_name, reply.cluster_name)
        waits = self._founder or self._election is not None
        return self._on_refusal(reply.sender, detail, asked, now, final=not waits)

    def admitted(self, admitted: Admitted, now: float) -> None:
        """Handle the admission. The snapshot comes from another observer, or has to be requested."""
        if self._admitted is None and now >= self._fetched_until:
            self._admitted = admitted
            pause = self._settings.join_attempt_timeout / 2 if self._withdrawn_until is None else 0.0
            self._schedule(now + pause, now)

    # -- helpers

    @property
    def _is_follower(self) -> bool:
        """Whether this is the first join of a process that is not a seed. Only those come in thousands.

        An election counts the processes that ask each seed, so its participants keep asking all.
        """
        return self._is_first_join and not self._contacts.is_seed and self._election is None

    def _extend_deadline(self, now: float) -> None:
        if self._deadline < now + self._settings.join_timeout:
            self._deadline = now + self._settings.join_timeout
            self._outbox.stats["join_timeouts_extended"] += 1

    def _wait_at(self, reply: JoinReply, now: float) -> None:
        """Stay with a seed that is joining itself, instead of adding to the load of the others."""
        if now >= max(self._observed_until, self._waits_until):
            self._last_problem = f"seed {reply.sender} is not in a cluster yet"
            self._relay = reply.sender
            self._round.put_first(reply.sender)
            self._waits_until = now + self._patience.wait_in_crowd(0.0, reply.crowd)
            self._schedule(self._waits_until, now)

    def _postpones(self, asked: Asked | None, cluster_id: ClusterId) -> bool:
        """Defer a member of another cluster to the end of the round, and return whether it was deferred.

        Other peers may belong to the cluster that evicted this process, which is preferred.
        """
        is_other = self._contacts.is_other_cluster(cluster_id)
        return asked is not None and is_other and self._round.postpone(asked[0])

    def _on_refusal(
        self, sender: Endpoint, detail: str, asked: Asked | None, now: float, *, final: bool = True
    ) -> Outcome | None:
        """Handle a final refusal. When all seeds refuse this process, the attempt has failed."""
        seeds = self._contacts.seeds
        self._refusal = f"{sender} refused: {detail}"
        if asked is not None:
            self._refusals[asked[0]] = None
            if final and seeds and all(seed in self._refusals for seed in seeds):
                return self._end(GaveUp(self._refusal))
        self._ask_next_now(now)
        return None

    def _on_non_member_reply(self, reply: JoinReply, asked: Asked | None, now: float) -> Outcome | None:
        """Handle the answer of a process outside a cluster, and found one when there are enough votes.

        A process that was evicted names members of its former cluster, and this one asks them as well.
        """
        self._last_problem = f"seed {reply.sender} is not in a cluster yet"
        if self.former is not None and asked is not None and asked[0] == reply.sender:
            self.former.record_outsider(reply.sender, reply.node_id)
        self._round.add(reply.observers)
        if self._election is not None:
            self._election.on_seen(reply.sender, asked is not None and asked[0] in self._contacts.seeds, now)
            granted = reply.status is JoinStatus.GRANTED and now >= self._contacts.cluster_until
            if granted and asked is not None:
                asked_at = asked[1] - self._settings.join_attempt_timeout
                if self._election.granted(reply.sender, asked_at, now, wins_ties=self._contacts.wins_ties):
                    return self._end(FoundCluster())
        self._ask_next_now(now)
        return None

    def _send_withdrawal(self, now: float) -> None:
        """Notify the members that were asked of the departure, or request the view after an admission."""
        assert self._asked_version is not None, "it has asked somebody"
        assert self._withdrawn_until is not None, "it has given up"
        if self._admitted is not None:
            self._request_snapshot(self._admitted)
            self._admitted = None
            self._fetched_until = now + self._settings.join_attempt_timeout / 2
        else:
            leaving = Leaving(self.member.endpoint, self.member.node_id, *self._asked_version)
            for member in self._observers:
                self._outbox.send(member, leaving)
        over = now >= self._withdrawn_until
        self.due = inf if over else min(now + self._settings.join_attempt_timeout / 2, self._withdrawn_until)

    def _on_withdrawal_reply(self, reply: JoinReply, now: float) -> None:
        """Handle a reply after giving up, and stop waiting once no observer can still admit this process."""
        assert self._asked_version is not None, "it has asked somebody"
        cluster_id, version = self._asked_version
        if reply.cluster_id != cluster_id or not self.expects(reply.sender):
            return
        if reply.status is JoinStatus.UNREACHABLE:
            for observer in reply.observers:
                self._observers.pop(observer, None)
        elif reply.status is JoinStatus.SAFE_TO_JOIN and reply.version > version:
            self._observers.clear()
        if not self._observers and self._admitted is None and now >= self._fetched_until:
            self._withdrawn_until = self.due = now

    def _ask_observers(self, reply: JoinReply, cluster_id: ClusterId, now: float) -> None:
        """Ask the observers of this version, unless they were asked already."""
        restarted = Restarted(self.member.endpoint, self.member.node_id)
        for observer in dict.fromkeys(reply.old_observers):
            self._outbox.send(observer, restarted)
        if self._cluster_id is not None:
            # accept a forced successor of the expected cluster
            self._cluster_id = cluster_id
        version = reply.version
        if self._asked_version is not None:
            known_id, known = self._asked_version
            # the cluster asked first may already have admitted this process, so wait for its timeout
            if now < self._observed_until and (known_id != cluster_id or version <= known):
                return
            if known_id != cluster_id or not (self._keeps_node_id or abs(version - known) <= 1):
                # this process may have been admitted and removed between the two
                self._renew_node_id()
        first_try = self._asked_version != (cluster_id, version)
        if first_try:
            self._asked_version = (cluster_id, version)
            self._contacts.refused_by.clear()
            self._pause = self._settings.join_backoff
        self._asked.clear()
        self.contact, self._waits_until = reply.sender, -inf
        self.recent, self._embargo = reply.recent, reply.embargo and (reply.embargo, now)
        self._observers = dict.fromkeys((reply.sender, *reply.observers))
        self._refusal, self._last_problem = None, not_admitted(reply, self.member.endpoint)
        # if the relay failed, ask each observer directly, so that each can give its reason
        relay = first_try or reply.crowd > 0
        request = ObserveRequest(self.member.endpoint, self.member, cluster_id, version, relay=relay)
        self._relay = reply.sender if relay else None
        if reply.crowd:
            self._round.put_first(reply.sender)  # another seed would have to verify this process again
        for observer in (reply.sender,) if relay else dict.fromkeys(reply.observers):
            self._outbox.send(observer, request)
        # an earlier process at this address has to be removed first, and the notice of it may be lost
        timeout = self._settings.join_attempt_timeout * (1 if reply.old_observers else OBSERVE_ATTEMPTS)
        self._observed_until = now + self._patience.wait_in_crowd(timeout, reply.crowd)
        self._schedule(self._observed_until, now)

    def _ask(self, seed: Endpoint, now: float) -> None:
        """Send a join request to a seed, asking for its vote if this process is the candidate."""
        settings, member, election = self._settings, self.member, self._election
        self._attempt = self._attempt % ATTEMPT_LIMIT + 1
        self._asked[self._attempt] = (seed, now + settings.join_attempt_timeout)
        candidate = (
            election is not None and now >= self._contacts.cluster_until and election.is_candidate(now)
        )
        self._outbox.send(
            seed,
            JoinRequest(
                member.endpoint,
                member.node_id,
                PROTOCOL_VERSION,
                settings.k,
                settings.h,
                settings.l,
                self._cluster_id,
                self._attempt,
                candidate,
            ),
        )

    def _end_round(self, now: float) -> Outcome | None:
        """End a round without admission: found a cluster if allowed, or back off and ask again."""
        # a single seed has no other to wait for
        delay = self._settings.bootstrap_delay if self._contacts.seeds or self._contacts.next_seeds else 0.0
        may_found = self._founder and (self.former is None or self.former.has_ended)
        # an evicted process draws other former members for each round, and need not ask those again
        answered = () if self.former is None else self.former.replaced
        has_asked_all = set(self._contacts.next_seeds) <= {*self._contacts.seeds, *answered}
        if may_found and has_asked_all and now >= max(self._began + delay, self._contacts.cluster_until):
            return self._end(FoundCluster())
        self._outbox.put(Discover())
        self._refusals.clear()
        self._schedule(now + self._pause * (0.5 + self._rng.random()), now)
        self._pause = min(2 * self._pause, self._settings.join_attempt_timeout)
        self._round = self._next_round()
        return None

    def _next_round(self) -> JoinRound:
        seen = self._election.seen if self._election is not None else []
        peers = self._contacts.begin_round()
        if self._is_follower and len(peers) > 1:  # so that the seeds share the joiners
            first = self._rng.randrange(len(peers))
            peers = peers[first:] + peers[:first]
        return JoinRound(self.member.endpoint, (*peers, *seen))

    def _ask_next_now(self, now: float) -> None:
        """Ask the next peer at once, unless observers were asked."""
        if now >= self._observed_until and self._admitted is None and (self._round or not self._asked):
            self._schedule(now, now)

    @property
    def reason(self) -> str:
        """The reason why joining is taking long."""
        return (self._refusal or self._last_problem) + self._contacts.problems(self.member)

    def _end(self, outcome: Outcome) -> Outcome:
        self.due = inf
        return outcome

    def _renew_node_id(self) -> None:
        self.member = replace(self.member, node_id=self.member.node_id.successor(self._rng))

    def _request_snapshot(self, admitted: Admitted) -> None:
        request = ConfigurationRequest(self.member.endpoint, admitted.cluster_id, None, self.member.node_id)
        self._outbox.send(admitted.sender, request)

    def _schedule(self, at: float, now: float) -> None:
        self.due = max(now, min(at, self._deadline))
