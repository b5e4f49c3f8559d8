"""Estimates how long it takes to read a message, in units of about 5 µs.

Senders divide messages by this estimate, and readers reject pieces above the limit before they convert
anything. The size in bytes is not enough: an entry of metadata may take only six bytes, and an empty
submessage two.
"""

from collections.abc import Callable, Iterable, Sized
from typing import Any, Protocol

from rapid.detection.alert import Alert
from rapid.overlay.cut import Removal
from rapid.overlay.member import Member
from rapid.proto import rapid_pb2 as pb

LIMIT = 4096
"""The maximum units of a message or piece: 20 ms on a slow core."""
UNMEASURED = 16 * 1024
"""Messages up to this size, in bytes, need no estimate: their size bounds the work well enough."""

CUT = 2
CHANGE = 4
"""Units of a member or a removal. Each entry of metadata adds one."""
ALERT = 4
"""Units of an alert, in addition to those of its subject."""
STATEMENT = 2
ENDPOINT = 2
PART = 2
"""Units of a part of an agreed value."""


class _HasMetadata(Protocol):
    @property
    def metadata(self) -> Sized: ...


def of_member(member: _HasMetadata) -> int:
    """Return the decoding cost of a :class:`Member`, or of its protobuf message."""
    return CHANGE + len(member.metadata)


def of_alert(alert: Alert) -> int:
    return ALERT + of_member(alert.subject)


def of_change(change: Member | Removal) -> int:
    return CHANGE if isinstance(change, Removal) else of_member(change)


def of(raw: pb.Message) -> int:
    """Return the decoding cost of a parsed message. Above :data:`LIMIT` the result is not exact."""
    kind = raw.WhichOneof("body")
    measure = _OF.get(kind) if kind is not None else None
    return 1 if measure is None else measure(getattr(raw, str(kind)))


def without_metadata(raw: pb.Snapshot) -> int:
    """Return the decoding cost of a snapshot, without the metadata of its members."""
    return CHANGE * len(raw.members) + PART * len(raw.values)


def _of_members(members: Any) -> int:
    least = CHANGE * len(members)
    return least if least > LIMIT else sum(map(of_member, members))


def _of_cuts(cuts: Any) -> int:
    total = CUT * len(cuts)
    for cut in cuts:
        if total > LIMIT:
            break
        total += CHANGE * len(cut.removed) + _of_members(cut.joined) + _of_members(cut.updated)
        total += PART * len(cut.writes)
    return total


def _of_alerts(alerts: Any) -> int:
    least = (ALERT + CHANGE) * len(alerts)
    if least > LIMIT:
        return least
    return least + sum(len(alert.subject.metadata) for alert in alerts)


def _of_gossip(raw: pb.GossipBatch) -> int:
    statements: Iterable[Sized] = (raw.prepares, raw.promises, raw.accepts, raw.votes)
    total = STATEMENT * sum(map(len, statements)) + PART * len(raw.writes)
    return total if total > LIMIT else total + _of_alerts(raw.alerts) + _of_cuts(raw.proposals)


def _of_snapshot(raw: pb.Snapshot) -> int:
    return _of_members(raw.members) + PART * len(raw.values)


_OF: dict[str, Callable[[Any], int]] = {
    "gossip_batch": _of_gossip,
    "cuts": lambda raw: _of_cuts(raw.cuts),
    "decided": lambda raw: _of_cuts((raw.cut,)),
    "snapshot": _of_snapshot,
    "new_cluster_forced": lambda raw: _of_snapshot(raw.configuration),
    "observe_request": lambda raw: of_member(raw.member),
    "joiners": lambda raw: _of_members(raw.members),
    "update_request": lambda raw: of_member(raw.member),
    "join_reply": lambda raw: ENDPOINT * (len(raw.observers) + len(raw.old_observers)),
}
