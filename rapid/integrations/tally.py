"""Counts the view changes of a member, for metrics."""

from dataclasses import dataclass, field
from enum import StrEnum

from rapid.views.view import Change, Evicted, QuorumLost, View, ViewChange, ViewGap


class Reason(StrEnum):
    """Why a member was removed."""

    LEFT = "left"
    FAILED = "failed"
    UNKNOWN = "unknown"
    """The member was removed in a view that this member skipped."""


@dataclass
class ChangeCounts:
    """Counts the changes after the first view. A single thread must pass every change, in order."""

    changes: int = 0
    """The number of views after the first, including skipped ones."""
    skipped: int = 0
    joined: int = 0
    updated: int = 0
    removed: dict[Reason, int] = field(default_factory=lambda: dict.fromkeys(Reason, 0))
    quorums_lost: int = 0
    evictions: int = 0
    _view: View | None = None

    def count(self, change: Change) -> None:
        """Count one more change."""
        match change:
            case ViewChange(view, joined, removed, updated):
                if self._view is not None:
                    self.changes += 1
                    self.joined += len(joined)
                    self.updated += len(updated)
                    for removal in removed:
                        self.removed[Reason.LEFT if removal.left else Reason.FAILED] += 1
                self._view = view
            case ViewGap(view, skipped):
                if self._view is not None:
                    since = view.since(self._view)
                    self.changes += skipped + 1
                    self.skipped += skipped
                    self.joined += len(since.joined)
                    self.updated += len(since.updated)
                    self.removed[Reason.UNKNOWN] += len(since.removed)
                self._view = view
            case QuorumLost():
                self.quorums_lost += 1
            case Evicted():
                self.evictions += 1
