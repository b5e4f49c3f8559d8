"""The state and status of a member, derived from the changes that it was notified of."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from rapid._base.values import public_value
from rapid.overlay.member import Endpoint
from rapid.views.view import (
    Change,
    Disconnected,
    Evicted,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    Reconnected,
    RejoinDelayed,
    RejoinFailed,
    View,
    ViewChange,
    ViewGap,
)


class MemberState(StrEnum):
    """The current state of a member, as health probes, metrics and the agent report it."""

    JOINING = "joining"
    """The member has no view yet."""
    HEALTHY = "healthy"
    """The member is in the view, and a majority of the voters agrees with it."""
    QUORUM_LOST = "quorum_lost"
    """The member cannot reach a majority of the voters, so its view may list failed members."""
    DISCONNECTED = "disconnected"
    """The client reaches no server with a current view, so its own may be outdated."""
    EVICTED = "evicted"
    """The cluster has removed the member, and it is joining again."""
    MERGING = "merging"
    """The member is moving to a higher-ranking cluster, which has admitted it."""
    LEAVING = "leaving"
    """The member is leaving the cluster."""
    CLOSED = "closed"
    """The member has left, was closed, was evicted permanently, could not rejoin, or failed. This is
    final."""

    @property
    def is_ready(self) -> bool:
        """Whether the member is in a view and the quorum is not lost."""
        return self is MemberState.HEALTHY

    @property
    def is_live(self) -> bool:
        """Whether the member is not closed, so that it is in a cluster or may still join one."""
        return self is not MemberState.CLOSED

    def after(self, change: Change) -> MemberState:
        """Return the state that follows this change. ``LEAVING`` and ``CLOSED`` never change."""
        if self in (MemberState.LEAVING, MemberState.CLOSED):
            return self
        match change:
            case ViewChange() | ViewGap() | QuorumRestored() | Reconnected():
                return MemberState.HEALTHY
            case QuorumLost() if self in (MemberState.HEALTHY, MemberState.DISCONNECTED):
                return MemberState.QUORUM_LOST
            case Disconnected():
                return MemberState.DISCONNECTED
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
    """A consistent snapshot of a member's state and newest view; see :attr:`rapid.Cluster.status`."""

    state: MemberState
    """The current state."""
    view: View | None
    """The newest view; None before the first."""
    reason: str | None = None
    """Why the member is out of the view, has no quorum, does no exclusive work or was closed, as text."""
    hung: bool = False
    """Whether the event loop of a singleton or of shards does not respond; ``reason`` names the context."""
    missing_voters: tuple[Endpoint, ...] = ()
    """Up to 20 unresponsive voters while the quorum is lost; ``reason`` says how many are needed."""
    outranked_by: str | None = None
    """The id of a related, higher-ranking cluster. While it is set, this cluster does no exclusive work."""
    network_degraded: bool = False
    """Whether most members that this one probes answer late, because of packet loss or overload. The member
    stays ready, and failures are detected later."""
    seats: tuple[Endpoint, ...] = ()
    """Stopped voters with ``state`` that are in no view but still count for the quorum; see
    :meth:`rapid.Cluster.release_seat`."""
    unreachable: tuple[Endpoint, ...] = ()
    """Up to 20 members of the view that this member has been unable to connect to for 8 probe intervals. A
    single broken link does not evict a member, but calls over that link fail."""
    work_blocked: bool = False
    """Whether this member's exclusive work or locks are blocked although it has a quorum. ``reason`` gives
    the cause: a higher-ranking cluster exists; the member has had no lease, or no call from the lock server,
    for 10 lease durations; or it is a new lock server and cannot reach all members."""
    sick: str | None = None
    """Why this member fails its ``self_check``, even before a view shows it; otherwise None."""
    health_check_differs: tuple[Endpoint, ...] = ()
    """The members that monitor this one and have a ``health_check`` while it has none, or vice versa."""
    tls_warnings: tuple[str, ...] = ()
    """Human-readable warnings about new files that cannot be used, and the peers whose secret or TLS
    configuration differs. The member stays ready."""
    client: bool = False
    """Whether this process is a client. It is healthy while it has a current view. Otherwise its state
    is ``disconnected`` or ``quorum_lost``, and ``reason`` has each server's error."""
    clients: int = 0
    """The number of clients that keep a connection to this member for their views."""

    @property
    def is_ready(self) -> bool:
        """Whether the member is in a view with a quorum, is not sick, and has no hung or blocked work."""
        return self.state.is_ready and not (self.hung or self.work_blocked or self.sick)

    @classmethod
    def after(cls, view: View | None, changes: Iterable[Change]) -> MemberStatus:
        """Return the status of a joining member after it has been notified of these changes."""
        state, reason = MemberState.JOINING, None
        for change in changes:
            state = state.after(change)
            if isinstance(change, RejoinDelayed | RejoinFailed):
                reason = change.reason
        return cls(state, view, reason)
