"""The long checks and the measurements. Like ``tag.py``, this module needs only the standard library."""

import tomllib
from pathlib import Path
from typing import NamedTuple

from scripts.releases import COMMITS

ROOT = Path(__file__).parents[2]
LIBRARY = ("rapid",)
WITHOUT_INTEGRATIONS = tuple(
    f"rapid/{part.name}"
    for part in sorted((ROOT / "rapid").iterdir())
    if part.name not in ("integrations", "__pycache__")
)
_CORE_TESTS = "consensus declarative detection features protocol simulation virtual"
"""These folders use no integration."""
_RUNTIME_TESTS = "base cli integrations member real release repo testing tools"


class Check(NamedTuple):
    what: str
    command: str
    minutes: int
    """An estimate for two cores."""
    resumes: bool = False
    """Whether it runs pytest once, so that a second attempt can omit the tests that have passed."""
    reads: tuple[str, ...] = LIBRARY
    """The files and folders that it depends on in addition to those that it imports from the checkout.

    Only a check that runs no copy of the library may leave the library out.
    """


def _worlds(what, kind, minutes, options=""):
    command = f"make worlds KIND={kind} WORLDS=300" + f' OPTIONS="{options}"' * bool(options)
    return Check(what, command, minutes, reads=())


def _cases(what, folders, minutes, reads=LIBRARY, options=""):
    # it needs `reads`, because a second attempt does not see what the omitted tests import while they run
    paths = " ".join(f"tests/{folder}" for folder in folders.split())
    command = f'make verify-cases{options} PYTEST_FLAGS+="{paths}"'
    return Check(what, command, minutes, resumes=True, reads=reads)


def _paper(what, parts, minutes, options=""):
    return Check(what, f'make paper PARTS={parts} OPTIONS="--runs 3{options}"', minutes)


def _compat(what, options, minutes):
    return Check(what, f'make compat OPTIONS="{options}"', minutes)


def _rolling(what, releases, minutes):
    return _compat(
        f"rolling upgrades from {what}", f"--only rolling --releases {' '.join(releases)}", minutes
    )


def _list_mutated():
    return tuple(
        tomllib.loads((ROOT / "scripts/mutation/scopes.toml").read_text(encoding="utf-8"))["modules"]
    )


CHECKS = {
    "members": _worlds("[worlds of real members](#worlds-of-real-members)", "members", 6, "--replay 10"),
    "crossed": _worlds(
        "[all features at once](#crossed-worlds) under random faults", "crossed", 6, "--replay 10"
    ),
    "locks": _worlds("[locks](lock-proof.md) under random faults", "locks", 6),
    "leases": _worlds("healthy owners keep their leases while others fail", "leases", 2),
    "hundreds": _worlds("[large worlds](#large-worlds) of 22 to 300 members", "large", 15),
    "containers": _worlds("a service on a container platform", "containers", 6, "--platform api"),
    "planned": _worlds("`rapid status` during planned changes", "planned", 3),
    "faulty": _worlds("`rapid status` after a fault", "faulty", 3),
    "protocol": Check(
        "[random worlds](#random-worlds) of the protocol", "make worlds-protocol WORLDS=5000", 40, reads=()
    ),
    "mutants": Check(
        "mutants of the core's modules that have changed since the last release",
        f'make mutants MUTANTS="--again --since {list(COMMITS)[-1]}"',
        30,
        reads=_list_mutated(),
    ),
    "windows": Check("the portable tests and the README's programs under Wine", "make windows", 10),
    "macos": Check("the portable tests under an imitation of macOS", "make macos", 2),
    "slow": _cases("slow cases and the paper's cluster sizes", _CORE_TESTS, 25, WITHOUT_INTEGRATIONS),
    "slow-runtime": _cases("slow cases of the runtime, the integrations and the tools", _RUNTIME_TESTS, 15),
    "bulk": _cases(
        "hundreds of seeds, and [exhaustive searches](#exhaustive-search)",
        _CORE_TESTS,
        50,
        WITHOUT_INTEGRATIONS,
        ' CASES="verify and bulk"',
    ),
    "properties": Check("property tests with more examples", "make verify-properties", 8, resumes=True),
    **{
        release: _compat(f"the tests and programs of {release}", f"--only behaviour --releases {release}", 7)
        for release in reversed(list(COMMITS)[-2:])
    },
    "rolling": _rolling("[the last two releases](#earlier-releases)", list(COMMITS)[-2:], 8),
    "rolling-older": _rolling("older releases", list(COMMITS)[1:-2], 12),
    "compat": _compat(
        "their names and files, and old and new dependencies", "--only beside upgrade release mixed tests", 10
    ),
    "network": Check("real processes under network faults (needs root)", "make network", 40, resumes=True),
    "web": Check(
        "real clients and web servers, through restarts and kills", "make web", 6, reads=("examples",)
    ),
    "failover": Check(
        "schedules, `rapid run` and `celery beat` through faults", "make failover", 7, reads=()
    ),
    "tooz": Check(
        "the tests of tooz against [the example driver](../guides/locks.md#tooz)",
        "make tooz",
        2,
        reads=("examples/tooz_driver",),
    ),
    "fuzz": Check("coverage-guided fuzzing", "make fuzz", 4),
    "kubernetes": Check(
        "[the manifests](operations-details.md#what-make-kubernetes-checks) under Kubernetes (needs root)",
        "make kubernetes",
        25,
        resumes=True,
        reads=(*LIBRARY, "deploy"),
    ),
    "many-hosts": Check("benchmarks over SSH on six hosts (needs root)", "make many-hosts", 11, resumes=True),
    "neighbours": Check(
        "tracers, profilers, debuggers, Celery, Dask, Hypercorn and trio", "make neighbours", 12, resumes=True
    ),
    "torchrun": Check("the rendezvous handler under PyTorch", "make torchrun-handler", 2),
}
"""A release needs a valid result of each."""
OMITTED = ("the mutants of unchanged modules", "the whole suites of older releases")
FIGURES = {
    "availability": Check("faults in virtual time", "make availability-tables", 2),
    "simulated": _paper("the paper's studies", "studies", 5),
    "peers": _paper("a plain program and other systems", "plain,peers,cold", 26),
    "sizes": Check("the bootstrap by size", 'make paper PARTS=sizes OPTIONS="--runs 5"', 30),
    "stability": _paper("lasting faults", "stability", 32),
    "faults": _paper("faulty links", "faults", 22),
    "large": _paper("1,000 and 2,000 members", "slowed", 25, " --peers none"),
    "busy": _paper("a busy application", "busy,throughput", 48),
    "work": _paper("exclusive work and calls", "exclusive,calls,locks", 11),
    "uses": _paper("applications", "publish,discovery,datastore", 15),
}
"""The measurements of docs/internals/performance.md. Each gives whole tables."""
