"""The states of a process outside a cluster. :class:`Membership` is the state of a member.

``steps/`` has the behaviour of each state, and ``transitions.py`` the changes between them.
"""

from collections.abc import Sequence
from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.join.join_attempt import JoinAttempt
from rapid.protocol.join.join_timer import JoinTimer
from rapid.protocol.join.probation import Probation
from rapid.protocol.join.rejoin_check import RejoinCheck
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.reasons import Cause, Reason, combine
from rapid.protocol.recovery.forcing import Forcing


class New:
    """The state of a process that has not started. Every other state has the same attributes."""

    due = inf
    epoch = attempt = leave = timer = move = forcing = None


class Joining:
    """The process joins its first cluster, or founds it.

    ``leave`` is set when it has given up but may still be admitted; it then leaves at once.
    """

    epoch = move = forcing = None

    def __init__(self, attempt: JoinAttempt, timer: JoinTimer) -> None:
        self.attempt = attempt
        self.timer: JoinTimer | None = timer
        self.leave: LeaveProcedure | None = None

    @property
    def due(self) -> float:
        return _earliest(self.attempt, self.timer, self.leave)

    @property
    def reason(self) -> Reason:
        """The reason why joining is taking long."""
        return self.attempt.reason


class Rejoining:
    """The process was evicted, and joins again with a new node id once its links are good.

    ``last_members`` are the members of its last view, and former ones that have probed it since. ``forcing``
    is set while an operator forces a new cluster here. A ``probation`` runs between two checks, and
    each interruption of it calls for another check.
    """

    epoch = move = None

    def __init__(
        self,
        check: RejoinCheck,
        last_members: Sequence[Endpoint],
        timer: JoinTimer,
        probation: Probation | None = None,
    ) -> None:
        self.check: RejoinCheck | None = check
        self.probation = probation
        self.attempt: JoinAttempt | None = None
        """None until the check has succeeded."""
        self.last_members = last_members
        self.timer: JoinTimer | None = timer
        self.forcing: Forcing | None = None
        self.leave: LeaveProcedure | None = None

    @property
    def due(self) -> float:
        return _earliest(self.check, self.probation, self.attempt, self.timer, self.forcing, self.leave)

    @property
    def reason(self) -> Reason:
        """The reason why rejoining is taking long."""
        step = self.check or self.attempt
        if self.probation is None:
            return step.reason if step else Reason("")
        fault = Reason(self.probation.obstacle) if self.probation.obstacle else None
        return combine(step.reason if step else fault, Reason(self.probation.reason, Cause.PROBATION))

    @property
    def has_ended(self) -> bool:
        """Whether the cluster that has evicted this process can never agree again."""
        former = None if self.attempt is None else self.attempt.former
        return former is not None and former.has_ended

    def on_probed(self, former_member: Endpoint) -> None:
        """Remember a former fellow member that has probed this process, as a contact for rejoining."""
        if self.check is not None:
            self.check.on_probed(former_member)
        if self.probation is not None:
            self.probation.on_probed(former_member)
        if former_member not in self.last_members:
            self.last_members = (*self.last_members, former_member)


class Departing:
    """The cluster has agreed on the departure. The process stays until another member knows the decision."""

    epoch = attempt = timer = move = forcing = None

    def __init__(self, leave: LeaveProcedure, last_epoch: Epoch | None = None) -> None:
        self.leave = leave
        self.last_epoch = last_epoch
        """The epoch of the decision, if the state file must keep its votes until then."""

    @property
    def due(self) -> float:
        return min(self.leave.due, self.leave.probe_at)


class Closed:
    """The state of a process that has left, was evicted for good, or could not join. It only replies."""

    due = inf
    epoch = attempt = leave = timer = move = forcing = None


type Part = JoinAttempt | RejoinCheck | Probation | JoinTimer | Forcing | LeaveProcedure


def _earliest(*parts: Part | None) -> float:
    return min((part.due for part in parts if part is not None), default=inf)
