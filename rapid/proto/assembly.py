"""Reassembles large messages from their pieces.

``rapid/proto/pieces.py`` divides them. Reading is split into steps, so that the caller can do other work in
between. Each step yields the messages that it completes, usually none.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator, Iterator, Sequence
from typing import Any, override

from rapid.errors import WireError
from rapid.overlay import memory_size
from rapid.overlay.agreed_values import Value
from rapid.overlay.configuration import SEATED_VOTERS, Configuration, ConfigurationDigest
from rapid.overlay.cut import Cut, CutDigest, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.overlay.steps import Computation, Work
from rapid.proto import rapid_pb2 as pb
from rapid.proto import values, work
from rapid.proto.codec import parsed, read_gossip, read_predecessors
from rapid.proto.values import (
    CHUNK,
    CONFIGURATION,
    COUNT,
    HEADER,
    MEMBERS_LIMIT,
    NUMBER,
    PROPOSALS_LIMIT,
    RING_LIMIT,
    WORK,
    read_identifier,
    read_version,
)
from rapid.protocol.messages import (
    CUTS_LIMIT,
    Cuts,
    Decided,
    GossipBatch,
    Header,
    Message,
    NewClusterForced,
    Snapshot,
)

type Steps = Iterator[list[Message]]


def read_header(raw: pb.Header, sender: Endpoint) -> Header:
    """Read a large message's header.

    Raises :class:`WireError` if it is malformed, or names a kind of message that is never large.
    """
    known = _KINDS.get(raw.kind)
    if known is None:
        raise WireError(HEADER)
    cluster_id, version = read_identifier(ClusterId, raw.cluster_id), read_version(raw.version)
    if known.has_rings and not 1 <= raw.k <= RING_LIMIT:
        raise WireError(NUMBER)
    return Header(known.kind, sender, cluster_id, version, raw.k if known.has_rings else None)


def assembly(header: Header) -> Assembly:
    """Return an object that rebuilds the large message with this header from its pieces."""
    return next(known for known in _KINDS.values() if known.kind is header.kind)(header)


class Assembly(ABC):
    """A large message while its pieces arrive. ``memory`` is its approximate size in memory, in bytes.

    Every method raises :class:`WireError` when the message is malformed; the assembly must then be discarded.
    """

    kind: type[Message]
    field: str
    has_rings = False

    def __init__(self, header: Header) -> None:
        self.header = header
        self.memory = 0
        self._begun = False
        self._value_reader = values.ValueReader()

    def add(self, data: bytes) -> Steps:
        """Read the next piece."""
        raw = parsed(data)
        if raw.WhichOneof("body") != self.field:
            raise WireError(HEADER)
        if self._measure(raw) > work.LIMIT:
            raise WireError(WORK)
        body = getattr(raw, self.field)
        if not self._begun:
            self._begin(body)
            self._begun = True
        return self._add(body)

    def _measure(self, raw: pb.Message) -> int:
        return work.of(raw)

    def _read_values(self, parts: Sequence[pb.ValuePart]) -> list[Value]:
        self.memory += sum(memory_size.CHANGE + len(part.name) + len(part.data) for part in parts)
        return self._value_reader.read(parts)

    def _check_header(self, cluster_id: bytes, version: int, k: int | None = None) -> None:
        """Raise :class:`WireError` unless these values match the header."""
        if (cluster_id, version, k) != (self.header.cluster_id, self.header.version, self.header.k):
            raise WireError(HEADER)

    @abstractmethod
    def _begin(self, raw: Any) -> None:
        """Read the fields that only the first piece contains."""

    @abstractmethod
    def _add(self, raw: Any) -> Steps: ...

    @abstractmethod
    def finish(self) -> Steps:
        """Complete the message after its last piece."""


class _WithMembers(Assembly):
    """The assembly of a large message that contains a configuration."""

    has_rings = True

    def __init__(self, header: Header) -> None:
        super().__init__(header)
        self._members: dict[Endpoint, Member] = {}
        self._values: list[Value] = []
        self._name: tuple[ClusterId, int] | None = None
        self._digest: ConfigurationDigest | None = None
        self._predecessors: tuple[ClusterId, ...] = ()
        self._seats: tuple[Member, ...] = ()

    @override
    def _begin(self, raw: Any) -> None:
        part: pb.Snapshot = self._part(raw)
        self._check_header(raw.cluster_id, raw.version, part.k)
        self._name = read_identifier(ClusterId, part.cluster_id), read_version(part.version)
        self._digest = read_identifier(ConfigurationDigest, part.digest)
        self._predecessors = read_predecessors(part)

    @abstractmethod
    def _part(self, raw: Any) -> pb.Snapshot: ...

    @abstractmethod
    def _message(self, configuration: Configuration) -> Message: ...

    @override
    def _measure(self, raw: pb.Message) -> int:
        """Return a piece's decoding cost without metadata, which :meth:`_add` checks as it reads."""
        return work.without_metadata(self._part(getattr(raw, self.field)))

    @override
    def _add(self, raw: Any) -> Steps:
        k, part = self.header.k or 0, self._part(raw)
        members = values.read_members(part.members, work.LIMIT - work.without_metadata(part))
        expected = len(self._members) + len(members)
        self._members.update({member.endpoint: member for member in members})
        if len(self._members) < expected:
            raise WireError(CONFIGURATION)
        self.memory += memory_size.of_members(members, k)
        self._seats = values.bounded(self._seats + values.read_seats(self._part(raw)), SEATED_VOTERS)
        self._values += self._read_values(self._part(raw).values)
        if max(len(self._members), len(self._values)) > MEMBERS_LIMIT:
            raise WireError(COUNT)
        yield []

    @override
    def finish(self) -> Steps:
        assert self._name is not None, "finish() comes after the first piece"
        cluster_id, version = self._name
        if not version:
            raise WireError(CONFIGURATION)
        self._value_reader.close()
        k, agreed = self.header.k or 0, values.checked_values(self._values)
        configuration = yield from _run(
            Configuration.in_steps(cluster_id, version, self._members, k, agreed, self._seats)
        )
        if configuration.digest != self._digest or configuration.flaw:
            raise WireError(CONFIGURATION)
        yield [self._message(configuration)]


class _Snapshot(_WithMembers):
    kind = Snapshot
    field = "snapshot"

    @override
    def _part(self, raw: Any) -> pb.Snapshot:
        part: pb.Snapshot = raw
        return part

    @override
    def _message(self, configuration: Configuration) -> Message:
        return Snapshot(self.header.sender, configuration, self._predecessors)


class _NewClusterForced(_WithMembers):
    kind = NewClusterForced
    field = "new_cluster_forced"

    @override
    def _part(self, raw: Any) -> pb.Snapshot:
        part: pb.Snapshot = raw.configuration
        return part

    @override
    def _message(self, configuration: Configuration) -> Message:
        header = self.header
        assert header.cluster_id is not None, "a header without a cluster id is malformed"
        return NewClusterForced(
            header.sender, header.cluster_id, header.version, configuration, self._predecessors
        )


class _WithCuts(Assembly):
    """The assembly of a large message that contains cuts."""

    def __init__(self, header: Header) -> None:
        super().__init__(header)
        self._cuts: list[Cut] = []
        self._removed: list[Removal] = []
        self._joined: list[Member] = []
        self._updated: list[Member] = []
        self._writes: list[Value] = []
        self._open = False
        self._closed_memory = 0

    def _read_cuts(self, raw: Sequence[pb.Cut]) -> Steps:
        """Read the cuts of a piece. Keep the last one open when it continues in the next piece."""
        last = len(raw) - 1
        for number, item in enumerate(raw):
            if item.more and number != last:
                raise WireError(CHUNK)
            removed = list(map(values.read_removal, item.removed))
            joined = values.read_members(item.joined)
            updated = list(map(values.read_member, item.updated))
            self._removed += removed
            self._joined += joined
            self._updated += updated
            self._writes += self._read_values(item.writes)
            members = memory_size.of_members(joined + updated)
            self.memory += memory_size.CHANGE * (len(removed) + 1) + members
            if (
                max(len(self._removed), len(self._joined), len(self._updated), len(self._writes))
                > MEMBERS_LIMIT
            ):
                raise WireError(COUNT)
            self._open = item.more
            if not item.more:
                self._value_reader.close()
                cut = yield from _run(Cut.in_steps(self._removed, self._joined, self._updated, self._writes))
                self._cuts.append(cut)
                self._removed, self._joined, self._updated, self._writes = [], [], [], []
                self._closed_memory = self.memory
        yield []

    def _finished_cuts(self) -> tuple[Cut, ...]:
        if self._open:
            raise WireError(CHUNK)
        return tuple(self._cuts)


class _Decided(_WithCuts):
    kind = Decided
    field = "decided"

    @override
    def _begin(self, raw: pb.Decided) -> None:
        self._check_header(raw.cluster_id, raw.version)
        self._digest = read_identifier(CutDigest, raw.digest)

    @override
    def _add(self, raw: pb.Decided) -> Steps:
        if self._cuts:
            raise WireError(CHUNK)
        yield from self._read_cuts((raw.cut,) if raw.HasField("cut") else ())

    @override
    def finish(self) -> Steps:
        cut = next(iter(self._finished_cuts()), None)
        cluster_id = self.header.cluster_id
        assert cluster_id is not None, "a header without a cluster id is malformed"
        yield [Decided(self.header.sender, cluster_id, self.header.version, self._digest, cut)]


class _Cuts(_WithCuts):
    kind = Cuts
    field = "cuts"

    @override
    def _begin(self, raw: pb.Cuts) -> None:
        self._check_header(raw.cluster_id, raw.version)

    @override
    def _add(self, raw: pb.Cuts) -> Steps:
        yield from self._read_cuts(raw.cuts)
        if len(self._cuts) > CUTS_LIMIT:
            raise WireError(COUNT)

    @override
    def finish(self) -> Steps:
        cluster_id = self.header.cluster_id
        assert cluster_id is not None, "a header without a cluster id is malformed"
        yield [Cuts(self.header.sender, cluster_id, self.header.version, self._finished_cuts())]


class _GossipBatch(_WithCuts):
    """A gossip batch, delivered piece by piece.

    Its entries are independent, and a large batch in one step would keep the protocol busy for too long.
    """

    kind = GossipBatch
    field = "gossip_batch"

    def __init__(self, header: Header) -> None:
        super().__init__(header)
        self._proposals = 0
        self._write_reader = values.ValueReader()

    @override
    def _begin(self, raw: pb.GossipBatch) -> None:
        self._check_header(raw.cluster_id, raw.version)

    @override
    def _add(self, raw: pb.GossipBatch) -> Steps:
        self._check_header(raw.cluster_id, raw.version)
        yield from self._read_cuts(raw.proposals)
        self._proposals += len(self._cuts)
        if self._proposals > PROPOSALS_LIMIT:
            raise WireError(COUNT)
        cuts, self._cuts = tuple(self._cuts), []
        self.memory -= self._closed_memory
        self._closed_memory = 0
        yield [read_gossip(raw, self.header.sender, cuts, tuple(self._write_reader.read(raw.writes)))]

    @override
    def finish(self) -> Steps:
        self._finished_cuts()
        self._write_reader.close()
        yield []


def _run[T](steps: Work[T]) -> Generator[list[Message], None, T]:
    """Run a computation in steps that yield no messages, and return its result."""
    computation = Computation(steps)
    while not computation.advance():
        yield []
    return computation.result


_KINDS: dict[int, type[Assembly]] = {
    pb.Message.DESCRIPTOR.fields_by_name[known.field].number: known
    for known in (_Snapshot, _NewClusterForced, _Decided, _Cuts, _GossipBatch)
}
