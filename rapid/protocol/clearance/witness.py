"""Uses the platform's list of replicas to decide who may grant leases, and whether a cluster has ended.

When most voters fall silent, the survivors cannot tell a crash from a partition, so they would wait for an
operator. Founding a new cluster as soon as the platform stops listing those voters would be unsafe: they may
still be running and working, and members see the list at different times.

So both sides follow the list. A member uses leases only while a recent look-up has listed it, and others
count an address out only after it has been unlisted for longer than that (``listing.py``). A voter grants
leases only with *clearance*. It obtains that by a *census*, in which every address that still counts answers
or refuses the connection, or from a member of its cluster that has clearance. A replacement cluster therefore
works only after the old one has stopped. docs/internals/ownership.md, "With a witness", has the rules, the
proof and its conditions.

With over 20 peers, or over five during the witness's wait, a member leaves the census to the first listed
member, and waits for the answer of that member or of a cleared subject. After a look-up for each 8 peers, and
at least three, the next listed member that has not just started takes a census too.
"""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple, Protocol

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member, is_durable
from rapid.protocol.clearance.embargo import tolerated_delay
from rapid.protocol.clearance.lag import Lag
from rapid.protocol.clearance.listing import Listing, listing_validity, wait_for_lag
from rapid.protocol.clearance.node_context import NodeContext
from rapid.protocol.clearance.siblings import NUMBER_BITS, Siblings, SiblingSearch
from rapid.protocol.events import VotersDropped
from rapid.protocol.messages import ProbeAck
from rapid.protocol.reasons import Cause, Reason

ASKED_FOR_CLEARANCE = 20
"""The most peers that a process asks whether they are cleared. With more, few members take the census."""
ASKED_AT_START = 5
"""The same, while its census could not count yet. Otherwise a start would connect all pairs."""
SHORTEST_TURN, PEERS_PER_ROUND = 3, 8
"""While the first member has not cleared the others, they take the census in turn. That opens a connection to
each peer, so a turn lasts a round for each ``PEERS_PER_ROUND``. Members without a quorum pause as long."""
NAMED = 5
"""The most silent addresses that ``obstacle`` names."""
SILENCE = 2
"""After how many tolerated delays a cleared member names a listed address that does not answer."""
REMEMBERED = 16
"""How many clusters are remembered to have had clearance."""
SEARCHING = "the witness is still searching for other releases"


class Details(NamedTuple):
    """Extra facts in a witness's answer, besides the replicas' addresses. Only Kubernetes provides them."""

    revision: str | None = None
    """Changes with each change of this replica's entry."""
    crashed: frozenset[Endpoint] = frozenset()
    """The listed addresses of replicas in which some process has exited, perhaps that of the member."""
    search: SiblingSearch | None = None


NO_DETAILS = Details()


class _Eras(Protocol):
    @property
    def awaits_era(self) -> bool: ...
    def begin_era(self) -> None: ...


class _Context(NodeContext, Protocol):
    @property
    def absence(self) -> _Eras: ...


class Witness:
    """Uses the platform's list of replicas to decide who may grant leases, and whether a cluster has ended.

    A member grants leases only while it is listed and *cleared*, that is, sure that no other cluster works.
    It is cleared by a *census*, a round of probes that every recently listed address answers, or by a cleared
    member of its own cluster. Each answer of the platform begins one round of probes, as long as this process
    is not cleared or has no quorum (but see :meth:`_skips_round`). A cleared member only probes listed
    addresses outside its view.
    """

    def __init__(self, context: _Context, wait: float) -> None:
        self._context = context
        self._listing = Listing(context.me, wait, listing_validity(wait, context.settings))
        self.siblings: Siblings = Siblings(context, wait, lambda: self.has_claim)
        self._is_cleared = False
        """Whether this member has accounted for every process that may hold a lease in another cluster."""
        self._may_resume = False
        """Whether only a lapse has ended the clearance, so that a search for siblings can restore it."""
        self._had_claim = False
        self._established = BoundedDict[ClusterId, None](REMEMBERED)
        """The clusters that have had clearance, as this process has found itself or heard from a member."""
        self._vouched: dict[ClusterId, float] = {}
        """The clusters in which a cleared member has answered, with the time of the question."""
        self._voucher = context.me
        """The member of this cluster that has last answered any probe as cleared; at first, this one."""
        self._asked_at = -inf
        self._rounds_without_quorum = 0
        self._blocked_rounds = 0
        """For how many look-ups in a row this member has been ready for a census, and not cleared."""
        self._questions: dict[int, Endpoint] = {}
        """The open probes of this round. Their random numbers keep old answers out."""
        self._answers: dict[Endpoint, ProbeAck] = {}
        self._silent_since: dict[Endpoint, float] = {}
        """When each address was first probed without answering under this cluster name."""
        self._refused_at: dict[Endpoint, float] = {}
        self._closed_since: dict[Endpoint, float] = {}
        """When each address began to refuse connections."""
        self._accounted_at: dict[Endpoint, float] = {}
        """When each address last answered, or refused a connection."""
        self._young: dict[Endpoint, float] = {}
        """When each address was last closed or unlisted. Its process can take no census for one ``wait``."""
        self._crashed: frozenset[Endpoint] = frozenset()
        self._aliases: set[Endpoint] = set()
        """The other listed addresses at which this process has answered itself."""
        self._lag = Lag()
        self.lag: float = 0.0
        """The longest lag that was too long for the wait, in seconds."""
        self._quorum_seen_at = -inf
        self._ended: Configuration | None = None
        """The configuration that, according to the last round, can never have a quorum again."""

    def is_listed(self, now: float) -> bool:
        """Return whether the witness has listed this member recently enough for it to hold a lease."""
        return self._listing.is_listed(now)

    def is_cleared(self, now: float) -> bool:
        """Return whether this member may grant leases: it is listed, and has ruled out other clusters."""
        context = self._context
        is_held = context.embargo.is_outranked or context.absence.awaits_era
        return self._is_cleared and self.is_listed(now) and not is_held

    @property
    def has_claim(self) -> bool:
        """Whether this member has ruled out other working clusters, and need not probe all replicas again."""
        return self._is_cleared or self._may_resume

    @property
    def is_cluster_new(self) -> bool:
        """Whether no member is known to have had clearance in this cluster.

        Members that disagreed on this would rank their cluster differently, and move back and forth.
        """
        view = self._context.configuration
        return not (self.has_claim or (view is not None and view.cluster_id in self._established))

    @property
    def has_ended(self) -> bool:
        """Whether the last probes of the replicas showed that this cluster can never agree again."""
        return self._ended is not None and self._ended is self._context.configuration

    def obstacle(self, now: float) -> Reason | None:
        """Return why this member takes no part in exclusive work, or None."""
        listing = self._listing
        if not self.is_listed(now):
            return Reason(f"the witness has not listed {self._context.me} for {listing.validity:.0f} s")
        if self._is_cleared:
            return None
        if rivals := ", ".join(map(str, self.siblings.find_rivals(now)[:NAMED])):
            return Reason(
                f"the witness does not list {rivals}, where another cluster of this name may be working;"
                " select the pods of all releases, or if that is a separate service, pass"
                " search_namespace=False to discovery.kubernetes in both (agent: --no-search-namespace)",
                Cause.OTHER_RELEASE,
            )
        if self._may_resume:
            return Reason(SEARCHING)
        if not listing.is_informed and listing.was_interrupted:
            return Reason(f"a look-up has failed or omitted this member in the last {listing.wait:g} s")
        if not listing.is_informed:
            return Reason(
                f"the witness has listed this member for less than {listing.wait:g} s; another cluster may"
                " still be running exclusive work"
            )
        if renamed := ", ".join(map(str, self._find_renamed()[:NAMED])):
            return Reason(
                f"the witness has listed replicas with another cluster_name: {renamed}; stop one release"
            )
        unaccounted = self._find_unaccounted(now)
        if silent := ", ".join([str(one) for one in unaccounted if one in self._silent_since][:NAMED]):
            return Reason(f"the witness has listed replicas that do not answer: {silent}")
        if unaccounted:
            return Reason(
                "no member has heard from all replicas that the witness lists; ask the first of them why"
            )
        return None if self.siblings.is_searched(now) else Reason(SEARCHING)

    def find_silent(self, now: float) -> list[Endpoint]:
        """Return the silent listed addresses outside the view, which would block a check for rivals."""
        horizon = now - SILENCE * tolerated_delay(self._context.settings)
        outsiders = self._find_outsiders(now) if self.is_cleared(now) else []
        return [one for one in outsiders if self._silent_since.get(one, inf) < horizon]

    def is_unrelated(self, address: Endpoint) -> bool:
        """Return whether an address was probed only in case it runs this service, which it may not."""
        return address not in self._listing.recent and self.siblings.is_unrelated(address)

    def order_seeds(self, seeds: Sequence[Endpoint], now: float) -> list[Endpoint]:
        """Return the seeds, reordered so that the first one is likely to be able to found a cluster.

        A platform also lists replicas that have not started, which go last. It may also list further
        addresses of this process, which are replaced by its own.
        """
        known = [self._context.me if seed in self._aliases else seed for seed in seeds]
        return sorted(known, key=lambda seed: not self._is_fresh(self._closed_since.get(seed, inf), now))

    def on_list(
        self, addresses: Sequence[Endpoint], asked_at: float, now: float, details: Details = NO_DETAILS
    ) -> None:
        """Handle a new list of replicas from the witness.

        Update whether this member may grant leases and whether its cluster has ended, and probe the replicas.
        """
        context = self._context
        listing = self._listing
        was_listed, was_informed, before = bool(listing.addresses), listing.is_informed, set(listing.recent)
        if listing.record(addresses, asked_at, now, details.revision):
            context.stats["witness_lapses"] += was_listed
            if listing.is_unchanged:
                self._suspend()
            else:
                self.revoke()
            self._answers.clear()
            self._silent_since.clear()
        if not was_informed or not before <= listing.recent.keys():
            self._refused_at.clear()  # a process may have started there, and a dropped member cleared it
        if len(listing.recent) > ASKED_FOR_CLEARANCE + 1:  # most join before all members need to probe them
            added = {one: now for one in listing.recent if one not in before}
            self._accounted_at |= added
            self._young |= added
        self._young = {one: at for one, at in self._young.items() if now < at + listing.wait}
        is_blocked = listing.is_informed and context.configuration is not None and not self._is_cleared
        self._blocked_rounds = self._blocked_rounds + 1 if is_blocked else 0
        if details.search is not None:
            self.siblings.on_search(details.search, now)
        self._crashed = details.crashed
        if addresses:
            lag = self._lag.measure(addresses, context.configuration, asked_at, now)
            if wait_for_lag(lag) > listing.wait:
                context.stats["witness_lags"] += 1
                self.lag = max(self.lag, lag)
        if context.gossip is not None or any(map(_has_quorum, self._answers.values())):
            self._quorum_seen_at = now
        self._ended = context.configuration if self._finds_end(now) else None
        if not self._skips_round():
            self.ask(now)
        self._rounds_without_quorum = self._rounds_without_quorum + 1 if context.quorum_lost else 0

    def on_ack(self, ack: ProbeAck, now: float) -> None:
        """Handle an answer to a probe, after the cluster of its sender was ranked."""
        self._closed_since.pop(ack.sender, None)
        if ack.size and ack.cluster_id is not None and not ack.cluster_is_recent:
            self._established[ack.cluster_id] = None
        if ack.sender_is_cleared and ack.sender in (self._context.configuration or ()):
            self._voucher = ack.sender
        if (address := self._questions.pop(ack.sequence, None)) is None:
            return
        self._answers[address], self._accounted_at[address] = ack, now
        self._refused_at.pop(address, None)
        self._closed_since.pop(address, None)
        if ack.cluster_name == self._context.outbox.cluster_name:
            self._silent_since.pop(address, None)
        if ack.node_id == self._context.node_id:
            self._aliases.add(address)
        if ack.size and ack.cluster_id is not None and ack.sender_is_cleared:
            self._vouched[ack.cluster_id] = self._asked_at
        self._seek_clearance(now)

    def on_refused(self, address: Endpoint, now: float) -> None:
        """Record that no process listens at an address, as while a replica starts or crashes."""
        self.siblings.on_refused(address)
        if address in self._listing.recent:
            self._refused_at[address] = self._accounted_at[address] = self._young[address] = now
            self._closed_since.setdefault(address, now)
            self._seek_clearance(now)

    def on_entered(self, before: Configuration | None, now: float) -> None:
        """Reset the permission to grant leases on entering a cluster. ``before`` is the previous view."""
        view = self._context.configuration
        assert view is not None, "it has entered a cluster"
        if before is not None and before.cluster_id != view.cluster_id:
            self._report_recovery(before)
        self._remember_claim(before)
        self._is_cleared, self._may_resume = self._is_vouched(view, now), False

    def revoke(self) -> None:
        """Withdraw this member's permission to grant leases, because another cluster may work by now."""
        self._remember_claim(self._context.configuration)
        self._is_cleared = self._may_resume = False
        self._vouched.clear()
        self._questions.clear()

    def ask(self, now: float) -> None:
        """Begin a round of probes to the listed addresses, to obtain permission to grant leases.

        Either all addresses answer, or a fellow member that has the permission does. A round begins in each
        new cluster too, because the probes must show that cluster to the others.
        """
        context, targets = self._context, self._choose_targets(now)
        self._asked_at, self._answers = now, {}
        self._silent_since = {one: self._silent_since.get(one, now) for one in targets}
        recent = self._listing.recent
        self._closed_since = {one: at for one, at in self._closed_since.items() if one in recent}
        self._accounted_at = {one: at for one, at in self._accounted_at.items() if one in recent}
        self._aliases.intersection_update(recent)
        self._vouched = {one: at for one, at in self._vouched.items() if self._is_fresh(at, now)}
        self._questions = {1 + context.rng.getrandbits(NUMBER_BITS): one for one in targets}
        for number, address in self._questions.items():
            context.probe_address(address, number)
        if not self._is_cleared and context.configuration is not None:
            self.siblings.ask(now)
        self._seek_clearance(now)

    def _remember_claim(self, view: Configuration | None) -> None:
        if self.has_claim and view is not None:
            self._had_claim, self._established[view.cluster_id] = True, None

    def _suspend(self) -> None:
        """Pause lease grants after a gap in the look-ups, during which the platform kept listing this member.

        No other member can have counted it as gone, so it need not probe all replicas again. But a cluster in
        pods that the witness omits may have begun to work.
        """
        had_claim = self.has_claim
        self.revoke()
        self._may_resume = had_claim
        self.siblings.forget_answers()

    def _skips_round(self) -> bool:
        """Return whether one of many members without a quorum keeps its last round open for this look-up.

        All of them probe all replicas, and N² probes at each look-up could keep the quorum from returning.
        Frequent rounds are needed only to confirm the cluster's end, once half of the voters seem to be gone.
        """
        context, view, peers = self._context, self._context.configuration, len(self._listing.recent) - 1
        if view is None or context.gossip is None or not context.quorum_lost or peers <= PEERS_PER_ROUND:
            return False
        running = set(self._listing.addresses) - self._crashed
        gone = sum(
            one.endpoint not in running or self._answers.get(one.endpoint, one).node_id != one.node_id
            for one in view.members
            if one.votes
        )
        is_due = self._rounds_without_quorum % max(SHORTEST_TURN, peers // PEERS_PER_ROUND) == 0
        return not is_due and gone <= view.voter_count - classic_quorum(view.voter_count)

    def _choose_targets(self, now: float) -> list[Endpoint]:
        context, listing, view = self._context, self._listing, self._context.configuration
        if not self.is_listed(now):
            return []
        others = [address for address in listing.recent if address != context.me]
        if view is not None and (context.quorum_lost or context.gossip is None):
            return [one for one in dict.fromkeys((*others, *view.voters)) if one != context.me]
        if self._is_cleared and view is not None:
            return self._find_outsiders(now)
        most = ASKED_FOR_CLEARANCE if view is not None and listing.is_informed else ASKED_AT_START
        return others if len(others) <= most else self._choose_among_many(others, now)

    def _choose_among_many(self, others: list[Endpoint], now: float) -> list[Endpoint]:
        """Return all peers at the first running replica, and in turn at one more. The rest ask a few."""
        context, listing, view = self._context, self._listing, self._context.configuration
        # a joiner has to notice when they start, because it ranks them behind itself
        closed = list(self._closed_since) if view is None else []
        order = [
            context.me if one in self._aliases else one
            for one in listing.addresses
            if one == context.me or (one not in self._closed_since and (view is None or one in view))
        ]
        turn = self._blocked_rounds // max(SHORTEST_TURN, len(others) // PEERS_PER_ROUND)
        if view is not None and listing.is_informed:
            ready = [one for one in order if one == context.me or one not in self._young]
            if context.me in (ready[0], ready[turn % len(ready)]):
                return others
        if order[0] == context.me:
            asked = [*closed, *context.rng.sample(others, min(len(others), ASKED_FOR_CLEARANCE))]
        elif view is None:  # a late replica will be called, and need not look for the first running one
            asked = [*closed, order[0]] if context.me in order[:ASKED_FOR_CLEARANCE] else closed
        else:  # probes of all subjects would open the connections that a slow start spreads out
            asked = [order[0], self._voucher]
        return [one for one in dict.fromkeys(asked) if one != context.me]

    def _find_outsiders(self, now: float) -> list[Endpoint]:
        """Return some replicas that the witness lists outside the view, unheard for its ``wait`` seconds."""
        view, horizon = self._context.configuration, now - self._listing.wait
        others = (one for one in self._listing.addresses if view is not None and one not in view)
        return [one for one in others if self._accounted_at.get(one, -inf) < horizon][:ASKED_FOR_CLEARANCE]

    def _seek_clearance(self, now: float) -> None:
        context, view = self._context, self._context.configuration
        if self._is_cleared or view is None or context.gossip is None or context.embargo.is_outranked:
            return
        if self._is_vouched(view, now):
            self._is_cleared = True
        elif self.siblings.find_rivals(now):
            self._may_resume = False
        elif not self.siblings.is_searched(now) or self._find_renamed():
            return
        elif self._may_resume:
            self._is_cleared = True
        elif self._is_fresh(self._asked_at, now) and not context.quorum_lost and self._is_complete(now):
            self._is_cleared = True
            context.absence.begin_era()  # another cluster may have come and gone

    def _is_vouched(self, view: Configuration, now: float) -> bool:
        return self._is_fresh(self._vouched.get(view.cluster_id, -inf), now)

    def _is_fresh(self, asked_at: float, now: float) -> bool:
        """Return whether ``asked_at`` is so recent that no whole embargo can have passed since."""
        return now <= asked_at + tolerated_delay(self._context.settings)

    def _is_complete(self, now: float) -> bool:
        """Return whether the current probes of replicas account for every process that may hold a lease."""
        return self._listing.is_informed and self.is_listed(now) and not self._find_unaccounted(now)

    def _find_unaccounted(self, now: float) -> list[Endpoint]:
        horizon = now - self._listing.validity  # the transport does not try to connect at each probe
        silent = (one for one in self._listing.recent if one not in self._answers and one != self._context.me)
        return [address for address in silent if self._refused_at.get(address, -inf) < horizon]

    def _find_renamed(self) -> list[Endpoint]:
        """Return the replicas that may work under another name. They wait for a process that was cleared."""
        name, recent = self._context.outbox.cluster_name, () if self._had_claim else self._listing.recent
        foreign = (one for one, ack in self._answers.items() if ack.cluster_name != name and one in recent)
        return [one for one in foreign if self._answers[one].sender_has_claim is not False]

    def _finds_end(self, now: float) -> bool:
        context, view = self._context, self._context.configuration
        if view is None or not self._is_complete(now):
            return False
        if context.gossip is None:  # it is evicted, and does not know the present voters
            return now >= self._quorum_seen_at + self._listing.wait
        if not context.quorum_lost:
            return False
        if any(_has_quorum(ack) and ack.cluster_id == view.cluster_id for ack in self._answers.values()):
            return False  # only this member is behind
        ended = sum(self._is_gone(voter, now) for voter in view.members if voter.votes)
        return ended > view.voter_count - classic_quorum(view.voter_count)

    def _is_gone(self, voter: Member, now: float) -> bool:
        if is_durable(voter):
            return False  # it may return with its file
        if (ack := self._answers.get(voter.endpoint)) is not None:
            return ack.node_id != voter.node_id
        # neither sign is enough: a firewall may refuse connections, and it may be a sidecar that has exited
        is_closed = not self._is_fresh(self._closed_since.get(voter.endpoint, inf), now)
        if is_closed and voter.endpoint in self._crashed:
            return True
        is_silent = not self._is_fresh(self._silent_since.get(voter.endpoint, inf), now)
        return is_silent and voter.endpoint not in self._listing.recent

    def _report_recovery(self, before: Configuration) -> None:
        """Notify the application if its last cluster was replaced because the witness omitted voters."""
        context = self._context
        listed = frozenset(self._listing.addresses) - self._crashed.intersection(self._closed_since)
        gone = tuple(voter for voter in before.voters if voter not in listed)
        was_stuck = context.quorum_lost or self._ended is before or 2 * len(gone) >= before.voter_count
        if gone and was_stuck and not context.lineage.replaced(before.cluster_id):
            context.stats["witnessed_recoveries"] += 1
            context.outbox.notify(VotersDropped(str(before.cluster_id), gone))


def _has_quorum(ack: ProbeAck) -> bool:
    return bool(ack.size) and not ack.quorum_lost
