"""Rapid: stable and consistent cluster membership at scale."""

from typing import TYPE_CHECKING

from rapid import deprecated
from rapid.detection.failure_detector import (
    ConsecutiveDetector,
    FailureDetector,
    PhiAccrualDetector,
    WindowedDetector,
)
from rapid.errors import (
    BindError,
    CallError,
    ConfigurationError,
    EndpointError,
    HandlerError,
    JoinError,
    LeaseLost,
    LeaveTimeout,
    MetadataError,
    MissingExtraError,
    NotExecuted,
    OutcomeUnknown,
    Overloaded,
    PlacementError,
    QuorumError,
    RapidError,
    SettingsError,
    StateError,
    StateFileError,
    TLSError,
    TokenError,
    WaitTimeout,
    WireError,
)
from rapid.overlay.cut import Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.settings import Settings
from rapid.views.hashing import HashRing, moved_keys
from rapid.views.ring_changes import RingChange
from rapid.views.status import MemberState, MemberStatus
from rapid.views.token import FencingToken, LockToken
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
from rapid.views.work_status import WorkStatus

__version__ = "0.3.0.dev0"
"""The version of the distribution. The build reads it from this line."""

if TYPE_CHECKING:
    from rapid import blocking, discovery
    from rapid.cluster import Cluster
    from rapid.locking.block import locks
    from rapid.locking.request import HeldLock
    from rapid.messaging.block import messages
    from rapid.runtime.feed import Changes
    from rapid.runtime.lease import Lease
    from rapid.transport.tls import TLS
    from rapid.views.lock_status import LockStatus
    from rapid.work.schedule import schedule
    from rapid.work.schedule_status import ScheduleStatus
    from rapid.work.shards import shards
    from rapid.work.singleton import singleton
else:

    def __getattr__(name: str) -> object:  # noqa: C901 - plain imports, which bundlers can follow
        # asyncio is loaded by those who use it: the core is imported without
        if name == "discovery":
            import rapid.discovery as found
        elif name == "Cluster":
            from rapid.cluster import Cluster as found
        elif name == "blocking":
            import rapid.blocking as found
        elif name == "locks":
            from rapid.locking.block import locks as found
        elif name == "HeldLock":
            from rapid.locking.request import HeldLock as found
        elif name == "LockStatus":
            from rapid.views.lock_status import LockStatus as found
        elif name == "messages":
            from rapid.messaging.block import messages as found
        elif name == "schedule":
            from rapid.work.schedule import schedule as found
        elif name == "ScheduleStatus":
            from rapid.work.schedule_status import ScheduleStatus as found
        elif name == "shards":
            from rapid.work.shards import shards as found
        elif name == "singleton":
            from rapid.work.singleton import singleton as found
        elif name == "Lease":
            from rapid.runtime.lease import Lease as found
        elif name == "Changes":
            from rapid.runtime.feed import Changes as found
        elif name == "TLS":
            from rapid.transport.tls import TLS as found
        else:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        globals()[name] = found
        return found

    def __dir__() -> list[str]:
        # with the names that are loaded when they are first used, and without the modules behind them
        return [*(name for name in globals() if name.startswith("__")), *__all__]


__all__ = [
    "TLS",
    "BindError",
    "CallError",
    "Change",
    "Changes",
    "Cluster",
    "ClusterId",
    "ConfigurationError",
    "ConsecutiveDetector",
    "Endpoint",
    "EndpointError",
    "Evicted",
    "FailureDetector",
    "FencingToken",
    "HandlerError",
    "HashRing",
    "HeldLock",
    "JoinError",
    "Lease",
    "LeaseLost",
    "LeaveTimeout",
    "LockStatus",
    "LockToken",
    "Member",
    "MemberState",
    "MemberStatus",
    "MetadataError",
    "MissingExtraError",
    "NodeId",
    "NotExecuted",
    "OtherClusterFound",
    "OutcomeUnknown",
    "Overloaded",
    "PhiAccrualDetector",
    "PlacementError",
    "QuorumError",
    "QuorumLost",
    "QuorumRestored",
    "RapidError",
    "RejoinDelayed",
    "RejoinFailed",
    "Removal",
    "RingChange",
    "ScheduleStatus",
    "Settings",
    "SettingsError",
    "StateError",
    "StateFileError",
    "TLSError",
    "TokenError",
    "View",
    "ViewChange",
    "ViewGap",
    "WaitTimeout",
    "WindowedDetector",
    "WireError",
    "WorkStatus",
    "blocking",
    "discovery",
    "locks",
    "messages",
    "moved_keys",
    "schedule",
    "shards",
    "singleton",
]


deprecated.install(__name__)
