"""Run the paper's experiments and those of the performance page, and write one report: ``make paper``.

A second call continues where the first one stopped.
"""

import argparse
import math
import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from benchmarks.paper.documents import copy_plots, rewrite_pages, write_report
from benchmarks.paper.execute import run_batch
from benchmarks.paper.install import install
from benchmarks.paper.plan import OURS, PARTS, PEERS, SMALL, Batch, Scale, Setup, Step, plan_batches
from benchmarks.paper.results import STEP, Results, drop_timed_out, is_done, read_runs
from rapid._base.system.unix import signal
from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.hosts.connections import Capacity, Connections
from rapid._tools.bench.hosts.inventory import read_inventory
from rapid._tools.bench.origin import Origin, origin
from rapid._tools.bench.peers import named
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.runs import Run
from rapid.errors import RapidError

PAGES = (ROOT / "docs/internals/performance.md", ROOT / "README.md", ROOT / "benchmarks/README.md")
_CONDITIONS = ("code", "machine", "python")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command. The exit status is described in its epilog."""
    options = _parse_options(arguments)
    out = (options.out or ROOT / "build" / ("paper-small" if options.small else "paper")).absolute()
    try:
        if options.report or options.write_docs:
            if not Results.read(out).entries:
                raise RapidError(f"{out} has no results; run 'make paper' first")
            return _write_docs(out) if options.write_docs else _report(out, [])
        return _run(options, out)
    except (RapidError, OSError) as problem:
        print(f"paper: {problem}", file=sys.stderr)
        return 2


def _parse_options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parts = "".join(f"\n  {name:<11}{part.what}" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.paper",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog=f"parts, in the order in which they run:{parts}\n\n"
        "Exit status: 1 when a step failed or a table was refused, 2 for bad arguments, 130 when\n"
        "interrupted. A missing peer or a run that times out is a result.",
    )
    add = parser.add_argument
    add("--inventory", type=Path, metavar="FILE", help="run the clusters on these hosts")
    add("--parts", type=_parse_parts, default=list(PARTS), metavar="NAME,...", help="of those below (all)")
    add("--runs", type=_parse_count, default=3, metavar="N", help="runs of each measurement (%(default)s)")
    add("--peers", type=_parse_peers, default=PEERS, metavar="NAME,...", help=f"or none ({','.join(PEERS)})")
    add("--minutes", type=_parse_count, metavar="N", help="skip the steps that would end after this time")
    add("--pytorch", type=Path, metavar="PYTHON", help="an interpreter with PyTorch, for torchrun")
    add("--faults-in-turn", action="store_true", help="in faults, run one system at a time")
    add("--small", action="store_true", help="use tiny clusters, to see that everything works")
    add("--out", type=Path, metavar="DIR", help="for results and report (build/paper)")
    add("--again", action="store_true", help="discard the results of the chosen parts first")
    only = parser.add_mutually_exclusive_group().add_argument
    only("--update-docs", action="store_true", help="measure, and then replace the tables of the docs")
    only("--estimate", action="store_true", help="only print the remaining time of each part")
    only("--install", action="store_true", help="only install what the parts need")
    only("--report", action="store_true", help="only write the report")
    only("--write-docs", action="store_true", help="only replace the tables and plots of the docs")
    return parser.parse_args(arguments)


def _parse_parts(text: str) -> list[str]:
    if unknown := [name for name in text.split(",") if name not in PARTS]:
        raise argparse.ArgumentTypeError(f"unknown part {unknown[0]!r}; expected some of {', '.join(PARTS)}")
    return text.split(",")


def _parse_peers(text: str) -> list[str]:
    try:
        names = [] if text == "none" else [named(name).name for name in dict.fromkeys(text.split(","))]
    except ValueError as problem:
        raise argparse.ArgumentTypeError(str(problem)) from problem
    return [name for name in names if name not in OURS]


def _parse_count(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text) > 0):
        raise argparse.ArgumentTypeError(f"{text!r}: expected a positive whole number")
    return int(text)


def _measure_capacity(inventory: Path) -> Capacity:
    """Return the size of an inventory, and install nothing. Raises RapidError if a host is unusable."""
    with closing(Connections(read_inventory(inventory))) as connections:
        connections.connect()
        return connections.capacity


def _run(options: argparse.Namespace, out: Path) -> int:
    here = origin("own")
    inventory = options.inventory and options.inventory.absolute()
    machines = _measure_capacity(inventory) if inventory else here
    scale = Scale.fit(machines.cores, machines.memory)
    setup = Setup(out, SMALL if options.small else scale, options.peers, inventory, here.cores)
    setup = replace(setup, pytorch=options.pytorch, faults_in_turn=options.faults_in_turn)
    if options.estimate:
        _print_estimate(_plan(setup, options))
        return 0
    if options.update_docs and (here.dirty or options.small):
        raise RapidError(f"--update-docs needs committed code and no --small; the code is {here.code}")
    if not (options.again or options.install):
        _require_same_conditions(setup, options.parts, here)
    missing = install(options.parts, options.peers, options.pytorch)
    for line in missing:
        print(f"missing: {line}", file=sys.stderr)
    if options.install:
        return 0
    for part in options.parts if options.again else ():
        shutil.rmtree(out / part, ignore_errors=True)
    batches = _plan(setup, options)
    _print_estimate(batches)
    out.mkdir(parents=True, exist_ok=True)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        _run_batches(batches, setup, here, options.minutes)
    except KeyboardInterrupt:
        _report(out, missing)
        print("paper: interrupted; the same command continues", file=sys.stderr)
        return 130
    status = _report(out, missing)
    if options.update_docs:
        if status or missing:
            raise RapidError("the docs are unchanged; fix the problems above, or use --write-docs")
        _write_docs(out)  # the tables of other parts are meant to stay
    return status


def _plan(setup: Setup, options: argparse.Namespace) -> list[Batch]:
    """Return the batches without the steps that are done."""
    batches, stored = [], {part: read_runs(setup.out / part) for part in options.parts if not options.again}
    for batch in plan_batches(setup, options.parts, options.runs):
        if steps := _list_pending(batch, stored.get(batch.part, [])):
            batches.append(replace(batch, steps=steps))
    return batches


def _list_pending(batch: Batch, runs: Sequence[Run]) -> tuple[Step, ...]:
    return tuple(
        left for step in batch.steps for left in drop_timed_out(runs, step) if not is_done(runs, left)
    )


def _require_same_conditions(setup: Setup, parts: Sequence[str], here: Origin) -> None:
    for part in parts:
        for run in (run for run in read_runs(setup.out / part) if run.experiment == STEP):
            pairs = {name: (getattr(run.origin, name), getattr(here, name)) for name in _CONDITIONS}
            for name, (value, now) in (pairs | {"setup": (run.variant, setup.describe())}).items():
                if value != now:
                    raise RapidError(
                        f"{setup.out / part} has results with the {name} {value}, but now it is {now};"
                        " discard them with --again, or name another directory with --out"
                    )


def _print_estimate(batches: Sequence[Batch]) -> None:
    minutes = dict.fromkeys((batch.part for batch in batches), 0.0)
    for batch in batches:
        minutes[batch.part] += batch.seconds / 60
    for name, value in (*minutes.items(), ("in all", sum(minutes.values()))):
        print(f"{name:<11}{value:5.1f} min", flush=True)


def _run_batches(batches: Sequence[Batch], setup: Setup, here: Origin, minutes: int | None) -> None:
    deadline = time.monotonic() + 60 * (minutes or math.inf)
    with Progress(len(batches)) as progress:
        for batch in batches:
            title = f"{batch.part}, {batch.steps[0].name}"
            title += f" and {len(batch.steps) - 1} more" if len(batch.steps) > 1 else ""
            progress.begin(title)
            began = time.monotonic()
            if began + batch.seconds > deadline:
                progress.end(f"{title}: skipped, since it would end after {minutes} min")
                continue
            if (code := origin("own").code) != here.code:
                raise RapidError(f"the code changed from {here.code} to {code} during the run")
            if not (steps := _list_pending(batch, read_runs(setup.out / batch.part))):
                progress.end(f"{title}: skipped after a timeout")
                continue
            problems = list(filter(None, run_batch(replace(batch, steps=steps), setup, here, progress)))
            outcome = f"failed: {problems[0]}" if problems else "done"
            progress.end(f"{title}: {outcome} ({time.monotonic() - began:.0f} s)")


def _report(out: Path, missing: Sequence[str]) -> int:
    file, refused = write_report(out, missing)
    steps = Results.read(out).list_steps()
    failed = [f"{entry.part}: {entry.run.problem}" for entry in steps if entry.run.problem]
    for line in (*failed, *refused):
        print(f"paper: {line}", file=sys.stderr)
    print(file)
    return 1 if failed or refused else 0


def _write_docs(out: Path) -> int:
    kept = rewrite_pages(Results.read(out), PAGES)
    copy_plots(out, ROOT / "docs" / "figures")
    print(*PAGES, sep="\n")
    if kept:
        print(f"paper: these tables have no results and are unchanged: {', '.join(kept)}", file=sys.stderr)
    return 1 if kept else 0


if __name__ == "__main__":
    sys.exit(main())
