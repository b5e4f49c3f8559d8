"""The checks of a release. docs/internals/verification.md says what each covers."""

from typing import NamedTuple


class Check(NamedTuple):
    command: str
    minutes: int
    """An estimate for two cores."""
    is_virtual: bool = False
    """Whether it needs no real clock, and so can use the CPU time that the others leave."""


def _worlds(kind: str, count: int, minutes: int, options: str = "") -> Check:
    command = f"make worlds KIND={kind} WORLDS={count}" + (f' OPTIONS="{options}"' if options else "")
    return Check(command, minutes, is_virtual=True)


CHECKS = {
    "protocol": Check("make worlds-protocol WORLDS=1000", 8, is_virtual=True),
    "members": _worlds("members", 100, 2, "--replay 10"),
    "crossed": _worlds("crossed", 100, 2, "--replay 10"),
    "locks": _worlds("locks", 100, 2),
    "leases": _worlds("leases", 150, 1),
    "failovers": _worlds("failovers", 150, 1),
    "spikes": _worlds("spikes", 60, 2),
    "hundreds": _worlds("large", 60, 3),
    "containers": _worlds("containers", 100, 2, "--platform api"),
    "planned": _worlds("planned", 100, 1),
    "faulty": _worlds("faulty", 100, 1),
    "starts": _worlds("starts", 500, 1),
    "rollouts": _worlds("rollouts", 400, 2),
    "mutants": Check("make mutants", 20, is_virtual=True),
    "fuzz": Check("make fuzz", 4, is_virtual=True),
    "cases": Check("make verify-cases", 50),
    "rolling": Check('make compat VERIFY=1 OPTIONS="--only rolling"', 5),
    # the soak has the long run of random faults
    "network": Check('make network VERIFY=1 OPTIONS="--seconds 60"', 11),
    "soak": Check("make soak", 11),
    "linearizability": Check("make linearizability VERIFY=1", 5),
    "failover": Check("make failover VERIFY=1", 4),
    "web": Check("make web VERIFY=1", 3),
    "kubernetes": Check("make kubernetes VERIFY=1", 8),
    "many-hosts": Check("make many-hosts VERIFY=1", 5),
    "neighbours": Check("make neighbours VERIFY=1", 6),
    "compat": Check('make compat VERIFY=1 OPTIONS="--only beside"', 2),
    "macos": Check("make macos", 2),
}
