"""``rapid bench``: runs benchmarks, and reports and compares their results."""

from __future__ import annotations

import argparse
import re
import signal
import sys
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

from rapid.agent.table import table
from rapid.bench import calibration, capacity, comparison, matrix
from rapid.bench import report as reports
from rapid.bench.commit import export
from rapid.bench.experiments import ANY_LAYOUT, COLD, EXPERIMENTS, GROUPS
from rapid.bench.layout import Layout
from rapid.bench.overview import format_overview, warn_of_others
from rapid.bench.peers import PEERS, Peer, named
from rapid.bench.progress import followed
from rapid.bench.runner import LIMIT, load_results, run_plans
from rapid.bench.runs import Run, load
from rapid.bench.sections import sections
from rapid.bench.store import FAILED, MISSING, SPOILED, Store
from rapid.bench.testbed import open_testbed
from rapid.errors import RapidError
from rapid.parsing import duration, split_list
from rapid.simulation import Processors

FILE = Path("bench.sqlite")


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid bench``."""
    parser.description = (
        "Benchmark clusters of real processes on this machine or on many. The peers of this package work in"
        " any installation; other libraries need a source checkout. Reports and --inventory need the extra"
        " 'bench'."
    )
    parser.epilog = (
        "Exit status: 0 when all runs succeeded, apart from libraries that could not be built; 1 when a run"
        " failed or a host spoiled it, 2 for bad arguments or an unusable host, 130 when interrupted."
    )
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    _configure_run(
        commands.add_parser(
            "run", help="run experiments", description="Run experiments, and store and print results."
        )
    )
    report = commands.add_parser(
        "report",
        help="write a summary, tables and figures",
        description="Write a summary, tables and figures to index.html, and the first two to summary.md.",
    )
    results = "results of 'rapid bench run'"
    report.add_argument("db", nargs="?", type=Path, default=FILE, help=f"{results} (%(default)s)")
    report.add_argument(
        "--out",
        type=Path,
        default=Path("bench-report"),
        metavar="DIR",
        help="where to write (default: %(default)s)",
    )
    report.add_argument("--compare-commits", action="store_true", help="show several commits in one figure")
    report.set_defaults(action=_report)
    compare = commands.add_parser(
        "compare",
        help="compare two commits",
        description="Print how the numbers of two commits differ: of the last commits in two files, or of the"
        " last two commits in one file.",
    )
    compare.add_argument("before", type=Path, metavar="DB", help=results)
    compare.add_argument("after", type=Path, nargs="?", metavar="DB", help="results of the later commit")
    compare.set_defaults(action=_compare)
    calibrate = commands.add_parser(
        "calibrate",
        help="fit the simulator's processors to results",
        description="Fit the costs of the simulator's processors to runs of bootstrap and crash, and print"
        " how far simulated clusters deviate from the real ones. This takes some minutes.",
    )
    calibrate.add_argument("db", nargs="*", type=Path, default=[FILE], help=f"{results} ({FILE})")
    calibrate.add_argument(
        "--no-fit", action="store_true", help="only compare the costs that the simulator has now"
    )
    calibrate.set_defaults(action=_calibrate)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""
    action: Callable[[argparse.Namespace], int] = args.action
    try:
        return action(args)
    except RapidError as problem:
        print(f"rapid bench: {problem}".replace("\nhost ", "\nrapid bench: host "), file=sys.stderr)
        return 2


def _configure_run(parser: argparse.ArgumentParser) -> None:
    names = [
        *((name, experiment.what) for name, experiment in EXPERIMENTS.items()),
        ("loss, flipflop", "both directions of each"),
        ("noise", "both rates of loss on every link"),
        ("all", "all of these, except noise"),
    ]
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.epilog = "\n".join(["experiments:", *(f"  {name:<16}{what}" for name, what in names)])
    add = parser.add_argument
    add(
        "experiments",
        nargs="+",
        choices=[*EXPERIMENTS, *GROUPS],
        metavar="EXPERIMENT",
        help="one or more of those below; loss and flipflop need root",
    )
    add(
        "--nodes",
        type=_sizes,
        default=(50, 100, 200),
        metavar="N,...",
        help="sizes of the clusters (default: 50,100,200)",
    )
    add(
        "--runs",
        type=_positive,
        default=5,
        metavar="N",
        help="runs of each combination (default: %(default)s)",
    )
    add(
        "--peers",
        type=_peers,
        default=[named("rapid")],
        metavar="NAME,...",
        help=f"all, or some of {', '.join(peer.name for peer in PEERS)} (rapid)",
    )
    add(
        "--simulated",
        type=_sizes,
        default=(),
        metavar="N,...",
        help="sizes of additional simulated clusters, such as 100,1000,10000; for bootstrap and crash"
        " (default: none)",
    )
    add(
        "--db",
        type=Path,
        default=FILE,
        metavar="FILE",
        help="the file to add the results to (default: %(default)s)",
    )
    add(
        "--inventory",
        type=Path,
        metavar="FILE",
        help="run on the hosts of this Ansible inventory, which need SSH and Python (default: this machine)",
    )
    add(
        "--commit",
        metavar="REVISION",
        help="measure this version of the package, from its git checkout (default: the running version)",
    )
    add(
        "--resume",
        action="store_true",
        help="skip the runs that the file already has as ok or failed, from the same commit and machines",
    )
    add(
        "--limit",
        type=_limit,
        metavar="SECONDS",
        help=f"give up on a step after this long ({LIMIT:g}, times the factor of --slow)",
    )
    add(
        "--settle",
        type=duration,
        default=5.0,
        metavar="SECONDS",
        help="pause between two steps (default: %(default)g)",
    )
    add(
        "--window",
        type=duration,
        default=60.0,
        metavar="SECONDS",
        help="duration of idle (default: %(default)g)",
    )
    victims = parser.add_mutually_exclusive_group()
    victims.add_argument(
        "--fraction",
        type=float,
        default=0.1,
        metavar="F",
        help="fraction of the members that crash kills and freeze stops (default: %(default)g)",
    )
    victims.add_argument("--kill", type=_positive, metavar="N", help="number of members to kill or freeze")
    add(
        "--fault",
        type=duration,
        default=80.0,
        metavar="SECONDS",
        help="duration of loss and flipflop (default: %(default)g)",
    )
    add(
        "--period",
        type=duration,
        default=20.0,
        metavar="SECONDS",
        help="length of each on and off phase of flipflop (default: %(default)g)",
    )
    add(
        "--restarts",
        type=_positive,
        default=10,
        metavar="N",
        help="maximum number of members that churn restarts (default: %(default)s)",
    )
    add(
        "--cold",
        action="store_true",
        help=f"measure bootstrap from the start of the processes; the report calls it {COLD}",
    )
    crowded, where = capacity.CROWDED, "if this machine cannot run that many separate processes"
    add(
        "--members-per-process",
        type=_positive,
        metavar="N",
        help=f"the most members that share a process (1, or {crowded.members_per_process} {where})",
    )
    add(
        "--slow",
        type=_factor,
        metavar="FACTOR",
        help=f"multiply the timers of every system by this factor (1, or {crowded.slow:g} {where})",
    )
    add(
        "--measure-only",
        action="store_true",
        help="skip the simulator's prediction for runs that are slowed or share processes",
    )
    add(
        "--keep-logs",
        action="store_true",
        help="write the members' standard error beside the results, to bench-logs for bench.sqlite",
    )
    parser.set_defaults(action=_run)


def _run(args: argparse.Namespace) -> int:
    if not sys.platform.startswith("linux"):
        raise RapidError(
            f"'run' needs Linux, because it measures processes through /proc; this is {sys.platform}"
        )
    names = _experiments(args.experiments, cold=args.cold)
    options = {
        name: float(getattr(args, name))
        for name in ("settle", "window", "fraction", "restarts", "fault", "period")
    }
    if args.kill is not None:
        options["kill"] = args.kill
        if 2 * args.kill >= (least := min([*args.nodes, *args.simulated])):
            raise RapidError(
                f"--kill {args.kill}: expected less than half of {least}, so that a majority stays"
            )
    machine = capacity.read_machine()
    layouts = {nodes: _choose_layout(args, names, nodes, machine) for nodes in args.nodes}
    predicts = not args.measure_only and args.commit is None  # the simulator runs only this version
    asked = matrix.Matrix(
        names, args.peers, args.nodes, args.simulated, args.runs, options, args.limit, layouts, predicts
    )
    if not 0 < args.fraction < 0.5:
        raise RapidError(
            f"--fraction {args.fraction:g}: expected between 0 and 0.5, so that a majority stays"
        )
    if args.period <= 0:
        raise RapidError(f"--period {args.period:g}: expected more than 0")
    if args.commit is not None and args.simulated:
        raise RapidError("--commit and --simulated do not combine: the simulator runs only this version")
    if args.inventory is None:
        real = (plan for plan in asked.plans() if any(plan.system == peer.name for peer in args.peers))
        for line in dict.fromkeys(capacity.require_room(plan, machine) for plan in real):
            print(line, file=sys.stderr)
        capacity.allow_all_descriptors()
    for number in (signal.SIGTERM, signal.SIGHUP):
        # handled like Ctrl-C, after which the current run is stored
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    with ExitStack() as stack:
        store = stack.enter_context(Store(args.db))
        exported = None
        if args.commit is not None:
            exported = export(args.commit, Path(stack.enter_context(tempfile.TemporaryDirectory())))
            peers = [replace(peer, version=exported.version) if peer.module else peer for peer in asked.peers]
            asked = replace(asked, peers=peers)
        logs = args.db.with_name(f"{args.db.stem}-logs")
        testbed = stack.enter_context(
            open_testbed(asked.peers, args.inventory, exported, logs, keep_logs=args.keep_logs)
        )
        session = store.session(testbed.origin)
        try:
            outcomes = run_plans(asked.plans(), asked.limit, testbed, store, session, resume=args.resume)
        finally:
            # also after Ctrl-C or the loss of a host, for the runs so far
            _print_results(load_results(asked.plans(), testbed.origin, store, session, resume=args.resume))
    print(", ".join(f"{count} {outcome}" for outcome, count in outcomes.items()), f"in {args.db}")
    for name, problem in testbed.missing.items():
        print(f"{MISSING}: {name}: {problem}", file=sys.stderr)
    return 1 if FAILED in outcomes or SPOILED in outcomes else 0


def _choose_layout(
    args: argparse.Namespace, experiments: Sequence[str], nodes: int, machine: capacity.Machine
) -> Layout:
    """Return the layout of one size. Raises RapidError if the options ask for one that is not possible."""
    obstacles = [
        *(["--inventory"] if args.inventory else []),
        *(name for name in experiments if name not in ANY_LAYOUT),
        *(peer.name for peer in args.peers if not peer.has_groups),
    ]
    default = Layout() if obstacles else capacity.choose_layout(nodes, args.peers, machine)
    layout = Layout(args.members_per_process or default.members_per_process, args.slow or default.slow)
    if obstacles and not layout.is_plain:
        raise RapidError(
            f"--members-per-process and --slow do not work with {', '.join(obstacles)}; they work on one"
            f" machine, with Rapid, memberlist and kinship, for {', '.join(ANY_LAYOUT)}"
        )
    return layout


def _print_results(runs: Sequence[Run]) -> None:
    found = sections(runs, compare_commits=False)
    if lines := format_overview(found):
        print("\n".join(["", *lines, ""]), flush=True)
    if warning := warn_of_others(found):
        print(f"rapid bench: warning: {warning}", file=sys.stderr)


def _experiments(asked: Sequence[str], *, cold: bool) -> list[str]:
    """Return the names of the experiments. Raises RapidError if ``cold`` does not apply to them."""
    names = list(dict.fromkeys(name for one in asked for name in GROUPS.get(one, (one,))))
    if not cold:
        return names
    if others := [name for name in names if name not in ("bootstrap", COLD)]:
        raise RapidError(f"--cold is for bootstrap only: {', '.join(others)} given too; run these without it")
    return [COLD]


def _compare(args: argparse.Namespace) -> int:
    after = None if args.after is None else _runs(args.after)
    before, after = comparison.two_commits(_runs(args.before), after)
    for name, runs in (("before", before), ("after", after)):
        print(f"{name:<6}  commit {runs[0].origin.code}; {_where(runs)}")
    if _where(before) != _where(after):
        print("rapid bench: the machines differ, so the times do not compare the commits", file=sys.stderr)
    rows = comparison.comparison(before, after)
    if not rows:
        raise RapidError("nothing to compare: the commits have no experiment, size and options in common")
    headers = ["EXPERIMENT", "SYSTEM", "N", "MEASURED", "BEFORE", "AFTER", "CHANGE", "HOW SURE"]
    print("\n".join(["", *table(headers, rows)]))
    return 0


def _calibrate(args: argparse.Namespace) -> int:
    runs = [run for db in args.db for run in _runs(db)]
    clusters = calibration.measured(runs)
    origin = runs[-1].origin
    best = Processors.measured(cores=origin.cores)
    with ProcessPoolExecutor() as workers:
        model = calibration.Calibration(clusters, workers)
        if not args.no_fit:
            for better, error in model.fit(best):
                best = better
                print(f"error {error:.4f}: {best}", file=sys.stderr, flush=True)
        rows = model.compare(best)
    print(f"{origin.machine}; {origin.python}\n\nseconds of CPU:")
    print("\n".join(f"  {name:<12}{getattr(best, name):.6f}" for name in calibration.COSTS))
    print("\n".join(["", *table(["N", "RUNS", "SECONDS", "REAL", "SIMULATED", "DEVIATION"], rows)]))
    return 0


def _where(runs: Sequence[Run]) -> str:
    origin = runs[0].origin
    return f"{origin.machine}; {origin.python}; network: {origin.network}"


def _runs(db: Path) -> list[Run]:
    with _stored(db) as store:
        return list(followed(load(store), store.count_runs(), f"reading {db}"))


def _stored(db: Path) -> Store:
    if not db.is_file():
        raise RapidError(f"no such file: {db}; 'rapid bench run --db {db}' creates it")
    return Store(db)


def _report(args: argparse.Namespace) -> int:
    with _stored(args.db) as store:
        for file in reports.write(store, args.out, compare_commits=args.compare_commits):
            print(file)
    return 0


def _sizes(text: str) -> tuple[int, ...]:
    if re.search(r"\d,0\d\d", text):
        raise argparse.ArgumentTypeError(f"{text!r}: commas separate sizes; write 1000, not 1,000")
    sizes = tuple(dict.fromkeys(map(_positive, split_list(text) or [text])))
    if min(sizes) < 3:
        raise argparse.ArgumentTypeError(
            f"{min(sizes)} is too few: expected at least 3, so that two can agree on a failure"
        )
    return sizes


def _positive(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text) > 0):
        raise argparse.ArgumentTypeError(f"{text!r}: expected a positive whole number")
    return int(text)


def _limit(text: str) -> float:
    if (seconds := duration(text)) < 0:
        raise argparse.ArgumentTypeError(f"{text!r}: must not be negative")
    return seconds


def _factor(text: str) -> float:
    with suppress(ValueError):
        if 1 <= float(text) <= 1000:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r}: expected a number from 1 to 1000")


def _peers(text: str) -> list[Peer]:
    if text == "all":
        return list(PEERS)
    try:
        return [named(name) for name in dict.fromkeys(split_list(text) or [text])]
    except ValueError as problem:
        raise argparse.ArgumentTypeError(str(problem)) from problem
