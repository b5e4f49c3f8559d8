"""Gossip of one epoch: an append-only log of entries, and how far each neighbour has received it."""

from collections.abc import Callable, Sequence
from functools import lru_cache
from math import inf

import xxhash

from rapid.consensus.instance import Statement
from rapid.consensus.statements import Accept, Prepare, Promise, Rank, Vote
from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.delays import Delays
from rapid.detection.subject_reports import DOWN, UPDATED, WITHDRAWN, process_of
from rapid.overlay.agreed_values import Value
from rapid.overlay.cut import Cut, CutDigest
from rapid.overlay.member import ClusterId, Endpoint, NodeId
from rapid.protocol.messages import GossipBatch

type GossipEntry = Alert | Cut | Value | Statement
QUICK_BATCHES = 3
"""The number of initial batches of an epoch that are sent without a pause. A single change needs no more."""
GATHERING = 0.1
"""The fraction of an interval for which a forwarded entry waits for others."""
MESH_DELAY = 4
"""Intervals before an entry is forwarded in a full mesh. Its source has already sent it to everyone, so
forwarding only covers broken links."""
DIVERSION_TIMEOUT = 2
"""How long entries may be diverted before and after a proposal, as a multiple of ``fast_round_timeout``."""
COMPACTION = 64
"""The number of forgotten ranks and superseded alerts that triggers a compaction of the log."""


class Gossip:
    """Sends new entries to the neighbours in batches, each entry once, and not back to its source.

    In the first batches, the entries of this member leave at once, and those of others after a moment. Later
    batches leave ``interval`` seconds after the one before at the earliest, so that entries which arrive in
    between travel together, and later still if the member lags.

    The first ``fanout`` neighbours receive the batches, by default all. ``due`` is the next time to
    :meth:`wake`. ``digest`` has 64 bits, which are equal at two members that know the same entries, in
    whatever order they arrived.
    """

    def __init__(
        self,
        me: Endpoint,
        cluster_id: ClusterId,
        version: int,
        neighbours: Sequence[Endpoint],
        interval: float,
        delays: Delays,
        send: Callable[[Endpoint, GossipBatch], None],
        fanout: int | None = None,
    ) -> None:
        self._me = me
        self._cluster_id = cluster_id
        self._version = version
        self._targets = tuple(neighbours)
        self._avoided: set[Endpoint] = set()
        self._fanout = len(self._targets) if fanout is None else fanout
        self._mesh = fanout is None
        self.neighbours: tuple[Endpoint, ...] = self._targets[: self._fanout]
        self._interval = interval
        self._send = send
        self._log: list[tuple[GossipEntry, Endpoint | None]] = []
        self._cursors = dict.fromkeys(self._targets, 0)
        self._delays = delays
        self._last = -inf
        self._batches = 0
        self._statements: dict[Rank, dict[Statement, int]] = {}
        """The known statements at each rank that was not forgotten, with their voters as a bitmap."""
        self._reported: dict[tuple[Endpoint, bytes], int] = {}
        """The rings on which each member was ever reported DOWN."""
        self._revisions: dict[tuple[Endpoint, bytes], dict[int, int]] = {}
        """The present revision of these reports by ring, where it is not 0."""
        self._forgotten = 0
        self._full_state: dict[bool, GossipBatch] = {}
        self.digest: int = 0
        self.count: int = 0
        """The number of entries ever appended."""
        self.due: float = inf
        self.divert: Callable[[GossipEntry, Endpoint | None, float], None] | None = None
        """If set, it receives the new entries, and the neighbours do not until :meth:`flood`."""

    def append(self, entry: GossipEntry, source: Endpoint | None, now: float) -> None:
        """Add a new entry. ``source`` is the peer that sent it, or None for an entry of this member."""
        if isinstance(entry, Alert):
            self.digest ^= self._record(entry)
        elif isinstance(entry, Cut | Value):
            self.digest ^= _hash_bits(entry.digest, 1)
        else:
            statement, bits = _split_by_voters(entry)
            known_here = self._statements.setdefault(entry.rank, {})
            known = known_here.get(statement, 0)
            known_here[statement] = known | bits
            self.digest ^= _hash_bits(statement, bits & ~known)
        self._log.append((entry, source))
        self.count += 1
        self._full_state.clear()
        if self.divert is not None:
            self.divert(entry, source, now)
        elif self.neighbours and self.due > now:
            intervals = 0 if source is None else MESH_DELAY if self._mesh else GATHERING
            soonest = now + intervals * self._interval
            if self._batches >= QUICK_BATCHES:
                soonest = max(soonest, self._last + self._pause_before(entry, now))
            self.due = min(self.due, soonest)

    def flush(self, now: float) -> None:
        """Send the pending alerts and votes without the usual batching delay, even if this member lags."""
        if self.divert is None:
            self.due = min(self.due, now)

    def flood(self, now: float) -> None:
        """Switch from the convergecast's tree to plain gossip, and send the neighbours all entries."""
        self.divert = None
        if self._log:
            self.due = now

    @property
    def is_comparable(self) -> bool:
        """Whether a lasting difference of digests shows a loss. Only a large tree may last that long."""
        return self.divert is None or self._mesh

    @property
    def alerts(self) -> list[Alert]:
        return [entry for entry, _ in self._log if isinstance(entry, Alert)]

    def send_collected(self, entries: Sequence[GossipEntry], targets: Sequence[Endpoint]) -> None:
        """Send entries along the convergecast's tree, in one batch."""
        self.send_now(entries, targets, collected=True)

    def send_empty(self, targets: Sequence[Endpoint]) -> None:
        """Send an empty batch, which tells the targets that this member still uses the convergecast."""
        batch = self.build_collected()
        for target in targets:
            self._send(target, batch)

    def build_collected(self, entries: Sequence[GossipEntry] = ()) -> GossipBatch:
        """Return a batch of the convergecast, which may be empty."""
        batch = self._batch([(entry, None) for entry in entries]) or self._new_batch()
        batch.collected = True
        return batch

    def send_now(
        self, entries: Sequence[GossipEntry], targets: Sequence[Endpoint], *, collected: bool = False
    ) -> None:
        """Send some entries immediately, in one batch. ``collected`` marks a batch of the convergecast."""
        if (batch := self._batch([(entry, None) for entry in entries])) is not None:
            batch.collected = collected
            for target in targets:
                self._send(target, batch)

    def avoid(self, neighbour: Endpoint) -> None:
        """Stop gossiping to an unresponsive neighbour. Its replacement gets all entries of this epoch."""
        self._avoided.add(neighbour)
        self._choose_neighbours()

    def trust(self, neighbour: Endpoint, now: float) -> None:
        """Use an avoided neighbour again because it answers, and send it the entries that it has missed."""
        if neighbour in self._avoided:
            self._avoided.discard(neighbour)
            self._choose_neighbours()
            lags = neighbour in self.neighbours and self._cursors[neighbour] < len(self._log)
            if lags and self.divert is None:
                self.due = min(self.due, max(now, self._last + self._interval))

    def forget(self, rank: Rank) -> None:
        """Discard the Paxos messages of this ballot number (rank); the caller must not append them again."""
        for statement, bits in self._statements.pop(rank, {}).items():
            self.digest ^= _hash_bits(statement, bits)
        self._full_state.clear()
        self._count_obsolete()

    def wake(self, now: float) -> None:
        """Send each neighbour the entries that it lacks."""
        if now < self.due:
            return
        self.due = inf
        self._last = now
        self._batches += 1
        end = len(self._log)
        batches: dict[int, GossipBatch | None] = {}
        sources: dict[int, set[Endpoint | None]] = {}
        for neighbour in self.neighbours:
            start = self._cursors[neighbour]
            if start == end:
                continue
            self._cursors[neighbour] = end
            if start not in sources:
                sources[start] = {source for _, source in self._log[start:]}
            if neighbour in sources[start]:
                batch = self._batch([logged for logged in self._log[start:] if logged[1] != neighbour])
            else:
                if start not in batches:
                    batches[start] = self._batch(self._log[start:])
                batch = batches[start]
            if batch is not None:
                self._send(neighbour, batch)

    def _record(self, alert: Alert) -> int:
        """Record an alert, and return the bits to XOR into the digest by which peers compare their gossip.

        The reports that the alert supersedes are removed from the digest.
        """
        subject = alert.subject
        # without the reason: reports that differ only in it are the same
        name = (subject.endpoint, bytes(subject.node_id), int(alert.status))
        if alert.status is UPDATED:
            return _hash_bits(process_of(alert), alert.rings)
        if alert.status not in (DOWN, WITHDRAWN):
            return _hash_bits((*name, alert.revision) if alert.revision else name, alert.rings)
        process = name[:2]
        reported = self._reported.get(process, 0)
        self._reported[process] = reported | alert.rings
        mark = _hash_bits((*process, alert.revision), alert.rings)
        if alert.revision:
            revisions = self._revisions.setdefault(process, {})
            for ring in range(alert.rings.bit_length()):
                if alert.rings >> ring & 1:
                    if reported >> ring & 1:
                        mark ^= _hash_bits((*process, revisions.get(ring, 0)), 1 << ring)
                        self._count_obsolete()
                    revisions[ring] = alert.revision
        return mark

    def _count_obsolete(self) -> None:
        """Count an obsolete log entry, and compact the log when there are enough."""
        self._full_state.clear()
        self._forgotten += 1
        if self._forgotten >= COMPACTION:
            self._compact()

    def _current_rings(self, alert: Alert) -> int:
        """Return the rings on which this alert was not superseded."""
        if not self._revisions or alert.status not in (DOWN, WITHDRAWN):
            return alert.rings
        revisions = self._revisions.get((alert.subject.endpoint, bytes(alert.subject.node_id)))
        if revisions is None:
            return alert.rings
        return sum(
            1 << ring
            for ring in range(alert.rings.bit_length())
            if alert.rings >> ring & 1 and revisions.get(ring, 0) == alert.revision
        )

    def _choose_neighbours(self) -> None:
        targets = [target for target in self._targets if target not in self._avoided] or self._targets
        self.neighbours = tuple(targets[: self._fanout])

    def _pause_before(self, entry: GossipEntry, now: float) -> float:
        """Return the least time between the last batch and one with this entry, in seconds."""
        share = 1.0 if isinstance(entry, Alert) else 0.5  # members wait for each other's votes
        return max(self._interval, share * self._delays.gossip_pause(now))

    def full_state(self, complete: bool) -> GossipBatch:
        """Return a batch with all entries, to synchronise with a peer.

        ``complete`` asks for the same in return.
        """
        batch = self._full_state.get(complete)
        if batch is None:
            batch = self._batch(self._log, complete) or self._new_batch(complete=complete)
            self._full_state[complete] = batch
        return batch

    def informed(self, cut: Cut) -> set[Endpoint]:
        """Return the neighbours that hold this cut's contents, because they sent it or were sent it."""
        for at, (entry, source) in enumerate(self._log):
            if isinstance(entry, Cut) and entry.digest == cut.digest:
                return {
                    neighbour
                    for neighbour, cursor in self._cursors.items()
                    if at < cursor or source == neighbour
                }
        return set()

    def _batch(
        self, span: Sequence[tuple[GossipEntry, Endpoint | None]], complete: bool = False
    ) -> GossipBatch | None:
        """Build a batch from the entries that are not obsolete. Return None if there are none."""
        if (
            len(span) == 1
            and isinstance(only := span[0][0], Alert)
            and self._current_rings(only) == only.rings
        ):
            return self._new_batch((only,), complete=complete)
        alerts: dict[tuple[Endpoint, NodeId, Status, AlertReason, int], Alert] = {}
        proposals: list[Cut] = []
        writes = tuple([entry for entry, _ in span if isinstance(entry, Value)])
        prepares: list[Prepare] = []
        accepts: list[Accept] = []
        promises: dict[tuple[Rank, Rank, CutDigest | None], int] = {}
        votes: dict[tuple[Rank, CutDigest], int] = {}
        for entry, _ in span:
            if isinstance(entry, Alert):
                rings = self._current_rings(entry)
                if not rings:
                    continue
                about = (*process_of(entry), entry.status, entry.reason, entry.revision)
                other = alerts.get(about)
                if other is None:
                    alerts[about] = entry if rings == entry.rings else entry._replace(rings=rings)
                else:
                    observer = entry.observer if entry.observer == other.observer else None
                    alerts[about] = Alert(
                        observer,
                        other.subject,
                        other.status,
                        other.rings | rings,
                        other.reason,
                        other.revision,
                    )
            elif isinstance(entry, Cut):
                proposals.append(entry)
            elif isinstance(entry, Value) or entry.rank not in self._statements:
                continue
            elif isinstance(entry, Vote):
                choice = (entry.rank, entry.digest)
                votes[choice] = votes.get(choice, 0) | entry.voters
            elif isinstance(entry, Promise):
                last = (entry.rank, entry.vrank, entry.digest)
                promises[last] = promises.get(last, 0) | entry.voters
            elif isinstance(entry, Prepare):
                prepares.append(entry)
            else:
                accepts.append(entry)
        if not (alerts or proposals or prepares or promises or accepts or votes or writes):
            return None
        return self._new_batch(
            tuple(alerts.values()),
            tuple(proposals),
            tuple(prepares),
            tuple(Promise(*last, voters) for last, voters in promises.items()),
            tuple(accepts),
            tuple(Vote(*choice, voters) for choice, voters in votes.items()),
            complete,
            writes,
        )

    def _new_batch(
        self,
        alerts: tuple[Alert, ...] = (),
        proposals: tuple[Cut, ...] = (),
        prepares: tuple[Prepare, ...] = (),
        promises: tuple[Promise, ...] = (),
        accepts: tuple[Accept, ...] = (),
        votes: tuple[Vote, ...] = (),
        complete: bool = False,
        writes: tuple[Value, ...] = (),
    ) -> GossipBatch:
        return GossipBatch(
            self._me,
            self._cluster_id,
            self._version,
            alerts,
            proposals,
            prepares,
            promises,
            accepts,
            votes,
            complete,
            writes,
        )

    def _compact(self) -> None:
        """Drop superseded alerts and votes from the gossip history, and adjust each neighbour's position."""
        log, self._log = self._log, []
        positions = [0]
        for logged in log:
            entry = logged[0]
            if isinstance(entry, Alert):
                is_current = self._current_rings(entry) != 0
            else:
                is_current = isinstance(entry, Cut | Value) or entry.rank in self._statements
            if is_current:
                self._log.append(logged)
            positions.append(len(self._log))
        self._cursors = {neighbour: positions[cursor] for neighbour, cursor in self._cursors.items()}
        self._forgotten = 0


def _split_by_voters(statement: Statement) -> tuple[Statement, int]:
    """Return a statement without its voters, and its voters as a bitmap.

    Only votes and promises have voters. Any other statement gets the bitmap 1, so that it is hashed once.
    """
    if isinstance(statement, Vote):
        return Vote(statement.rank, statement.digest, 0), statement.voters
    if isinstance(statement, Promise):
        return Promise(statement.rank, statement.vrank, statement.digest, 0), statement.voters
    return statement, 1


@lru_cache(maxsize=1 << 12, typed=True)
def _hash_bits(name: object, bits: int) -> int:
    """Hash a name with each bit of a bitmap to 64 bits, and combine the hashes by exclusive or."""
    mark, encoded = 0, repr(name).encode()
    while bits:
        lowest = bits & -bits
        mark ^= xxhash.xxh64_intdigest(encoded, lowest.bit_length())
        bits ^= lowest
    return mark
