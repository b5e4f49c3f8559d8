"""Each deprecated name with its successor. Counters have a module of their own."""

SETTINGS = {
    "window": "detector_window",
    "failures": "detector_failures",
    "batch_quiet": "batch_idle_window",
    "batch_limit": "batch_max_delay",
    "join_quiet": "join_idle_window",
    "everyone_limit": "full_mesh_limit",
    "fallback_delay": "fast_round_timeout",
    "fallback_stagger": "coordinator_stagger",
    "join_attempt": "join_attempt_timeout",
    "join_retry": "join_backoff",
    "found_delay": "bootstrap_delay",
    "outreach_interval": "seed_probe_interval",
    "history": "view_history",
}

GLOBALS = {
    "rapid": {
        "Consecutive": "rapid:ConsecutiveDetector",
        "Judge": "rapid:FailureDetector",
        "OtherCluster": "rapid:OtherClusterFound",
        "PhiAccrual": "rapid:PhiAccrualDetector",
        "ViewsSkipped": "rapid:ViewGap",
        "Windowed": "rapid:WindowedDetector",
        "moved": "rapid:moved_keys",
    },
    "rapid.standing": {"Standing": "rapid:MemberStatus", "State": "rapid:MemberState"},
    "rapid.integrations.standing": {
        "AnyCluster": "rapid.integrations:AnyCluster",
        "standing": "rapid._deprecated:_status_of",
    },
    "rapid.integrations.fastapi": {"current_cluster": "rapid.integrations.fastapi:get_cluster"},
    "rapid.simulation": {"Life": "rapid.simulation:Process", "Seen": "rapid.simulation:InstalledView"},
}
"""Names by module. A successor is written as ``module:name``."""

ADVICE = {"rapid._deprecated:_status_of": "cluster.status"}
"""The replacement that a warning recommends, for names that resolve to a private adapter function."""

ATTRIBUTES = {
    "rapid": {"Settings": SETTINGS},
    "rapid.standing": {"rapid:MemberState": {"MEMBER": "HEALTHY"}},
    "rapid.simulation": {
        "Process": {"place": "host"},
        "World": {"lives_of": "processes_of", "places": "hosts", "standing": "summary"},
        "rapid.simulation.engine.process:Host": {"life": "process", "lives": "processes"},
    },
}
"""Attributes by the module that installs them, and by class."""

_CLUSTER = {"judge": "failure_detector", "prober": "health_check"}
ARGUMENTS = {
    "rapid": {"Settings": SETTINGS},
    "rapid.blocking": {"Cluster": _CLUSTER},
    "rapid.cluster": {"Cluster": _CLUSTER},
    "rapid.integrations.health": {"answer": {"standing": "status"}},
    "rapid.simulation": {"Process": {"place": "host"}},
}
"""Keyword arguments by module, and by class or function."""

FLAGS = {
    "agent": {"--tether": "--exit-with-stdin"},
    "bench": {"--part": "--fraction"},
    "simulate": {"--canary": "--self-test", "--for": "--time-limit"},
}

EXTRAS = ("dev", "docs", "fuzz", "package", "placement")
"""The deprecated extras. pyproject.toml has their contents, and an installer cannot warn of them."""

JSON_KEYS = {"ground": "reason", "judge": "failure_detector"}
