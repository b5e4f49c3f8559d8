"""A cut: all changes from one configuration to the next."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter

import xxhash

from rapid._base.values import public_value
from rapid.overlay.agreed_values import Value
from rapid.overlay.member import Endpoint, Identifier, Member, Metadata, NodeId
from rapid.overlay.steps import AT_ONCE, Work, complete, portions

_UNKNOWN: Mapping[str, str] = Metadata()
_REMOVAL_ORDER = attrgetter("endpoint", "node_id", "left")
_MEMBER_ORDER = attrgetter("endpoint", "node_id")


class CutDigest(Identifier):
    """128 bits that identify a cut by its contents."""

    __slots__ = ()


@public_value
@dataclass(frozen=True, slots=True, order=True)
class Removal:
    """A member that was removed from the view, because it left or because it failed."""

    endpoint: Endpoint
    """The member's endpoint."""
    node_id: NodeId
    """The member's node id."""
    left: bool = False
    """Whether it left on purpose; otherwise it failed."""
    metadata: Mapping[str, str] = field(default_factory=lambda: _UNKNOWN, compare=False)
    """The member's last metadata."""
    votes: bool = field(default=True, compare=False)
    """Whether the member was a voter."""
    reason: str | None = field(default=None, compare=False)
    """``"left"``, or the cause that most of the monitoring members reported: ``"silent"`` (no answer),
    ``"refused"`` (nothing listens), ``"unhealthy"`` (the health check), ``"starved"`` (it got no lease while
    others did) or ``"replaced"`` (another process answers). The reason is local to each member. It is None if
    no report has reached this member, after a :class:`ViewGap`, and for every failure on a client."""

    @property
    def member(self) -> Member:
        """The member as the previous view listed it."""
        return Member(self.endpoint, self.node_id, self.metadata, self.votes)


@dataclass(frozen=True, slots=True)
class Cut:
    """Removals, joins and updates, each in the order of endpoints, and writes. Build it with :meth:`of`.

    It names processes, not addresses alone: two members that decide the same digest
    apply the same node ids and the same metadata.
    """

    removed: tuple[Removal, ...]
    joined: tuple[Member, ...]
    digest: CutDigest = field(compare=False)
    updated: tuple[Member, ...] = ()
    """The members whose metadata or vote change, with their new values."""
    writes: tuple[Value, ...] = ()
    """The agreed values that change, in the order of names."""

    @classmethod
    def of(
        cls,
        removed: Iterable[Removal] = (),
        joined: Iterable[Member] = (),
        updated: Iterable[Member] = (),
        writes: Iterable[Value] = (),
    ) -> Cut:
        """Return the canonical cut of these changes."""
        return complete(cls.in_steps(removed, joined, updated, writes))

    @classmethod
    def in_steps(
        cls,
        removed: Iterable[Removal],
        joined: Iterable[Member],
        updated: Iterable[Member] = (),
        writes: Iterable[Value] = (),
    ) -> Work[Cut]:
        """Build a cut like :meth:`of`, in steps."""
        content = xxhash.xxh3_128()
        ordered_removed = tuple(sorted(removed, key=_REMOVAL_ORDER))
        for removals in portions(ordered_removed):
            for removal in removals:
                content.update(b"-left" if removal.left else b"-fail")
                content.update(described(Member(removal.endpoint, removal.node_id)))
            yield 4 * len(removals)
        ordered_joined, ordered_updated = _sort_members(joined), _sort_members(updated)
        for mark, ordered in ((b"+join", ordered_joined), (b"=update", ordered_updated)):
            if ordered:
                yield len(ordered)
            for members in portions(ordered):
                content.update(mark + mark.join(map(described, members)))
                yield sum([2 + len(member.metadata) for member in members])
        ordered_writes = tuple(sorted(writes, key=lambda write: (write.name, write.digest)))
        for write in ordered_writes:
            content.update(b"$write" + write.digest)
        return cls(
            ordered_removed, ordered_joined, CutDigest(content.digest()), ordered_updated, ordered_writes
        )

    @property
    def size(self) -> int:
        return len(self.removed) + len(self.joined) + len(self.updated) + len(self.writes)

    @property
    def is_routine(self) -> bool:
        """Whether the cut has updates or writes, and neither adds nor removes a member."""
        return bool(self.updated or self.writes) and not (self.removed or self.joined)


def described(member: Member) -> bytes:
    """Encode a member for hashing. The encoding is unambiguous, also for a sequence of members."""
    (name, port), metadata = member.endpoint, member.metadata
    host = name.encode()
    head = b"%d:%b:%d:%d:%b" % (len(host), host, port, len(metadata), member.node_id)
    if not member.votes:
        head += b"~"
    if not metadata:
        return head
    parts = [head]
    for key, value in metadata.items():
        raw_key, raw_value = key.encode(), value.encode()
        parts.append(b"%d:%b:%d:%b" % (len(raw_key), raw_key, len(raw_value), raw_value))
    return b"".join(parts)


def _sort_members(members: Iterable[Member]) -> tuple[Member, ...]:
    """Sort members by endpoint and node id."""
    ordered = list(members)
    if len(ordered) > AT_ONCE:
        # plain keys compare several times faster than nested tuples, and leave the last sort a single pass
        ordered.sort(key=attrgetter("endpoint.port"))
        ordered.sort(key=attrgetter("endpoint.host"))
    ordered.sort(key=_MEMBER_ORDER)
    return tuple(ordered)
