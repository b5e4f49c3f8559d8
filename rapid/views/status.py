"""The state of a member, as it follows from the changes that it was notified of."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from rapid._base.values import public_value
from rapid.overlay.member import Endpoint
from rapid.views.view import (
    Change,
    Evicted,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    RejoinDelayed,
    RejoinFailed,
    View,
    ViewChange,
    ViewGap,
)


class MemberState(StrEnum):
    """The current state of a member, as health probes, metrics and the agent report it."""

    JOINING = "joining"
    """It has no view yet."""
    HEALTHY = "healthy"
    """It is in the view, and a majority of the voters agrees with it."""
    QUORUM_LOST = "quorum_lost"
    """It does not reach a majority of the voters: the view may hold members that are gone."""
    EVICTED = "evicted"
    """The cluster has removed the member, and it is joining again."""
    MERGING = "merging"
    """It is moving to a higher-ranking cluster, which has admitted it."""
    LEAVING = "leaving"
    """It has begun to leave."""
    CLOSED = "closed"
    """It has left, was closed, was evicted permanently, could not join again, or failed. This is final."""

    @property
    def is_ready(self) -> bool:
        """Whether the member is in a view and the quorum is not lost."""
        return self is MemberState.HEALTHY

    @property
    def is_live(self) -> bool:
        """Whether the member is not closed, so that it is in a cluster or may still join one."""
        return self is not MemberState.CLOSED

    def after(self, change: Change) -> MemberState:
        """The state once the member is notified of this change. Leaving and closed are not taken back."""
        if self in (MemberState.LEAVING, MemberState.CLOSED):
            return self
        match change:
            case ViewChange() | ViewGap() | QuorumRestored():
                return MemberState.HEALTHY
            case QuorumLost() if self is MemberState.HEALTHY:
                return MemberState.QUORUM_LOST
            case Evicted():
                return MemberState.EVICTED
            case RejoinFailed():
                return MemberState.CLOSED
            case OtherClusterFound(merging=True):
                return MemberState.MERGING
            case _:
                return self


@public_value
@dataclass(frozen=True, slots=True)
class MemberStatus:
    """A member's state and newest view, both of the same moment; see :attr:`rapid.Cluster.status`."""

    state: MemberState
    """The current state."""
    view: View | None
    """The newest view; None before the first."""
    reason: str | None = None
    """Why the member is out of the view, has no quorum, does no exclusive work or was closed, as text."""
    hung: bool = False
    """Whether the event loop of a singleton or of shards does not respond; ``reason`` names the context."""
    missing_voters: tuple[Endpoint, ...] = ()
    """Up to 20 silent voters while the quorum is lost; ``reason`` says how many of them are needed."""
    outranked_by: str | None = None
    """The id of a related cluster that outranks this one, which then does no exclusive work."""
    network_degraded: bool = False
    """Whether most members that this one probes answer late, because of packet loss or overload. The member
    stays ready, and failures are detected later."""
    seats: tuple[Endpoint, ...] = ()
    """Stopped voters with ``state`` that are in no view but still count for the quorum; see
    :meth:`rapid.Cluster.release_seat`."""
    unreachable: tuple[Endpoint, ...] = ()
    """Up to 20 members of the view to which this one's connections have failed for 8 probe intervals. One
    broken link removes nobody, but calls that need it fail."""
    work_blocked: bool = False
    """Whether this member has exclusive work or locks that cannot be served, although it has a quorum: its
    cluster is outranked, or for 10 leases it got no lease or no call from the grantor, or it is a
    new grantor that cannot reach all members. ``reason`` says which."""
    sick: str | None = None
    """Why this member fails its ``self_check``, also before a view shows it; otherwise None."""
    health_check_differs: tuple[Endpoint, ...] = ()
    """This member's observers that have a ``health_check`` while it has none, or the reverse."""
    tls_warnings: tuple[str, ...] = ()
    """Human-readable warnings about a doubtful secret, new files that cannot be used, and the peers whose
    secret or TLS differs. The member stays ready."""

    @property
    def is_ready(self) -> bool:
        """Whether the member is in a view with a quorum, is not sick, and has no hung or blocked work."""
        return self.state.is_ready and not (self.hung or self.work_blocked or self.sick)

    @classmethod
    def after(cls, view: View | None, changes: Iterable[Change]) -> MemberStatus:
        """The status that these changes lead to, from the beginning."""
        state, reason = MemberState.JOINING, None
        for change in changes:
            state = state.after(change)
            if isinstance(change, RejoinDelayed | RejoinFailed):
                reason = change.reason
        return cls(state, view, reason)
