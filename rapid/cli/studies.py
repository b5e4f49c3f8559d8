"""``rapid simulate conflicts``, ``spectrum``, ``costs``, ``growth`` and ``load``: studies of the protocol."""

import argparse
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import asdict, fields
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol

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


class Study(Protocol):
    """A simulation experiment, split into parts that can be measured independently, in any process."""

    def parts(self) -> list[Any]: ...

    def measure(self, part: Any) -> Any: ...

    def combined(self, measured: Iterable[Any]) -> list[Any]: ...


class Command(NamedTuple):
    """One study on the command line.

    ``study`` is a dataclass, whose fields get the arguments of the same names. ``table`` and ``plot`` show
    the rows that it returns.
    """

    what: str
    options: Callable[[argparse.ArgumentParser], None]
    study: type[Any]
    table: Callable[[Any, list[Any]], str]
    plot: Callable[[list[Any], Path], None]


def configure(parser: argparse.ArgumentParser) -> None:
    """Add the studies as subcommands. ``args.study`` is the name of the chosen one, or None."""
    inner = parser.add_subparsers(dest="study", metavar="STUDY", title="studies, in place of random worlds")
    for name, command in COMMANDS.items():
        sentence = f"{command.what[0].upper()}{command.what[1:]}."
        study = inner.add_parser(name, help=command.what, description=sentence)
        command.options(study)
        _add_parameter(study, "--seed", 1, "N", "random seed")
        add = study.add_argument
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
        study = command.study(**{one.name: getattr(args, one.name) for one in fields(command.study)})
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


def _add_parameter(
    parser: argparse.ArgumentParser, flag: str, default: object, letter: str, what: str, **rest: Any
) -> None:
    """Declare an option that takes a number, or a list of numbers if its default is one."""
    if isinstance(default, tuple):
        rest |= {"type": numbers, "metavar": f"{letter},..."}
        shown = ",".join(map(str, default))
    else:
        rest |= {"type": int, "metavar": letter}
        shown = str(default)
    parser.add_argument(flag, default=default, help=f"{what} (default: {shown})", **rest)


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
    add = partial(_add_parameter, parser)
    add("--nodes", default.nodes, "N", "members of a cluster")
    add("--k", default.k, "K", "rings")
    add("--h", default.h, "H", "high watermarks to try")
    add("--l", default.l, "L", "low watermarks to try")
    add("--failed", default.failed, "F", "numbers of members that fail at once")
    add("--repetitions", default.repetitions, "N", "clusters to draw for each number of failed members")
    parser.add_argument(
        "--published",
        action="store_true",
        help="follow the paper's apparent method: failed members report like others, each ring is a"
        " separate report, and nothing is inferred",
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
    add = partial(_add_parameter, parser)
    add("--nodes", default.nodes, "N", "sizes")
    add("--k", default.k, "K", "rings")
    add("--clusters", default.clusters, "N", "clusters of each size")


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
    _add_parameter(parser, "--nodes", (10, 20, 50, 200, 1000, 5000), "N", "sizes")
    parser.set_defaults(size=encoded_size)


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
    _add_parameter(parser, "--nodes", (100, 300, 1000, 3000, 10_000), "N", "sizes")
    parser.set_defaults(size=encoded_size)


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
    add = partial(_add_parameter, parser)
    add("--nodes", default.nodes, "N", "sizes")
    add("--seed-members", default.seeds, "N", "members that the others join through", dest="seeds")
    add("--voters", default.voters, "N", "how many members vote, 0 for all")
    add("--per-core", default.per_core, "N", "members that share a core")
    add("--crashed", default.crashed, "N", "members that crash at once")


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


COMMANDS = {
    "conflicts": Command(
        "how often members' cut detectors propose different cuts (the paper's figure 11)",
        _conflict_options,
        ConflictStudy,
        _conflict_table,
        figures.conflicts,
    ),
    "spectrum": Command(
        "how well the observer graph expands at each size: lambda/2K",
        _spectrum_options,
        SpectrumStudy,
        _spectrum_table,
        figures.spectrum,
    ),
    "costs": Command(
        "messages and bytes per member of a view change at each size",
        _cost_options,
        CostStudy,
        _cost_table,
        figures.costs,
    ),
    "growth": Command(
        "how the time and the traffic of a bootstrap grow with the number of processes",
        _growth_options,
        GrowthStudy,
        _growth_table,
        figures.growth,
    ),
    "load": Command(
        "how long a bootstrap and a crash take with realistic CPU costs, by size and number of voters",
        _load_options,
        LoadStudy,
        _load_table,
        figures.load,
    ),
}
