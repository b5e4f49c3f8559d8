"""Changes that need not wait for unstable subjects: updates, writes, and leaves from a small cluster.

The paper has none of these. A member asks for its update itself, so further reports only serve to align the
proposals. The same holds for a leave. Among few members, a leave that timed out while an observer is down
could take the quorum with it.

A routine view is delayed only while new alerts keep arriving.
"""

from rapid.detection.alert import Status
from rapid.detection.subject_reports import LEAVING, UPDATED, Process
from rapid.overlay.agreed_values import Value

FEW_MEMBERS = 7
"""The largest cluster in which a leave does not wait for silent observers."""


class RoutineChanges:
    """Tracks an epoch's changes that may bypass unstable subjects: updates, writes and some leaves.

    Leaves qualify only if the cluster's ``size`` is small.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self.requested: dict[Process, None] = {}
        """The updates and leaves."""
        self.writes: dict[Value, None] = {}
        """The writes of agreed values that members have offered."""
        self.is_hurried: bool = False
        """Whether they pass the unstable subjects now, each on a single report."""

    def __bool__(self) -> bool:
        return bool(self.requested or self.writes)

    def on_reported(self, process: Process, status: Status) -> None:
        """Remember an alert's subject if the alert reports an update, or a leave in a small cluster."""
        if status is UPDATED or (status is LEAVING and self._size <= FEW_MEMBERS):
            self.requested[process] = None

    def passes(self, process: Process) -> bool:
        """Return whether this subject's update or leave now counts as stable, however few rings report it."""
        return self.is_hurried and process in self.requested
