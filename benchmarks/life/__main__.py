"""Take a service of real processes through its life: ``python -m benchmarks.life``. Linux only.

The phases are a start, an idle time, an update of all members' metadata, a rolling restart, a killed tenth
and a planned stop of half. A phase that does not end is a result. The exit status is 1 if a shard had two
owners.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from itertools import chain, repeat
from pathlib import Path

from benchmarks.life.service import PHASES, TWO_OWNERS
from benchmarks.output import Result, record
from benchmarks.paper.plan import WORKLOADS
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.namespaces import SHARED, leave_network
from rapid._tools.bench.peers import BUILT, build, named
from rapid._tools.bench.progress import Progress

KINSHIP = "kinship-raised"
SYSTEMS = ("rapid", KINSHIP)


def measure(system: str, workload: str, options: argparse.Namespace) -> Iterator[Result]:
    """Run one service, and yield a result for each phase, including those that it has not reached."""
    built = BUILT / named(system).folder
    tree = built / "source" if system == KINSHIP else ROOT
    python, library = (
        (built / "venv/bin/python", "kinship") if system == KINSHIP else (sys.executable, "rapid")
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAPID_")}
    with tempfile.NamedTemporaryFile("w") as secret, options.log.open("a") as log:
        print(os.urandom(32).hex(), end="", file=secret, flush=True)
        arguments = library, workload, secret.name, options.idle, options.restarts, options.limit
        with subprocess.Popen(
            [
                python,
                "-P",
                "-m",
                "benchmarks.life.service",
                *map(str, arguments),
                *free_addresses(options.members),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment | {"PYTHONPATH": f"{tree}{os.pathsep}{ROOT}"},
        ) as service:
            assert service.stdout is not None
            outcomes = list(map(json.loads, service.stdout))
    if service.returncode:
        raise SystemExit(f"the service of {system} ended with status {service.returncode}; --log shows why")
    for phase, outcome in zip(PHASES, chain(outcomes, repeat("not reached")), strict=False):
        values, problem = ({}, outcome) if isinstance(outcome, str) else (outcome, None)
        figures = (f"{name}={round(value, 2):g}" for name, value in values.items())
        print(f"{workload}, {system}, {phase}:", *figures, problem or "", flush=True)
        yield Result(f"life-{workload}", system, options.members, values, phase, problem)


def _parse_options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.life", description=__doc__)
    add = parser.add_argument
    add("--members", type=int, default=60, help="at least 4 (default: %(default)s)")
    add("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS, help="(default: all)")
    add(
        "--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS, help="kinship has only views (default: all)"
    )
    add("--runs", type=int, default=3, help="in which the systems take turns (default: %(default)s)")
    add("--idle", type=float, default=6, metavar="SECONDS", help="(default: %(default)s)")
    add("--restarts", type=int, default=3, help="members that restart, one at a time (default: %(default)s)")
    add("--limit", type=float, default=30, metavar="SECONDS", help="for a phase (default: %(default)s)")
    add("--log", type=Path, default=Path(os.devnull), metavar="FILE", help="for the members' output")
    options = parser.parse_args(arguments)
    if options.members < 4 or options.runs < 1 or not 1 <= options.restarts <= options.members:
        parser.error("expected at least 4 members, one run, and from 1 to --members restarts")
    if not 0 < options.idle < options.limit:
        parser.error(f"--idle is {options.idle:g}; expected more than 0, and less than --limit")
    if set(options.systems) == {KINSHIP} and "views" not in options.workloads:
        parser.error("kinship has only the workload views")
    return options


def main(arguments: Sequence[str] | None = None) -> int:
    options = _parse_options(arguments)
    cases = [
        (one, load)
        for load in options.workloads
        for one in options.systems
        if one != KINSHIP or load == "views"
    ]
    peers = [named(system) for system in dict(cases) if system != "rapid"]
    with Progress(len(peers)) as progress:
        missing = build(peers, progress)
    if missing:
        raise SystemExit("; ".join(f"{name} is missing: {reason}" for name, reason in missing.items()))
    if leave_network() == SHARED:
        print("without a network namespace, the connections of other programs count too", file=sys.stderr)
    turns = (case for run in range(options.runs) for case in (cases[::-1] if run % 2 else cases))
    results = record(result for case in turns for result in measure(*case, options))
    unsafe = [one for one in results if (one.problem or "").startswith(TWO_OWNERS)]
    for one in unsafe:
        print(f"{one.system}, {one.variant}: {one.problem}", file=sys.stderr)
    return 1 if unsafe else 0


if __name__ == "__main__":
    sys.exit(main())
