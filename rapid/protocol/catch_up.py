"""State transfer: requests missed cuts, sends them to others, and compares gossip digests."""

from collections.abc import Hashable
from math import inf

from rapid.consensus.statements import Promise, Vote
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint, NodeId
from rapid.protocol.context import Context
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.history import History
from rapid.protocol.messages import CUTS_LIMIT, ConfigurationRequest, Cuts, Decided, GossipBatch, Snapshot

FUTURE_LIMIT = 256
"""The maximum number of stored gossip batches for later epochs. The latest epoch's are dropped first."""
FUTURE_ROOM = 32 * 1024 * 1024
"""The memory budget for those batches, in bytes."""
STRANGERS = 64
"""The maximum number of peers outside the view to ask, and to answer, within ``probe_retry``."""
REQUESTS = 256
"""The maximum number of peers from which an answer is expected."""
CUTS_ROOM = 32 * 1024 * 1024
"""The maximum size of the cuts in one answer, in bytes. The peer requests the rest separately."""


class CatchUp:
    """Helps this member to catch up on missed views, and others to do so.

    The history is kept for others after this process was evicted.
    """

    def __init__(self, context: Context) -> None:
        self._me = context.me
        self._settings = context.settings
        self._outbox = context.outbox
        self._lineage = context.lineage
        self.history = History(context.settings.view_history)
        self._former: tuple[ClusterId, History] | None = None
        """The cluster from which this process has moved to the present one, and its latest cuts."""
        self._future: list[tuple[GossipBatch, int]] = []
        self._future_size = 0
        self._asked_at: dict[Endpoint, float] = {}
        self._strangers: dict[Endpoint, float] = {}
        """When peers outside the view were last asked, oldest first; ``_asked_at`` has the members."""
        self._requested: dict[Endpoint, float] = {}
        """When each peer was last asked, oldest first. Kept across views, because answers may take long."""
        self._answered: dict[Endpoint, float] = {}
        """When each peer outside the view was last answered, oldest first."""
        self._unequal: dict[Endpoint, tuple[int, int]] = {}
        self.missed: Cuts | None = None
        """The missed cuts that a peer has sent, until all are applied."""
        self.is_applying = False
        """Whether a large cut is being applied. A peer that is ahead would send the same cut again."""

    def on_installed(self, before: Configuration | None, cut: Cut | None) -> None:
        """Record a newly installed configuration. ``cut`` is None after a snapshot."""
        if cut is not None and before is not None:
            self.history.append(before.version, cut)
        else:
            self.history.clear()
            self.missed = None
        self.is_applying = False
        self._asked_at.clear()
        self._strangers.clear()
        self._unequal.clear()

    def moves(self, old: ClusterId) -> None:
        """Keep the history of the cluster that this process is leaving for another one."""
        self._former = old, self.history
        self.history = History(self._settings.view_history)

    # -- when this member is behind

    def ask(self, peer: Endpoint, view: Configuration, node_id: NodeId, now: float) -> None:
        """Request the missed views from a peer that has a newer one, at most once per ``probe_retry``."""
        pause = self._settings.probe_retry
        asked = self._asked_at if peer in view else self._strangers
        while (first := next(iter(asked), None)) is not None and asked[first] + pause <= now:
            del asked[first]
        if peer in asked or self.is_applying:
            return
        if asked is self._strangers and len(asked) >= STRANGERS:
            self._outbox.stats["dropped:catch_up_request"] += 1
            return
        asked[peer] = now
        self._requested.pop(peer, None)
        self._requested[peer] = now
        if len(self._requested) > REQUESTS:
            del self._requested[next(iter(self._requested))]
        self._outbox.stats["catch_up_requests"] += 1
        self._outbox.send(peer, ConfigurationRequest(self._me, view.cluster_id, view.version, node_id))

    def asked_lately(self, peer: Endpoint, now: float) -> bool:
        """Return whether an answer of this peer may still arrive; a large configuration takes long."""
        return self._requested.get(peer, -inf) + self._settings.join_timeout > now

    def keep(self, batch: GossipBatch) -> None:
        """Buffer a gossip batch about a view that this member has not installed, within a memory limit."""
        size = _size(batch)
        self._future.append((batch, size))
        self._future_size += size
        while len(self._future) > FUTURE_LIMIT or self._future_size > FUTURE_ROOM:
            latest = max(range(len(self._future)), key=lambda at: self._future[at][0].version)
            self._future_size -= self._future.pop(latest)[1]
            self._outbox.stats["dropped:future_gossip"] += 1

    def take_kept(self) -> list[GossipBatch]:
        """Remove and return the stored gossip of later epochs, oldest first."""
        kept, self._future, self._future_size = self._future, [], 0
        return [batch for batch, _ in kept]

    # -- when a peer is behind

    def answer(
        self, request: ConfigurationRequest, view: Configuration, token: Hashable | None, now: float
    ) -> None:
        """Send the cuts that the peer has missed, or the whole configuration.

        Peers outside the view may be former members, so a few of them are answered as well.
        """
        if request.cluster_id != view.cluster_id:
            self._outbox.reject("request_for_other_cluster", request.sender)
        elif request.have is not None and request.have > view.version:
            self._outbox.reject("request_from_newer_version", request.sender)
        elif request.have is None or request.have < view.version:
            if request.sender not in view and not self._may_answer(request.sender, now):
                self._outbox.stats["dropped:configuration_request"] += 1
                return
            cuts = None if request.have is None else self.history.since(request.have)
            if cuts is None or request.have is None:
                self._outbox.answer(token, request.sender, Snapshot(self._me, view, self._lineage.ids))
            else:
                missed = Cuts(self._me, view.cluster_id, request.have, _first(cuts))
                self._outbox.answer(token, request.sender, missed)

    def remind(self, batch: GossipBatch) -> None:
        """Answer gossip from a cluster that this process has left with the cut decided in that epoch.

        This process may have cast the deciding vote on its own departure, and that message may be lost.
        """
        if self._former is None or self._former[0] != batch.cluster_id:
            return
        if (cut := self._former[1].at(batch.version)) is not None:
            decided = Decided(self._me, batch.cluster_id, batch.version, cut.digest, cut)
            self._outbox.send(batch.sender, decided)

    def _may_answer(self, peer: Endpoint, now: float) -> bool:
        """Apply the rate limit for sending missed views to non-members; return whether this peer passes."""
        answered, pause = self._answered, self._settings.probe_retry
        while (first := next(iter(answered), None)) is not None and answered[first] + pause <= now:
            del answered[first]
        if peer in answered or len(answered) >= STRANGERS:
            return False
        answered[peer] = now
        return True

    # -- when both are in the same epoch

    def compare(self, peer: Endpoint, digest: int, epoch: Epoch) -> None:
        """Exchange all gossip with a voter whose gossip digest shows that one side has missed entries.

        The same two digests must differ twice in a row, because entries may still be on their way.
        """
        own_digest = epoch.gossip.digest
        # members without a vote do not receive the gossip of others
        floods = epoch.gossip.is_comparable and epoch.votes and epoch.configuration.votes(peer)
        if digest == own_digest or not floods:
            self._unequal.pop(peer, None)
        elif self._unequal.get(peer) != (own_digest, digest):  # entries may be on their way
            self._unequal[peer] = (own_digest, digest)
        else:
            del self._unequal[peer]
            self._outbox.stats["gossip_exchanges"] += 1
            self._outbox.send(peer, epoch.gossip.full_state(complete=True))


def _size(batch: GossipBatch) -> int:
    """Return the approximate size of these entries in memory, in bytes."""
    statements: list[Promise | Vote] = [*batch.promises, *batch.votes]
    count = 1 + len(batch.alerts) + len(batch.prepares) + len(batch.accepts) + len(statements)
    subjects = sum(memory_size.of_metadata(alert.subject) for alert in batch.alerts)
    proposals = sum(map(memory_size.of_cut, batch.proposals))
    proposals += sum(map(memory_size.of_value, batch.writes))
    voters = sum(statement.voters.bit_length() // 8 for statement in statements)
    return memory_size.CHANGE * count + subjects + proposals + voters


def _first(cuts: tuple[Cut, ...]) -> tuple[Cut, ...]:
    """Return as many of the first cuts as fit into one response to a member that has missed views."""
    room = CUTS_ROOM
    for count, cut in enumerate(cuts[:CUTS_LIMIT]):
        room -= memory_size.of_cut(cut)
        if room < 0 and count:
            return cuts[:count]
    return cuts[:CUTS_LIMIT]
