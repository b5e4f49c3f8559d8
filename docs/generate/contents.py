"""The order of the API reference, and the names that it leaves out."""

FIRST_MODULES = ("rapid", "rapid.blocking", "rapid.discovery", "rapid.testing")
FIRST_NAMES = (
    *("Cluster", "View", "Member", "Settings", "TLS"),
    *("shards", "singleton", "schedule", "locks", "messages"),
    *("Changes", "Change", "ViewChange", "ViewGap", "QuorumLost", "QuorumRestored", "Evicted"),
    *("Disconnected", "Reconnected"),
    *("RejoinDelayed", "RejoinFailed", "OtherClusterFound", "VotersDropped"),
    *("virtual", "VirtualNetwork", "placed_shards", "World"),
)
"""In the order in which a reader needs them. All other names follow alphabetically."""

_HIDDEN_MEMBERS = {
    "Pool": "__init__",
    "Changes": "__init__ ended put take wake call_when_woken stop_waiting",
    "Lease": "__init__",
    "ActiveFault": "__init__",
    "Program": "__init__",
    "WebServer": "__init__",
    "HeldLock": "__init__",
    "NodeId": "draw successor",
    "MemberState": "after",
    "MemberStatus": "after",
    "Process": "__init__ when drift",
    "World": "violated",
    "Member": "of",
    "Version": "of",
    "FollowingChannel": "pick",
    "KeyedChannel": "__init__ pick",
    "RapidManager": "set_server pre_connect",
}
_HIDDEN = {
    *(f"{owner}.{name}" for owner, names in _HIDDEN_MEMBERS.items() for name in names.split()),
    "rapid.durations.require_seconds",
    "rapid.durations.to_seconds",
    "rapid.integrations.grpc_channel.Call",
    "rapid.integrations.health.problems",
}
"""Only the library calls these. They have no underscore because other modules, or a release, use them."""


def is_hidden(path: str) -> bool:
    """Return whether the reference leaves out ``module.name`` or ``Class.member``."""
    return path in _HIDDEN


def rank_module(module: str) -> int:
    """Return the sort key of a module."""
    return FIRST_MODULES.index(module) if module in FIRST_MODULES else len(FIRST_MODULES)


def rank_name(name: str) -> tuple[int, str, str]:
    """Return the sort key of a name within its module."""
    return FIRST_NAMES.index(name) if name in FIRST_NAMES else len(FIRST_NAMES), name.lower(), name
