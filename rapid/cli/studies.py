"""``rapid simulate conflicts``, ``spectrum``, ``costs``, ``growth`` and ``load``: studies of the protocol."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeVar

from rapid._base.system.processes import is_broken_pipe
from rapid._tools.bench.progress import followed
from rapid.cli import figures
from rapid.cli.simulated_size import check_size
from rapid.cli.workers import pool
from rapid.errors import RapidError
from rapid.proto.codec import Encoder
from rapid.protocol.messages import Message
from rapid.simulation.errors import ScenarioError
from rapid.simulation.studies.conflicts import Conflicts, ConflictStudy
from rapid.simulation.studies.costs import Cost, CostStudy
from rapid.simulation.studies.growth import Bootstrap, GrowthStudy, exponents
from rapid.simulation.studies.load import Load, LoadStudy
from rapid.simulation.studies.spectrum import PAPER_BOUND, Spectrum, SpectrumStudy

Part = TypeVar("Part")
Measured = TypeVar("Measured")


class Study(Protocol):
    """A simulation experiment, split into parts that can be measured independently, in any process."""

    def parts(self) -> list[Any]: ...

    def measure(self, part: Any) -> Any: ...

    def combined(self, measured: Iterable[Any]) -> list[Any]: ...


class Command(NamedTuple):
    """One study on the command line. ``table`` and ``plot`` show the rows that the study returns."""

    what: str
    options: Callable[[argparse.ArgumentParser], None]
    study: Callable[[argparse.Namespace], Any]
    table: Callable[[Any, list[Any]], str]
    plot: Callable[[list[Any], Path], None]


def configure(parser: argparse.ArgumentParser) -> None:
    """Add the studies as subcommands. ``args.study`` is the name of the chosen one, or None."""
    inner = parser.add_subparsers(dest="study", metavar="STUDY", title="studies, in place of random worlds")
    for name, command in COMMANDS.items():
        study = inner.add_parser(name, help=command.what, description=_sentence(command.what))
        command.options(study)
        add = study.add_argument
        add("--seed", type=int, default=1, metavar="N", help="random seed (default: %(default)s)")
        add(
            "--plot",
            type=Path,
            metavar="FILE",
            help="also write a plot to this file (needs the extra 'analysis')",
        )
        # no defaults here, so that values given before the study's name are kept
        add("--jobs", type=jobs, default=argparse.SUPPRESS, metavar="N", help="processes to use (default: 1)")
        add("--json", action="store_true", default=argparse.SUPPRESS, help="print one JSON object")


def run(args: argparse.Namespace) -> int:
    """Run a study. The exit status is 2 for an invalid parameter, and 1 when the study or plot fails."""
    command = COMMANDS[args.study]
    try:
        if reason := check_size(max(args.nodes) if isinstance(args.nodes, tuple) else args.nodes):
            raise ScenarioError("nodes", reason)
        study = command.study(args)
        if args.plot is not None:
            figures.check(args.plot)
        rows = study.combined(_measure(study, args.jobs, args.study))
        print(_as_json(study, rows) if args.json else command.table(study, rows), flush=True)
        if args.plot is not None:
            command.plot(rows, args.plot)
    except (RapidError, OSError) as problem:
        if is_broken_pipe(problem):
            raise
        print(f"rapid simulate {args.study}: {problem}", file=sys.stderr)
        return 2 if isinstance(problem, ScenarioError) else 1
    return 0


def _measure(study: Study, processes: int, what: str) -> Iterator[Any]:
    parts = study.parts()
    if processes == 1:
        yield from followed(map(study.measure, parts), len(parts), what)
        return
    with pool(processes) as workers:
        yield from followed(workers.map(study.measure, parts), len(parts), what)


def numbers(text: str) -> tuple[int, ...]:
    """Parse ``1,2,3`` as the value of an option, without duplicates."""
    parts = text.split(",")
    if any(not (part.isascii() and part.isdigit()) for part in parts):
        raise argparse.ArgumentTypeError(f"invalid list {text!r}: expected numbers such as 50,200")
    return tuple(dict.fromkeys(map(int, parts)))


def jobs(text: str) -> int:
    if not (text.isascii() and text.isdigit() and 1 <= int(text) <= 256):
        raise argparse.ArgumentTypeError(f"invalid number {text!r}: expected 1 to 256")
    return int(text)


# -- conflicts


def _conflict_options(parser: argparse.ArgumentParser) -> None:
    default = ConflictStudy()
    add = parser.add_argument
    add(
        "--nodes",
        type=int,
        default=default.nodes,
        metavar="N",
        help="members of a cluster (default: %(default)s)",
    )
    add("--k", type=int, default=default.k, metavar="K", help="rings (default: %(default)s)")
    add(
        "--h",
        type=numbers,
        default=default.h,
        metavar="H,...",
        help="high watermarks to try (default: 6,7,8,9)",
    )
    add(
        "--l",
        type=numbers,
        default=default.l,
        metavar="L,...",
        help="low watermarks to try (default: 1,2,3,4)",
    )
    add(
        "--failed",
        type=numbers,
        default=default.failed,
        metavar="F,...",
        help="numbers of members that fail at once (default: 2,4,8,16)",
    )
    add(
        "--repetitions",
        type=int,
        default=default.repetitions,
        metavar="N",
        help="clusters to draw for each number of failed members (default: %(default)s)",
    )
    add(
        "--published",
        action="store_true",
        help="follow the paper's apparent method: failed members report like others, each ring is a"
        " separate report, and nothing is inferred",
    )


def _conflict_study(args: argparse.Namespace) -> ConflictStudy:
    return ConflictStudy(
        nodes=args.nodes,
        k=args.k,
        h=args.h,
        l=args.l,
        failed=args.failed,
        repetitions=args.repetitions,
        seed=args.seed,
        published=args.published,
    )


def _conflict_table(study: ConflictStudy, rows: list[Conflicts]) -> str:
    found = {(row.h, row.l, row.failed): row for row in rows}
    lines = [
        [str(h), str(low), *(f"{100 * found[h, low, failed].rate:.2f}" for failed in study.failed)]
        for h, low in study.settings
    ]
    text = (
        f"{study.nodes} members, K = {study.k}, {study.repetitions} repetitions:"
        " percentage of members whose proposal lacks a failed member\n"
        + _align(["H", "L", *(f"F={failed}" for failed in study.failed)], lines)
    )
    silent = [
        f"H={row.h} L={row.l} F={row.failed}: {row.silent} of {row.members} members proposed nothing"
        for row in rows
        if row.silent
    ]
    return "\n".join([text, *silent])


# -- spectrum


def _spectrum_options(parser: argparse.ArgumentParser) -> None:
    default = SpectrumStudy()
    add = parser.add_argument
    add(
        "--nodes",
        type=numbers,
        default=default.nodes,
        metavar="N,...",
        help="sizes (default: 50,100,200,500,1000,2000,5000,10000)",
    )
    add("--k", type=int, default=default.k, metavar="K", help="rings (default: %(default)s)")
    add(
        "--clusters",
        type=int,
        default=default.clusters,
        metavar="N",
        help="clusters of each size (default: %(default)s)",
    )


def _spectrum_study(args: argparse.Namespace) -> SpectrumStudy:
    return SpectrumStudy(nodes=args.nodes, k=args.k, clusters=args.clusters, seed=args.seed)


def _spectrum_table(study: SpectrumStudy, rows: list[Spectrum]) -> str:
    lines = [
        [str(row.nodes), f"{row.mean:.4f}", f"{row.least:.4f}", f"{row.most:.4f}", f"{row.above}"]
        for row in rows
    ]
    return (
        f"lambda/2K of the observer graph, K = {study.k}, {study.clusters} clusters of each size\n"
        + _align(["N", "mean", "min", "max", f">= {PAPER_BOUND}"], lines)
    )


# -- costs


def _cost_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--nodes",
        type=numbers,
        default=(10, 20, 50, 200, 1000, 5000),
        metavar="N,...",
        help="sizes (default: 10,20,50,200,1000,5000)",
    )


def _cost_study(args: argparse.Namespace) -> CostStudy:
    return CostStudy(size=encoded_size, nodes=args.nodes, seed=args.seed)


def encoded_size(message: Message) -> int:
    """Return the encoded size of a message in bytes, without its frame."""
    return len(_ENCODER.encode(message))


_ENCODER = Encoder()


def _cost_table(_: CostStudy, rows: list[Cost]) -> str:
    header = ["N", "seconds", "sent", "max", "received", "max", "bytes", "max"]
    blocks = []
    for title, traffics in (
        ("the view change", [row.change for row in rows]),
        ("probes and acks in the same time", [row.probing for row in rows]),
    ):
        lines = [
            [
                str(row.nodes),
                f"{row.seconds:.2f}",
                f"{t.mean_sent:.1f}",
                str(t.most_sent),
                f"{t.mean_received:.1f}",
                str(t.most_received),
                f"{t.mean_bytes:.0f}",
                str(t.most_bytes),
            ]
            for row, t in zip(rows, traffics, strict=True)
        ]
        heading = f"{title}: messages and bytes per member, mean and maximum"
        blocks.append(f"{heading}\n{_align(header, lines)}")
    return "One member crashes together with its host. Measured until all others agree\n\n" + "\n\n".join(
        blocks
    )


# -- growth


def _growth_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--nodes",
        type=numbers,
        default=(100, 300, 1000, 3000, 10_000),
        metavar="N,...",
        help="sizes (default: 100,300,1000,3000,10000)",
    )


def _growth_study(args: argparse.Namespace) -> GrowthStudy:
    return GrowthStudy(size=encoded_size, nodes=args.nodes, seed=args.seed)


def _growth_table(_: GrowthStudy, rows: list[Bootstrap]) -> str:
    lines = [
        [str(row.nodes), f"{row.seconds:.2f}", str(row.sizes), f"{row.messages:.1f}", f"{row.bytes:.0f}"]
        for row in rows
    ]
    table = _align(["N", "seconds", "sizes", "messages per member", "bytes per member"], lines)
    grown = ", ".join(f"{name} as N^{exponent:.2f}" for name, exponent in exponents(rows).items())
    return f"All others join the first member at once, until all see all\n{table}\n\ntotals grow: {grown}"


# -- load


def _load_options(parser: argparse.ArgumentParser) -> None:
    default = LoadStudy()
    add = parser.add_argument
    add("--nodes", type=numbers, default=default.nodes, metavar="N,...", help="sizes (default: 100,300,1000)")
    add(
        "--seed-members",
        type=int,
        default=default.seeds,
        metavar="N",
        help="members that the others join through (default: 1)",
    )
    add(
        "--voters",
        type=numbers,
        default=default.voters,
        metavar="N,...",
        help="how many members vote, 0 for all (default: 0,5)",
    )
    add(
        "--per-core",
        type=int,
        default=default.per_core,
        metavar="N",
        help="members that share a core (default: %(default)s)",
    )
    add(
        "--crashed",
        type=int,
        default=default.crashed,
        metavar="N",
        help="members that crash at once (default: %(default)s)",
    )


def _load_study(args: argparse.Namespace) -> LoadStudy:
    return LoadStudy(
        nodes=args.nodes,
        voters=args.voters,
        per_core=args.per_core,
        crashed=args.crashed,
        seed=args.seed,
        seeds=args.seed_members,
    )


def _load_table(study: LoadStudy, rows: list[Load]) -> str:
    lines = [
        [
            str(row.nodes),
            str(row.voters or "all"),
            *("-" if seconds is None else f"{seconds:.2f}" for seconds in (row.bootstrap, row.crash)),
            f"{1000 * row.cpu:.0f}",
            str(row.sizes),
        ]
        for row in rows
    ]
    return (
        f"Virtual seconds until all agree, with {study.per_core} members on each core; a dash marks a"
        " timeout\n"
        + _align(
            ["N", "voters", "bootstrap", f"crash of {study.crashed}", "its CPU ms per member", "sizes"], lines
        )
    )


# -- common parts


def _align(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    widths = [max(map(len, column)) for column in zip(header, *rows, strict=True)]
    padded = [[cell.rjust(width) for cell, width in zip(row, widths, strict=True)] for row in (header, *rows)]
    return "\n".join("  ".join(row) for row in padded)


def _as_json(study: Any, rows: list[Any]) -> str:
    """Format the parameters and all rows as one JSON object."""
    asked = {name: value for name, value in asdict(study).items() if not callable(value)}
    found = [asdict(row) | ({"rate": row.rate} if isinstance(row, Conflicts) else {}) for row in rows]
    fitted = {"exponents": exponents(rows)} if isinstance(study, GrowthStudy) else {}
    return json.dumps({"parameters": asked, "rows": found} | fitted)


def _sentence(what: str) -> str:
    return f"{what[0].upper()}{what[1:]}."


COMMANDS = {
    "conflicts": Command(
        "how often members' cut detectors propose different cuts (the paper's figure 11)",
        _conflict_options,
        _conflict_study,
        _conflict_table,
        figures.conflicts,
    ),
    "spectrum": Command(
        "how well the observer graph expands at each size: lambda/2K",
        _spectrum_options,
        _spectrum_study,
        _spectrum_table,
        figures.spectrum,
    ),
    "costs": Command(
        "messages and bytes per member of a view change at each size",
        _cost_options,
        _cost_study,
        _cost_table,
        figures.costs,
    ),
    "growth": Command(
        "how the time and the traffic of a bootstrap grow with the number of processes",
        _growth_options,
        _growth_study,
        _growth_table,
        figures.growth,
    ),
    "load": Command(
        "how long a bootstrap and a crash take with realistic CPU costs, by size and number of voters",
        _load_options,
        _load_study,
        _load_table,
        figures.load,
    ),
}
