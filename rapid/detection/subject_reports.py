"""The reports of one subject, by ring.

Unlike in the paper, an observer can withdraw its report, so that past faults do not add up.
"""

from collections.abc import Container

import xxhash

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.overlay.cut import described
from rapid.overlay.member import Endpoint, Member, NodeId

UP, DOWN, LEAVING, WITHDRAWN = Status.UP, Status.DOWN, Status.LEAVING, Status.WITHDRAWN
UPDATED, UNREACHABLE = Status.UPDATED, Status.UNREACHABLE
type Process = tuple[Endpoint, NodeId]
"""The key of a subject's reports. An update has its digest in place of the node id, because the same process
may also be reported as failed."""


class SubjectReports:
    """The reports of one subject, by ring."""

    __slots__ = (
        "suppressed",
        "dismissed",
        "down",
        "expired",
        "change",
        "inferred",
        "leaving",
        "observers",
        "_by_reason",
        "reported",
        "revisions",
        "subject",
        "removes",
        "ring_observers",
        "unreached",
    )

    def __init__(self, subject: Member, status: Status, ring_observers: tuple[Endpoint, ...]) -> None:
        self.subject: Member = subject
        self.change = status if status is UP or status is UPDATED else DOWN
        """The change that the reports lead to: UP, UPDATED, or DOWN for a removal."""
        self.removes: bool = self.change is DOWN
        self.ring_observers: tuple[Endpoint, ...] = ring_observers
        self.observers: dict[Endpoint, int] = rings_by_observer(ring_observers) if self.removes else {}
        """Each observer of a member that may be removed, with the bitmap of its rings."""
        self.reported: int = 0
        """The rings on which an UP or DOWN report was ever received."""
        self.down: int = 0
        """The reported rings whose report has not been withdrawn."""
        self._by_reason: dict[AlertReason, int] | None = None
        """Those rings by the reason of their report; None for a joiner or an update."""
        self.revisions: dict[int, int] | None = None
        """The revisions of the reports by ring, where they are not 0; None when all are 0."""
        self.leaving: int = 0
        self.unreached: dict[int, int] = {}
        """UNREACHABLE reports: for each revision, the bitmap of the voters that sent it."""
        self.inferred: int = 0
        """The rings that count as reported because their observer has failed too: implicit alerts."""
        self.expired: bool = False
        """It stayed unstable and nobody objected. A member then counts as failed, and a joiner is ignored."""
        self.suppressed: bool = False
        """Its reporters are probably at fault themselves. It blocks no proposal until others confirm them."""
        self.dismissed: bool = False
        """A noisy network explains its reports. It blocks no proposal, but H reports still remove it."""

    @property
    def key(self) -> Process:
        subject = self.subject
        return update_of(subject) if self.change is UPDATED else (subject.endpoint, subject.node_id)

    @property
    def rings(self) -> int:
        """The rings on which the subject is reported now."""
        return self.down | self.leaving

    @property
    def refused(self) -> int:
        """The reported rings whose observer was refused a connection."""
        return self._by_reason.get(AlertReason.REFUSED, 0) if self._by_reason else 0

    @property
    def echoed(self) -> int:
        """The reported rings whose observer only repeats the reports of others."""
        return self._by_reason.get(AlertReason.REINFORCED, 0) if self._by_reason else 0

    @property
    def covered(self) -> int:
        """The rings that count towards the watermarks: reported, or inferred from a failed observer."""
        return self.down | self.leaving | self.inferred

    @property
    def unreached_by(self) -> int:
        """The voters that do not reach the subject now, as a bitmap of their indices.

        An odd revision means that the voter has reached the subject again, so past faults do not add up.
        """
        found = 0
        for revision in sorted(self.unreached):
            voters = self.unreached[revision]
            found = found & ~voters if revision % 2 else found | voters
        return found

    @property
    def reporters(self) -> set[Endpoint]:
        """The observers that report the subject now; an inferred ring has no reporter."""
        rings = self.down | self.leaving
        return {ring_observer for ring, ring_observer in enumerate(self.ring_observers) if rings >> ring & 1}

    def infer_rings(self, failed: Container[Endpoint]) -> int:
        """Return the rings without a report whose observers are among the ``failed``."""
        inferred = 0
        for observer, held in (self.observers or rings_by_observer(self.ring_observers)).items():
            if observer in failed:
                inferred |= held
        return inferred & ~self.rings

    def new_rings(self, alert: Alert) -> int:
        """Return the rings on which this alert supersedes the known report."""
        if alert.status is LEAVING:
            return alert.rings & ~self.leaving
        if alert.status is UNREACHABLE:
            return alert.rings & ~self.unreached.get(alert.revision, 0)
        new = alert.rings & ~self.reported
        if alert.revision:
            known, revisions = alert.rings & self.reported, self.revisions or {}
            for ring in range(known.bit_length()):
                if known >> ring & 1 and revisions.get(ring, 0) < alert.revision:
                    new |= 1 << ring
        return new

    def record(self, alert: Alert, new: int) -> None:
        """Record an alert's report, or its withdrawal, on the rings in the bitmap ``new``."""
        if alert.status is LEAVING:
            self.leaving |= new
            return
        if alert.status is UNREACHABLE:
            self.unreached[alert.revision] = self.unreached.get(alert.revision, 0) | new
            return
        self.reported |= new
        self.down = self.down & ~new if alert.status is WITHDRAWN else self.down | new
        if self.removes:
            self._by_reason = kept = {why: rings & ~new for why, rings in (self._by_reason or {}).items()}
            if alert.status is DOWN:
                kept[alert.reason] = kept.get(alert.reason, 0) | new
        if alert.revision:
            self.revisions = self.revisions or {}
            for ring in range(new.bit_length()):
                if new >> ring & 1:
                    self.revisions[ring] = alert.revision


def process_of(alert: Alert) -> Process:
    """Return the key of the reports about this alert's subject."""
    subject = alert.subject
    return update_of(subject) if alert.status is UPDATED else (subject.endpoint, subject.node_id)


def update_of(subject: Member) -> Process:
    """Return the key of the reports about an update to this member record."""
    return subject.endpoint, NodeId(xxhash.xxh3_128_digest(described(subject)))


def rings_by_observer(ring_observers: tuple[Endpoint, ...]) -> dict[Endpoint, int]:
    """Return each observer once, with the bitmap of the rings on which it is the observer."""
    held: dict[Endpoint, int] = {}
    for ring, ring_observer in enumerate(ring_observers):
        held[ring_observer] = held.get(ring_observer, 0) | 1 << ring
    return held


def ring_bits(ring_observers: tuple[Endpoint, ...], observer: Endpoint) -> int:
    """Return the bitmap of the rings on which ``observer`` is the observer."""
    bits = 0
    for ring, ring_observer in enumerate(ring_observers):
        if ring_observer == observer:
            bits |= 1 << ring
    return bits
