"""Rapid: stable and consistent cluster membership at scale."""

from importlib import import_module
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
from rapid.preloading import preload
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
    VotersDropped,
)
from rapid.views.work_status import WorkStatus

__version__ = "0.8.0.dev0"
"""The version of the distribution. The build reads it from this line."""

if TYPE_CHECKING:
    from rapid import blocking, discovery
    from rapid.cluster import Cluster
    from rapid.locking.block import locks
    from rapid.locking.claims import HeldLock
    from rapid.messaging.block import messages
    from rapid.runtime.feed import Changes
    from rapid.runtime.services.lease import Lease
    from rapid.runtime.sickness import SelfCheck
    from rapid.scheduling.block import schedule
    from rapid.ticks.status import ScheduleStatus
    from rapid.transport.tls import TLS
    from rapid.views.lock_status import LockStatus
    from rapid.work.shards import shards
    from rapid.work.singleton import singleton
else:
    # Loaded at their first use, so that the core can be imported without asyncio. PyInstaller finds the
    # modules by the statements above.
    _LAZY = {
        "Changes": "rapid.runtime.feed:Changes",
        "Cluster": "rapid.cluster:Cluster",
        "HeldLock": "rapid.locking.claims:HeldLock",
        "Lease": "rapid.runtime.services.lease:Lease",
        "LockStatus": "rapid.views.lock_status:LockStatus",
        "ScheduleStatus": "rapid.ticks.status:ScheduleStatus",
        "SelfCheck": "rapid.runtime.sickness:SelfCheck",
        "TLS": "rapid.transport.tls:TLS",
        "blocking": "rapid.blocking",
        "discovery": "rapid.discovery",
        "locks": "rapid.locking.block:locks",
        "messages": "rapid.messaging.block:messages",
        "schedule": "rapid.scheduling.block:schedule",
        "shards": "rapid.work.shards:shards",
        "singleton": "rapid.work.singleton:singleton",
    }

    def __getattr__(name: str) -> object:
        if name not in _LAZY:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        path, _, attribute = _LAZY[name].partition(":")
        module = import_module(path)
        found = globals()[name] = getattr(module, attribute) if attribute else module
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
    "SelfCheck",
    "Settings",
    "SettingsError",
    "StateError",
    "StateFileError",
    "TLSError",
    "TokenError",
    "View",
    "ViewChange",
    "ViewGap",
    "VotersDropped",
    "WaitTimeout",
    "WindowedDetector",
    "WireError",
    "WorkStatus",
    "blocking",
    "discovery",
    "locks",
    "messages",
    "moved_keys",
    "preload",
    "schedule",
    "shards",
    "singleton",
]


deprecated.install(__name__)
deprecated.moved.install(Settings, MemberState)
