"""Does a member survive its own application? Three processes form a cluster, and some of them are saturated.

Each member runs an exclusive job. The table gives the removals, the interruptions of those jobs, and the work
of a busy process. The system ``none`` runs the load without a member. Other programs on the machine hide the
faults, so run this on a quiet one.
"""

import argparse
import json
import os
import random
import secrets
import subprocess
import sys
import sysconfig
import threading
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from statistics import fmean

from benchmarks.busy.loads import LONG_CALL, LONG_PAUSE
from benchmarks.busy.member import SIZE
from benchmarks.output import Result, record
from rapid._tools.bench.addresses import free_addresses

ROOT = Path(__file__).parents[2]
LOADS = ("loop", "uvloop", "threads", "blocking", "json", "fastapi", "long", "frozen", "idle")
SYSTEMS = ("rapid", "kinship", "none")
SETTLE = 5.0
"""Seconds between the complete view and the load, in which the jobs start."""


def find_interpreter(system: str) -> tuple[str, str]:
    """Return the Python that runs a system, and the folder that it imports the library from."""
    if system in ("rapid", "none"):
        return sys.executable, str(ROOT)
    build = ROOT / "benchmarks" / "peers" / system / "build"
    built = subprocess.check_output([build], env=os.environ | {"PYTHON": sys.executable}, text=True)
    home = Path(built.split()[-1]).parent
    return str(home / "venv" / "bin" / "python"), str(home / "source")


def measure(system: str, load: str, options: argparse.Namespace) -> Generator[Result]:
    """Start the processes of a system, and run the load on them once for each result that is asked for."""
    python, source = find_interpreter(system)
    addresses = free_addresses(SIZE)
    variant = load if options.busy == 1 else f"{load}, {options.busy} busy"
    settings = {"busy_timeout": options.busy_timeout} if options.busy_timeout and system == "rapid" else {}
    settings |= options.settings
    if options.call != LONG_CALL:
        variant += f", {options.call:g} s and {options.pause:g} s between"
    variant += "".join(f", {name}={value}" for name, value in options.settings.items())
    plan = {"system": system, "seed": addresses[0], "seconds": options.seconds, "settings": settings}
    plan["long"] = options.call, options.pause
    plan["packages"] = sysconfig.get_path("purelib")
    plan["secret"] = secrets.token_urlsafe(32) if options.secret else None
    with ExitStack() as stack:
        members = []
        for number, address in enumerate(addresses, 1):
            own = plan | {"address": address, "load": load if number > SIZE - options.busy else "idle"}
            member = subprocess.Popen(
                [python, "-P", "-m", "benchmarks.busy.member", json.dumps(own)],
                env=os.environ | {"PYTHONPATH": f"{source}{os.pathsep}{ROOT}"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
            )
            stack.enter_context(member)
            stack.callback(member.kill)
            turns = options.runs * len(options.systems)
            limit = threading.Timer(
                turns * (options.seconds + options.call + options.pause) + 150, member.kill
            )
            stack.callback(limit.cancel)
            limit.start()
            assert member.stdin is not None
            assert member.stdout is not None
            members.append((member.stdin, member.stdout))
            if not member.stdout.readline():
                yield Result("busy", system, SIZE, {}, variant, "a process has not joined")
                return
        if not all(output.readline() for _, output in members):
            yield Result("busy", system, SIZE, {}, variant, "the cluster did not form")
            return
        time.sleep(SETTLE)
        while True:
            time.sleep(random.uniform(0, 2) * (load in ("frozen", "long")))  # members probe at fixed ticks
            began = time.monotonic()
            for commands, _ in members:
                commands.write(b"go\n")
            lines = [output.readline() for _, output in members]
            if not all(lines):
                yield Result("busy", system, SIZE, {}, variant, "a process has ended")
                return
            figures = [json.loads(line) for line in lines]
            values = summarize(figures, options.busy)
            if "removed_at_ms" in figures[0]:
                values["first_removal_seconds"] = figures[0]["removed_at_ms"] / 1000 - began
            yield Result("busy", system, SIZE, values, variant)


def summarize(figures: list[dict[str, float]], busy: int) -> dict[str, float]:
    """Combine the figures of the processes, of which the last ones were ``busy``."""
    return {
        "removals": max(one.get("removals", 0) for one in figures),
        "interruptions": sum(one.get("interruptions", 0) for one in figures),
        "work_per_second": fmean(one["work"] for one in figures[-busy:]),
        "cpu_percent": 100 * fmean(one["cpu"] for one in figures[-busy:]),
        "switch_interval_ms": 1000 * min(one["switch_interval"] for one in figures[-busy:]),
    }


def run_all(options: argparse.Namespace) -> Iterator[Result]:
    """Let the systems take turns. Their processes stay, so short turns meet the same speed of the machine."""
    for load in options.loads:
        with ExitStack() as stack:
            systems = [stack.enter_context(closing(measure(name, load, options))) for name in options.systems]
            for _ in range(options.runs):
                for results in systems:
                    yield from islice(results, 1)


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.busy", description=__doc__)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS[:6])
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--seconds", type=float, default=300, help="how long each load lasts")
    parser.add_argument("--runs", type=int, default=1, help="turns of each system")
    parser.add_argument("--busy", type=int, choices=range(1, SIZE + 1), default=1, help="busy processes")
    parser.add_argument("--busy-timeout", type=float, default=0, help="that setting, for the system rapid")
    parser.add_argument("--call", type=float, default=LONG_CALL, help="seconds of each call of the load long")
    parser.add_argument("--pause", type=float, default=LONG_PAUSE, help="seconds between two such calls")
    parser.add_argument("--settings", type=json.loads, default={}, metavar="JSON", help="for all members")
    parser.add_argument("--secret", action="store_true", help="give the members a shared secret")
    sys.exit(any(result.problem for result in record(run_all(parser.parse_args()))))


if __name__ == "__main__":
    main()
