"""``rapid bench``: runs benchmarks, and reports, compares and exports their results."""

import argparse
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from rapid._tools.agent.table import table
from rapid._tools.bench import calibration, comparison, export
from rapid._tools.bench import report as reports
from rapid._tools.bench.progress import followed
from rapid._tools.bench.ratio import METHOD
from rapid._tools.bench.runs import Run, load
from rapid._tools.bench.sections import list_caveats, sections
from rapid._tools.bench.store import Store
from rapid.cli import bench_run
from rapid.cli.bench_run import FILE
from rapid.errors import RapidError
from rapid.simulation import Processors

_VERDICTS = """\
A ratio divides the geometric means, and has a 99 % confidence interval
(Welch's, on the logarithms). That takes at least three runs of each side.
Samples with a zero have no ratio, so the rank test of Mann and Whitney gives
their verdict, also at 99 %. The verdicts are:

- 'higher', 'lower': the interval excludes 1.
- 'nearly equal': the interval excludes 1, but the difference is below 3 %.
- 'the runs cannot tell them apart': the interval includes 1. It shows how
  large a difference may be hidden; more runs narrow it.
- 'timed out: at least N times as long': every run of one side timed out in a
  bootstrap, crash or freeze. The bound has no interval.

Variants, peers and the report get the same test, but the report's sentences
divide the two medians that they quote.

With --inventory, measure each commit into its own file, and compare the two
files. Such ratios are marked 'not in turn', since the interval cannot cover a
drift between the two commands."""

_COLUMNS = """\
The export needs no extra, and reads the files of every release without
changing them. A suffix other than .csv or .json needs --format. The columns:

- run, experiment, start, system, variant, nodes, number, simulated: which run
  it is; start is 'warm' or 'cold'.
- outcome, problem, disturbed, others_cpu: how the run went. Failed and
  disturbed runs have rows too, so select by these columns.
- bootstrap_seconds, crash_seconds, pss_mb and so on: the results.
- settle, kill, slow, limit and so on: the options, given or default; limit is
  empty in older files.
- settings: 'reported' by the members or 'assumed'; k, h, l and so on have the
  values.
- commit, side, sources, processor, python, environment and so on: the code
  and the machine.
- seed, platform: the seed of the random choices, and the operating system.
  They get the prefix run_ if a script uses the same name.
- seeds, encrypt: the values of --seeds and --encrypt, if any run used one.

If experiments share a cluster, each result's name begins with its experiment,
as in crash_cpu_seconds. The columns outcome and disturbed then describe the
whole run. Select by bootstrap_outcome, crash_disturbed and so on instead,
since a failed crash leaves its bootstrap valid.

In CSV, an apostrophe precedes any text that a spreadsheet would take for a
formula, a number or a date. In JSON, an infinite number is the text 'inf'."""


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid bench``."""
    parser.description = (
        "Benchmark clusters of real processes on this machine or on many. Rapid, memberlist and kinship"
        " work in any installation; the other peers need a source checkout. Reports and --inventory need the"
        " extra 'bench'."
    )
    parser.epilog = (
        "Exit status: 0 when all runs succeeded, apart from libraries that could not be built; 1 when a run"
        " failed, also one that --resume skipped, or was spoiled; 2 for bad arguments or an unusable host;"
        " 130 when interrupted."
    )
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    bench_run.configure(
        commands.add_parser(
            "run", help="run experiments", description="Run experiments, and store and print results."
        )
    )
    report = commands.add_parser(
        "report",
        help="write a summary, tables and figures",
        description="Write a summary, tables and figures to index.html, the first two to summary.md, and each"
        " figure to the directory figures.",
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
    report.add_argument("--pdf", action="store_true", help="write each figure as PDF too")
    report.set_defaults(action=_report)
    compare = commands.add_parser(
        "compare",
        help="compare two commits, or the variants of one",
        description="Print how the numbers of two commits differ: of the last commits in two files,\n"
        "or of the last two commits in one file. A file with one commit has its variants\n"
        "and peers compared.",
        epilog=_VERDICTS,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    compare.add_argument("before", type=Path, metavar="DB", help=results)
    compare.add_argument("after", type=Path, nargs="?", metavar="DB", help="results of the later commit")
    compare.set_defaults(action=_compare)
    exporter = commands.add_parser(
        "export",
        help="write the runs as CSV or JSON",
        description="Write one row for each run, with its results and all its conditions.",
        epilog=_COLUMNS,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    exporter.add_argument("db", nargs="?", type=Path, default=FILE, help=f"{results} (%(default)s)")
    exporter.add_argument(
        "--out", type=Path, metavar="FILE", help="where to write (default: standard output)"
    )
    exporter.add_argument(
        "--format", choices=export.FORMATS, help="(default: the suffix of FILE, or csv without one)"
    )
    exporter.set_defaults(action=_export)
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


def _compare(args: argparse.Namespace) -> int:
    runs = _runs(args.before)
    pairs = []
    if args.after is None and len({(run.origin.code, run.origin.side) for run in runs}) == 1:
        found = sections(runs, compare_commits=False)
        pairs = [pair for section in found for pair in comparison.pair_series(section)]
    if not pairs:
        pairs = _match_commits(*comparison.two_commits(runs, args.after and _runs(args.after)))
    caveats = list_caveats(pair.after for pair in pairs)
    print(
        "\n".join(
            ["", *table(comparison.COMPARE_HEADERS, comparison.comparison(pairs)), "", METHOD, *caveats]
        )
    )
    return 0


def _match_commits(before: Sequence[Run], after: Sequence[Run]) -> list[comparison.Pair]:
    """Pair the benchmark series of two commits, and print the differences in their conditions."""
    for name, runs in (("before", before), ("after", after)):
        origin = runs[-1].origin
        print(
            f"{name:<6}  commit {origin.code}; {origin.machine}; {origin.python}; network: {origin.network}"
        )
    pairs = comparison.match_series(before, after)
    if not pairs:
        raise RapidError("nothing to compare: the commits have no experiment, size and options in common")
    for warning in dict.fromkeys(text for pair in pairs for text in pair.list_warnings()):
        print(f"rapid bench: {warning}", file=sys.stderr)
    if len(pairs) < max(comparison.count_series(before), comparison.count_series(after)):
        print("rapid bench: some runs are left out, as the other side has none like them", file=sys.stderr)
    return pairs


def _export(args: argparse.Namespace) -> int:
    if args.out is not None and args.out.exists() and args.db.exists() and args.out.samefile(args.db):
        raise RapidError(f"--out {args.out} is the file of results; name another file")
    if not (rows := export.list_rows(_runs(args.db))):
        raise RapidError("no run is stored; make some with 'rapid bench run'")
    kind = args.format or (args.out and args.out.suffix[1:].lower()) or "csv"
    if kind not in export.FORMATS:
        raise RapidError(
            f"--out {args.out}: cannot write {kind}; name a .csv or .json file, or give --format"
        )
    content = export.encode(rows, kind)
    if args.out is None:
        sys.stdout.buffer.write(content)
        return 0
    try:
        args.out.write_bytes(content)
    except OSError as problem:
        raise RapidError(f"cannot write {args.out}: {problem.strerror}") from problem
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


def _runs(db: Path) -> list[Run]:
    with _stored(db) as store:
        return list(followed(load(store), store.count_runs(), f"reading {db}"))


def _stored(db: Path) -> Store:
    if not db.is_file():
        raise RapidError(f"no such file: {db}; 'rapid bench run --db {db}' creates it")
    return Store(db, read_only=True)


def _report(args: argparse.Namespace) -> int:
    with _stored(args.db) as store:
        for file in reports.write(store, args.out, compare_commits=args.compare_commits, pdf=args.pdf):
            print(file)
    return 0
