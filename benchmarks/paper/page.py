"""The tables of docs/performance.md and of the README, by the names of their markers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from benchmarks.applications.figures import percentile
from benchmarks.exclusive.figures import NAMES, during, without_worker
from benchmarks.exclusive.intervals import overlap
from benchmarks.paper.plan import OURS, VOTERS
from benchmarks.paper.records import Record
from benchmarks.paper.results import (
    BOOTSTRAP,
    CRASH,
    VIEWS,
    Results,
    computed,
    exact_removals,
    label,
    measured,
    measured_source,
    simulated_source,
)
from benchmarks.paper.tables import Figure, Source, Table
from rapid.bench.store import OK

_PLAIN = {
    "bootstrap, s": ("bootstrap", BOOTSTRAP, 1.0),
    "crash, s": ("crash", CRASH, 1.0),
    "its view changes": ("crash", VIEWS, 1.0),
    "idle member: % of a core": ("idle", "CPU, % of a core", 1.0),
    "kB/s": ("idle", "B/s", 0.001),
    "PSS, MB": ("idle", "PSS, MB per member", 1.0),
}
_FAULTS = {
    "loss-in": "80 % inbound loss",
    "loss-out": "80 % outbound loss",
    "flipflop-in": "inbound flip-flop",
    "flipflop-out": "outbound flip-flop",
}
_CALLERS = {"rapid": "`block.call`", "grpc": "a bare `grpc.aio` unary call", "casty": "casty"}


def _plain_cells(results: Results, system: str, nodes: int) -> list[Figure]:
    return [
        measured(results.select(experiment, system, nodes), name, factor)
        for experiment, name, factor in _PLAIN.values()
    ]


def headline(results: Results) -> Table:
    """Return the README's table, which repeats figures from the first column of :func:`peers`."""
    table = Table("Headline figures", ["quantity", "result"])
    for nodes in results.sizes("bootstrap", "plain"):
        cells = _plain_cells(results, OURS[0], nodes)
        bootstrap, crash, views, cpu, traffic, memory = (cell.format(with_range=False) for cell in cells)
        texts = {
            f"forming a cluster of {nodes}": f"{bootstrap} s",
            "agreeing that a tenth were killed": f"{crash} s, {views} view change{'s' * (views != '1')}",
            "an idle member": f"{cpu} % of a core, {traffic} kB/s, {memory} MB",
        }
        sources = [source for cell in cells for source in cell.sources]
        table.rows += [[quantity, Figure([], sources, text)] for quantity, text in texts.items()]
    return table


def larger(results: Results) -> Table:
    """Return this library's figures at the sizes above that of :func:`peers`."""
    table = Table("Larger clusters", ["members", *_PLAIN])
    for nodes in results.sizes("bootstrap", "larger"):
        for system, voting in zip(OURS, ("", ", five voters"), strict=True):
            table.rows.append([f"{nodes:,}{voting}", *_plain_cells(results, system, nodes)])
    return table


def peers(results: Results) -> Table:
    """Return all systems side by side."""
    systems = [*OURS, *results.peers()]
    table = Table("A plain program and other systems", ["experiment", *map(label, systems)])
    for title, experiment, name, factor in (
        ("bootstrap of {}, s", "bootstrap", BOOTSTRAP, 1.0),
        ("cold bootstrap of {}, s", "bootstrap-cold", BOOTSTRAP, 1.0),
        ("start of a process, CPU ms", "bootstrap", "CPU ms of a start", 1.0),
        ("a tenth of {} killed, s", "crash", CRASH, 1.0),
        ("its view changes", "crash", VIEWS, 1.0),
        ("a tenth of {} frozen, s", "freeze", CRASH, 1.0),
        ("one restart among {}, s", "churn", "seconds per restart", 1.0),
        ("idle member: % of a core", "idle", "CPU, % of a core", 1.0),
        ("idle member: kB/s", "idle", "B/s", 0.001),
        ("idle member: PSS, MB", "idle", "PSS, MB per member", 1.0),
    ):
        for nodes in results.sizes(experiment, "plain", "peers", "cold"):
            # a run that never reached this phase has the size of an earlier one
            runs = [
                [each for each in results.select(experiment, system) if each[0] != "larger"]
                for system in systems
            ]
            table.rows.append([title.format(nodes), *(measured(each, name, factor) for each in runs)])
    return table


def faults(results: Results) -> Table:
    """Return each system's reaction to faulty links."""
    systems = [*OURS, *results.peers()]
    method = "On one machine all systems run at once, which counts as others' CPU."
    table = Table("Faulty links", ["fault", *map(label, systems)], method=method)
    for experiment, title in _FAULTS.items():
        if any(run.outcome == OK for _, run in results.select(experiment)):
            table.rows.append(
                [title, *(exact_removals(results.select(experiment, each)) for each in systems)]
            )
    return table


def exclusive(results: Results) -> Table:
    """Return the seconds without an owner, and in bold with two, after each fault."""
    kinds = {"restart": "restart", "kill": "kill", "stop": "stop", "cut": "cut-off"}
    table = Table("Exclusive work", ["", *kinds.values()])
    found = results.applications("exclusive")
    for system in (system for system in NAMES if system in found):
        cells = []
        for fault in kinds:
            nobody = computed(found[system], partial(without_worker, fault=fault))
            two = Figure([overlap(during(run, fault)) for _, run in found[system]])
            bold = f", **{two.format(with_range=False)}**" if any(two.values) else ""
            cells.append(replace(nobody, template=f"{{}}{bold}"))
        table.rows.append([NAMES[system], *cells])
    return table


def calls(results: Results) -> Table:
    """Return the latency and throughput of calls."""
    table = Table("Calls", ["", "median latency, ms", "calls per second, 64 in flight"])
    rounds: dict[str, list[tuple[Source, dict[str, float]]]] = {}
    for record in results.succeeded("calls"):
        found = record.parse()
        machine = f"{record.conditions.machine}, CPython {found['python']}"
        source = replace(measured_source("calls", record), machine=machine)
        for system, reports in found["rounds"].items():
            rounds.setdefault(system, []).extend((source, report) for report in reports)
    for system in (system for system in _CALLERS if system in rounds):
        latency = computed(rounds[system], lambda report: report["median"] / 1000)
        rate = computed(rounds[system], lambda report: round(report["throughput"], -1))
        table.rows.append([_CALLERS[system], latency, rate])
    return table


def hand_off(results: Results) -> Table:
    """Return the longest call around a move of a shard."""
    table = Table("Hand-off", ["members", "state, MB", "moves", "median, ms", "p95, ms"])
    cases: dict[tuple[int, int], list[Record]] = {}
    for record in results.succeeded("hand-off"):
        found = record.parse()
        cases.setdefault((found["members"], found["size"]), []).append(record)
    for (members, size), records in sorted(cases.items()):
        waits = sorted(1000 * wait for record in records for wait in record.parse()["waits"])
        sources = [measured_source("hand-off", record) for record in records]
        cells = [Figure([percentile(waits, percent)], sources) for percent in (50, 95)]
        table.rows.append([str(members), f"{size / 1e6:g}", str(len(waits)), *cells])
    return table


def _read_rows(record: Record) -> Iterator[dict[str, str]]:
    """Yield the rows of the Markdown table that a step printed."""
    lines = [line for line in record.output.splitlines() if line.startswith("| ")]
    header, *rows = ([cell.strip() for cell in line[1:-1].split("|")] for line in lines)
    return (dict(zip(header, row, strict=True)) for row in rows)


def placement(results: Results) -> Table:
    """Return the time for a plan, and how many cases the solver and the better greedy algorithm placed."""
    table = Table("Placement", ["shards on members", "full", "median, ms", "p95, ms", "placed", "by greedy"])
    for record in results.succeeded("placement"):
        sources, rows = [measured_source("placement", record)], list(_read_rows(record))
        for row in (row for row in rows if row["way"] == "policy"):
            size = row["shards on members"]
            greedy = [
                each["valid"]
                for each in rows
                if each["shards on members"] == size and "greedy" in each["way"]
            ]
            times = [Figure([float(row[name])], sources) for name in ("p50 ms", "p95 ms")]
            full = "60 %" if record.name == "sizes" else "95 %, with zones"
            table.rows.append(
                [size, full, *times, row["valid"], max(greedy, key=lambda text: int(text.split()[0]))]
            )
    return table


def growth(results: Results) -> Table:
    """Return the simulated bootstrap and crash at each size."""
    header = ["members", "bootstrap, s", "with five voters", "crash of ten, s", "with five voters"]
    table = Table("Growth", header, method="Simulated.")
    cells: dict[tuple[int, str, int], Figure] = {}
    for record in results.succeeded("growth"):
        sources = [simulated_source("growth", record)]
        for row in record.parse()["rows"]:
            for name in ("bootstrap", "crash"):
                figure = (
                    Figure([], sources, "not in time") if row[name] is None else Figure([row[name]], sources)
                )
                cells[row["nodes"], name, row["voters"]] = figure
    for nodes in sorted({key[0] for key in cells}):
        keys = [(nodes, name, voters) for name in ("bootstrap", "crash") for voters in VOTERS]
        table.rows.append([f"{nodes:,}", *(cells.get(key, Figure()) for key in keys)])
    return table


TABLES: dict[str, Callable[[Results], Table]] = {
    "headline": headline,
    "peers": peers,
    "larger": larger,
    "faults": faults,
    "exclusive": exclusive,
    "calls": calls,
    "hand-off": hand_off,
    "placement": placement,
    "growth": growth,
}
