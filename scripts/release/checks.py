"""The checks of a release. docs/internals/verification.md says what each covers."""

from typing import NamedTuple

_CORE_TESTS = "consensus declarative detection features protocol simulation virtual"
_RUNTIME_TESTS = "base cli integrations member real release repo testing tools"


class Check(NamedTuple):
    command: str
    minutes: int
    """An estimate for two cores."""


def _worlds(kind, minutes, options=""):
    return Check(f"make worlds KIND={kind} WORLDS=300" + f' OPTIONS="{options}"' * bool(options), minutes)


def _cases(folders, minutes):
    paths = " ".join(f"tests/{folder}" for folder in folders.split())
    return Check(f'make verify-cases PYTEST_FLAGS="{paths}"', minutes)


def _compat(parts, minutes):
    return Check(f'make compat VERIFY=1 OPTIONS="--only {parts}"', minutes)


CHECKS = {
    "members": _worlds("members", 6, "--replay 10"),
    "crossed": _worlds("crossed", 6, "--replay 10"),
    "locks": _worlds("locks", 6),
    "leases": _worlds("leases", 2),
    "spikes": _worlds("spikes", 10),
    "hundreds": _worlds("large", 15),
    "containers": _worlds("containers", 6, "--platform api"),
    "planned": _worlds("planned", 3),
    "faulty": _worlds("faulty", 3),
    "starts": Check("make worlds KIND=starts WORLDS=1000", 2),
    "rollouts": Check("make worlds KIND=rollouts WORLDS=1000", 5),
    "protocol": Check("make worlds-protocol WORLDS=5000", 40),
    "mutants": Check("make mutants", 45),
    "windows": Check("make windows", 10),
    "macos": Check("make macos", 2),
    "slow": _cases(_CORE_TESTS, 25),
    "slow-runtime": _cases(_RUNTIME_TESTS, 15),
    "properties": Check("make verify-properties", 8),
    "rolling": _compat("rolling", 7),
    "compat": _compat("beside", 2),
    "network": Check("make network VERIFY=1", 17),
    "web": Check("make web VERIFY=1", 3),
    "failover": Check("make failover VERIFY=1", 4),
    "tooz": Check("make tooz", 2),
    "fuzz": Check("make fuzz", 4),
    "kubernetes": Check("make kubernetes VERIFY=1", 8),
    "many-hosts": Check("make many-hosts VERIFY=1", 5),
    "neighbours": Check("make neighbours VERIFY=1", 9),
    "torchrun": Check("make torchrun-handler", 2),
}
