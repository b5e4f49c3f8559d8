"""The order of the API reference, and the names and entries that it leaves out."""

import re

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

COMMON_RULES = {
    "Unless an entry names another error, an invalid argument raises `SettingsError`, or `ScenarioError` in "
    "`rapid.simulation`. An invalid address raises `EndpointError`.": (
        r"`(Settings|Scenario)Error`: (An argument is not valid|A value is out of range; the error names "
        r"the field)\.|`EndpointError`: (The|An) address is not valid\."
    ),
    "A method's `timeout` is a [duration](api/rapid.durations.md). With None, it waits without a limit.": (
        r"`timeout`: Seconds to wait; None for no timeout\."
    ),
    "A method that needs a view raises `StateError` before `start` has returned, and an iterator also "
    "after the member has failed.": r"`StateError`: `start` has not returned(, or the member has failed)?\.",
    "A context, such as `rapid.shards`, takes the member as `cluster`. Enter it once, after the member has "
    "started, and then call its methods. Otherwise it raises `StateError`.": (
        r"`cluster`: The member, which must have started when the context is entered\.|`StateError`: The "
        r"context is (not entered|entered before the member has started, or a second time)\."
    ),
}
"""The rules that the index states once, each with the docstrings' entries that would only repeat it."""


def is_common(entry: str) -> bool:
    """Return whether an entry of a docstring's arguments or exceptions only repeats a common rule."""
    return any(re.fullmatch(f"- (?:{pattern})", entry) for pattern in COMMON_RULES.values())


def is_hidden(path: str) -> bool:
    """Return whether the reference leaves out ``module.name`` or ``Class.member``."""
    return path in _HIDDEN


def rank_module(module: str) -> int:
    """Return the sort key of a module."""
    return FIRST_MODULES.index(module) if module in FIRST_MODULES else len(FIRST_MODULES)


def rank_name(name: str) -> tuple[int, str, str]:
    """Return the sort key of a name within its module."""
    return FIRST_NAMES.index(name) if name in FIRST_NAMES else len(FIRST_NAMES), name.lower(), name
