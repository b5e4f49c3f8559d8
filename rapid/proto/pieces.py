"""Divides large messages into pieces that can be decoded one by one.

A piece is an encoded message that contains some of the repeated fields; the first one contains all other
fields, too. ``rapid/proto/assembly.py`` reassembles them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple

from rapid.consensus.statements import Accept, Prepare, Promise, Vote
from rapid.detection.alert import Alert
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member
from rapid.proto import rapid_pb2 as pb
from rapid.proto import value_parts, values, work
from rapid.proto.members import MEMBERS, encode_members
from rapid.proto.value_parts import Part
from rapid.protocol.lineage import PREDECESSORS_LIMIT
from rapid.protocol.messages import Cuts, Decided, GossipBatch, Message, NewClusterForced, Snapshot

# Upper bounds for the encoded size of each kind of field, without its strings.
_FIELDS = 96 + 18 * PREDECESSORS_LIMIT
"""An upper bound for the total bytes of the fields that only the first piece contains."""
_CHANGE = 48
_ENTRY = 16
_ALERT = 64
_STATEMENT = 64
_GROUP = 32
"""The number of members that are measured together, which is several times faster than one by one."""

type _Change = Removal | Member | Part
type _Statement = Prepare | Promise | Accept | Vote


class LargeMessage:
    """A message that is too large for one frame. Each piece is encoded when it is first needed, and then
    cached.

    ``size`` is an upper bound for the bytes of all pieces together; ``len()`` returns the same.
    """

    __slots__ = ("_encoded", "header", "pieces", "size")

    def __init__(self, kind: str, message: Any, k: int, pieces: Sequence[_Piece]) -> None:
        self.pieces: Sequence[_Piece] = pieces
        self.size: int = sum(piece.size for piece in pieces)
        self.header: pb.Header = pb.Header(
            kind=pb.Message.DESCRIPTOR.fields_by_name[kind].number,
            cluster_id=message.cluster_id,
            version=message.version,
            k=k,
            size=self.size,
        )
        self._encoded: list[bytes | None] = [None] * len(pieces)

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[bytes]:
        for number, piece in enumerate(self.pieces):
            encoded = self._encoded[number]
            if encoded is None:
                encoded = self._encoded[number] = piece.make().SerializeToString(deterministic=True)
            yield encoded


type Encoded = bytes | LargeMessage


class _Piece:
    """A lazily built piece of a large message: its factory function, and an upper bound for its bytes."""

    __slots__ = ("make", "size")

    def __init__(self, size: int, make: Callable[[], pb.Message]) -> None:
        self.size = size
        self.make = make


NEVER = frozenset(Message.__args__) - {GossipBatch, Snapshot, NewClusterForced, Cuts, Decided}
"""The message types that always fit into one frame."""


def count(message: Message) -> int:
    """Return how many repeated values a message contains; 0 for the kinds that are never large."""
    match message:
        case GossipBatch():
            statements = len(message.prepares) + len(message.promises) + len(message.accepts)
            cuts = sum(cut.size for cut in message.proposals) if message.proposals else 0
            return len(message.alerts) + statements + len(message.votes) + cuts + len(message.writes)
        case Snapshot() | NewClusterForced():
            return message.configuration.size + len(message.configuration.values)
        case Cuts():
            return sum(cut.size for cut in message.cuts)
        case Decided():
            return 0 if message.cut is None else message.cut.size
        case _:
            return 0


def divided(message: Message, limit: int) -> LargeMessage | None:
    """Divide a message into pieces, each at most ``limit`` bytes and :data:`work.LIMIT` units of work.

    Return None when the message fits into one piece, or when its kind is never large. Each piece of a gossip
    batch is a valid batch by itself, except that a proposal or a write may continue in the next one.
    """
    runs = _Runs(limit - _FIELDS)
    match message:
        case GossipBatch():
            large = LargeMessage("gossip_batch", message, 0, _gossip_pieces(message, runs))
        case Decided():
            cuts = () if message.cut is None else (message.cut,)
            large = LargeMessage("decided", message, 0, _decided_pieces(message, runs.of_cuts(cuts)))
        case Cuts():
            large = LargeMessage("cuts", message, 0, _cuts_pieces(message, runs.of_cuts(message.cuts)))
        case Snapshot(configuration=configuration):
            pieces = _snapshot_pieces(message, runs.of_configuration(configuration))
            large = LargeMessage("snapshot", configuration, configuration.k, pieces)
        case NewClusterForced(configuration=configuration):
            pieces = _forced_pieces(message, runs.of_configuration(configuration))
            large = LargeMessage("new_cluster_forced", message, configuration.k, pieces)
        case _:
            return None
    return None if runs.fit_together else large


class _Fragment:
    """A cut, or a part of one. ``more`` is True when it continues in the next piece."""

    __slots__ = ("joined", "more", "removed", "updated", "writes")

    def __init__(self) -> None:
        self.removed: list[Removal] = []
        self.joined: list[Member] = []
        self.updated: list[Member] = []
        self.writes: list[Part] = []
        self.more = False

    @property
    def empty(self) -> bool:
        return not (self.removed or self.joined or self.updated or self.writes)

    def packed(self) -> pb.Cut:
        packed = values.changes(self.removed, self.joined, self.updated, map(Part.pack, self.writes))
        packed.more = self.more
        return packed


class _Group(NamedTuple):
    """Changes of a cut that travel in one piece of a large message, with their size and decoding cost."""

    changes: Sequence[_Change]
    size: int
    units: int


class _Runs:
    """Splits a message's items into *runs*: lists that fit into one piece, each returned with its size."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._unit = -(-limit // work.LIMIT)
        self._total = 0

    @property
    def fit_together(self) -> bool:
        """Whether all items split so far would fit into a single piece."""
        return self._total <= self._limit

    def _cost(self, size: int, units: int) -> int:
        """Combine size and decoding work into one cost in bytes, add it to the total, and return it."""
        cost = max(size, units * self._unit)
        self._total += cost
        return cost

    def of[Item](
        self, items: Iterable[Item], size: Callable[[Item], int], units: Callable[[Item], int]
    ) -> list[tuple[int, list[Item]]]:
        """Split items into lists that each fit into one piece of a large message; return each with its size.

        ``size`` returns an item's bytes, and ``units`` its decoding cost.
        """
        runs: list[tuple[int, list[Item]]] = []
        room, taken, run = self._limit, 0, list[Item]()
        for item in items:
            item_size = size(item)
            cost = self._cost(item_size, units(item))
            if cost > room and run:
                runs.append((taken, run))
                room, taken, run = self._limit, 0, []
            run.append(item)
            room -= cost
            taken += item_size
        if run:
            runs.append((taken, run))
        return runs

    def _group(self, members: Sequence[Member]) -> Iterator[_Group]:
        """Yield the members in groups with their size and work, singly if a group is too large.

        A group may fill at most a quarter of a piece.
        """
        for start in range(0, len(members), _GROUP):
            group = _measure_members(members[start : start + _GROUP])
            if 4 * max(group.size, group.units * self._unit) <= self._limit:
                yield group
            else:
                yield from map(_measure, group.changes)

    def of_configuration(self, configuration: Configuration) -> list[tuple[int, list[Any]]]:
        """Split a configuration's seats, members and agreed values into lists that fit one piece each."""
        groups = chain(
            map(_measure, configuration.seats),
            self._group(configuration.members),
            map(_measure, value_parts.split(configuration.values)),
        )
        runs = self.of(groups, attrgetter("size"), attrgetter("units"))
        return [(size, [*chain.from_iterable(group.changes for group in run)]) for size, run in runs]

    def of_cuts(self, cuts: Iterable[Cut]) -> list[tuple[int, list[_Fragment]]]:
        """Split cuts into lists that each fit one piece of a large message; a large cut spans several."""
        runs: list[tuple[int, list[_Fragment]]] = []
        room, taken, run = self._limit, 0, list[_Fragment]()
        for cut in cuts:
            cost = self._cost(_CHANGE, work.CUT)
            if cost > room and run:
                runs.append((taken, run))
                room, taken, run = self._limit, 0, []
            fragment = _Fragment()
            run.append(fragment)
            room -= cost
            taken += _CHANGE
            for field, (changes, size, units) in self._group_changes(cut):
                cost = self._cost(size, units)
                if cost > room and (not fragment.empty or len(run) > 1):
                    fragment.more = True
                    runs.append((taken, run))
                    fragment = _Fragment()
                    room, taken, run = self._limit - _CHANGE, _CHANGE, [fragment]
                getattr(fragment, field).extend(changes)
                room -= cost
                taken += size
        if run:
            runs.append((taken, run))
        return runs

    def _group_changes(self, cut: Cut) -> Iterator[tuple[str, _Group]]:
        """Yield the changes of a cut in order, each group with the name of its field."""
        for removal in cut.removed:
            yield "removed", _measure(removal)
        for group in self._group(cut.joined):
            yield "joined", group
        for group in self._group(cut.updated):
            yield "updated", group
        for part in value_parts.split(cut.writes):
            yield "writes", _measure(part)


def _gossip_pieces(message: GossipBatch, runs: _Runs) -> list[_Piece]:
    """Return the pieces of a gossip batch, each with entries of one kind."""
    pieces: list[_Piece] = []

    def add(found: Iterable[tuple[int, list[Any]]], field: str, pack: Callable[[Any], Any]) -> None:
        pieces.extend(
            _Piece(_FIELDS + size, partial(_gossip_piece, message, field, pack, run)) for size, run in found
        )

    add(runs.of(message.alerts, _alert_size, work.of_alert), "alerts", values.alert)
    add(runs.of(value_parts.split(message.writes), _change_size, _change_work), "writes", Part.pack)
    add(runs.of_cuts(message.proposals), "proposals", _Fragment.packed)
    add(runs.of(message.prepares, _statement_size, _statement_work), "prepares", values.prepare)
    add(runs.of(message.promises, _statement_size, _statement_work), "promises", values.promise)
    add(runs.of(message.accepts, _statement_size, _statement_work), "accepts", values.accept)
    add(runs.of(message.votes, _statement_size, _statement_work), "votes", values.vote)
    if message.complete or not pieces:
        pieces.append(_Piece(_FIELDS, partial(_last_gossip_piece, message)))
    return pieces


def _gossip_piece(message: GossipBatch, field: str, pack: Callable[[Any], Any], run: list[Any]) -> pb.Message:
    fields: dict[str, Any] = {field: map(pack, run), "collected": message.collected}
    return pb.Message(
        gossip_batch=pb.GossipBatch(cluster_id=message.cluster_id, version=message.version, **fields)
    )


def _last_gossip_piece(message: GossipBatch) -> pb.Message:
    """Make the last piece, which marks the gossip batch as complete."""
    return pb.Message(
        gossip_batch=pb.GossipBatch(
            cluster_id=message.cluster_id,
            version=message.version,
            complete=message.complete,
            collected=message.collected,
        )
    )


def _decided_pieces(message: Decided, runs: list[tuple[int, list[_Fragment]]]) -> list[_Piece]:
    def piece(number: int, run: list[_Fragment]) -> pb.Message:
        decided = pb.Decided(cut=run[0].packed() if run else None)
        if number == 0:
            decided.cluster_id, decided.version = message.cluster_id, message.version
            decided.digest = message.digest
        return pb.Message(decided=decided)

    return _pieces(piece, runs)


def _cuts_pieces(message: Cuts, runs: list[tuple[int, list[_Fragment]]]) -> list[_Piece]:
    def piece(number: int, run: list[_Fragment]) -> pb.Message:
        cuts = pb.Cuts(cuts=[fragment.packed() for fragment in run])
        if number == 0:
            cuts.cluster_id, cuts.version = message.cluster_id, message.version
        return pb.Message(cuts=cuts)

    return _pieces(piece, runs)


def _snapshot_pieces(message: Snapshot, runs: list[tuple[int, list[Member | Part]]]) -> list[_Piece]:
    def piece(number: int, run: list[Member | Part]) -> pb.Message:
        return pb.Message(snapshot=_pack_run(message, number, run))

    return _pieces(piece, runs)


def _forced_pieces(message: NewClusterForced, runs: list[tuple[int, list[Member | Part]]]) -> list[_Piece]:
    def piece(number: int, run: list[Member | Part]) -> pb.Message:
        forced = pb.NewClusterForced(configuration=_pack_run(message, number, run))
        if number == 0:
            forced.cluster_id, forced.version = message.cluster_id, message.version
        return pb.Message(new_cluster_forced=forced)

    return _pieces(piece, runs)


def _pack_run(message: Snapshot | NewClusterForced, number: int, run: list[Member | Part]) -> pb.Snapshot:
    """Build piece ``number`` of a large configuration from some of its members, seats and agreed values.

    The first piece also carries the configuration's id, version and digest.
    """
    configuration, processes = message.configuration, [item for item in run if isinstance(item, Member)]
    part = pb.Snapshot(
        seats=[values.member(process) for process in processes if process.endpoint not in configuration],
        values=[item.pack() for item in run if isinstance(item, Part)],
    )
    part.MergeFromString(encode_members(MEMBERS, [one for one in processes if one.endpoint in configuration]))
    if number == 0:
        part.predecessors.extend(message.predecessors)
        part.cluster_id, part.version = configuration.cluster_id, configuration.version
        part.k, part.digest = configuration.k, configuration.digest
    return part


def _pieces(
    make: Callable[[int, list[Any]], pb.Message], runs: Iterable[tuple[int, list[Any]]]
) -> list[_Piece]:
    """Return a large message's pieces: one for each list of items in ``runs``, or a single empty one."""
    found = list(runs) or [(0, [])]
    return [_Piece(_FIELDS + size, partial(make, number, run)) for number, (size, run) in enumerate(found)]


def _text_size(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode())


def _endpoint_size(endpoint: Endpoint) -> int:
    return 12 + _text_size(endpoint.host)


def _member_size(member: Member) -> int:
    entries = sum(_ENTRY + _text_size(key) + _text_size(value) for key, value in member.metadata.items())
    return _CHANGE + _text_size(member.endpoint.host) + entries


def _measure(change: _Change) -> _Group:
    return _Group((change,), _change_size(change), _change_work(change))


def _measure_members(members: Sequence[Member]) -> _Group:
    """Return the members as one group, with their total size in bytes and units of decoding work."""
    texts = [member.endpoint.host for member in members]
    for member in members:
        if member.metadata:
            texts += member.metadata
            texts += member.metadata.values()
    entries = (len(texts) - len(members)) // 2
    size = _CHANGE * len(members) + _ENTRY * entries + _text_size("".join(texts))
    return _Group(members, size, work.CHANGE * len(members) + entries)


def _change_work(change: _Change) -> int:
    return work.PART if isinstance(change, Part) else work.of_change(change)


def _change_size(change: _Change) -> int:
    if isinstance(change, Part):
        return change.size
    return _CHANGE + _text_size(change.endpoint.host) if isinstance(change, Removal) else _member_size(change)


def _alert_size(alert: Alert) -> int:
    observer = 0 if alert.observer is None else _endpoint_size(alert.observer)
    return _ALERT + observer + _member_size(alert.subject)


def _statement_size(statement: _Statement) -> int:
    voters = statement.voters if isinstance(statement, Promise | Vote) else 0
    return _STATEMENT + (voters.bit_length() + 7) // 8


def _statement_work(_: _Statement) -> int:
    return work.STATEMENT
