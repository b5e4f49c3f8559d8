"""The paper's figures beside ours and the peers'.

The paper is Suresh et al., *Stable and Consistent Membership at Scale with Rapid*, USENIX ATC 2018. Values
that begin with a tilde are read off its charts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from benchmarks.applications import figures as applications
from benchmarks.paper.plan import OURS, VOTERS
from benchmarks.paper.results import (
    BOOTSTRAP,
    CRASH,
    VIEWS,
    Results,
    Runs,
    computed,
    exact_removals,
    label,
    measured,
    simulated_source,
)
from benchmarks.paper.tables import NOTHING, Figure, Source, Table
from rapid.studies.spectrum import PAPER_BOUND

Published = Mapping[int, Sequence[str]]
"""By size, the values of Rapid, Rapid-C, Memberlist and ZooKeeper."""
_SYSTEMS = (*OURS, "memberlist", "zookeeper")

_BOOTSTRAP = {1000: ("~30", "~38", "~43", "~33"), 2000: ("~50", "~80", "~100", "~160")}
_SIZES = {
    1000: ("4", "9", "901", "1,000"),
    1500: ("8", "10", "1,383", "1,500"),
    2000: ("4", "7", "1,858", "2,000"),
}
_VIEWS = {1000: ("1", NOTHING, NOTHING, NOTHING)}
_CRASH = {1000: ("~10 later than Memberlist", NOTHING, NOTHING, NOTHING)}
_FLIPFLOP = {1000: ("exactly the faulty", NOTHING, "oscillates", "no reaction")}
_LOSS = {1000: ("exactly the faulty", NOTHING, "inconclusive", "after 110 s, and not all")}
_TRAFFIC = {1000: ("0.71", NOTHING, "0.64", "0.01")}
_MEMORY = {1000: ("10 to 25 (heap)", NOTHING, "12", NOTHING)}
_FAILED = (2, 4, 8, 16)
_CONFLICTS = {
    6: ("~36", "~37", "~24", "~12"),
    7: ("~18", "~12", "~4", "~2"),
    8: ("~7", "~2.5", "~0.5", "0"),
    9: ("~1.9", "~0.3", "0", "0"),
}
"""By H, the percentages for each number of failed members, with L = 4."""


def compare(results: Results) -> Iterator[Table]:
    """Yield a table for each of the paper's figures."""

    def table(title: str, published: Published, experiment: str, name: str, simulated: str = "") -> Table:
        factor = 0.001 if name == "B/s" else 1.0
        return _side_by_side(
            results, title, published, experiment, lambda runs: measured(runs, name, factor), simulated
        )

    yield table("Bootstrap, s (figure 5)", _BOOTSTRAP, "bootstrap", BOOTSTRAP, "seconds")
    yield table("Distinct cluster sizes seen (table 1)", _SIZES, "bootstrap", "distinct sizes", "sizes")
    for title, published, name, simulated in (
        ("View changes after a crash (figure 8)", _VIEWS, VIEWS, "views"),
        ("Time until a crash is agreed, s (figure 8)", _CRASH, CRASH, "seconds"),
    ):
        crash = table(title, published, "crash", name, simulated)
        crash.method = "Ten members are killed; below 1,000 members, a tenth."
        yield crash
    for title, published, experiment in (
        ("Inbound flip-flop (figure 9)", _FLIPFLOP, "flipflop-in"),
        ("80 % inbound loss (figure 10, as in its caption)", _LOSS, "loss-in"),
        ("80 % outbound loss (figure 10, as in the text)", _LOSS, "loss-out"),
    ):
        fault = _side_by_side(results, title, published, experiment, exact_removals, "exact")
        fault.method = (
            "Cells count the runs that removed exactly the faulty members, with the time. Measured runs have"
            " one faulty member, the others 1 %. On one machine, others' CPU includes concurrent runs."
        )
        yield fault
    traffic = table("Traffic sent per process, kB/s (table 2)", _TRAFFIC, "idle", "B/s")
    traffic.method = (
        "The paper gives the mean over a run with a crash. Measured values are idle, count IP headers, and"
        " include the share of ZooKeeper's server."
    )
    yield traffic
    yield table("Memory per process, MB of RSS", _MEMORY, "idle", "RSS, MB per member")
    yield _conflicts(results)
    yield _spectrum(results)
    yield _datastore(results)
    yield _discovery(results)


def _side_by_side(
    results: Results,
    title: str,
    published: Published,
    experiment: str,
    measure: Callable[[Runs], Figure],
    simulated: str,
) -> Table:
    """Return a row for each size and source. ``simulated`` names the value of the simulations, if any."""
    systems = list(dict.fromkeys([*_SYSTEMS, *results.peers()]))
    rows: dict[tuple[int, str], list[str | Figure]] = {
        (nodes, "paper"): list(values) for nodes, values in published.items()
    }
    for nodes in results.sizes(experiment):
        rows[nodes, "measured"] = [measure(results.select(experiment, system, nodes)) for system in systems]
    for record in results.succeeded("simulated", f"{experiment}-") if simulated else ():
        found = record.parse()
        row = rows.setdefault((found["nodes"], "simulated"), [NOTHING] * len(VOTERS))
        source = simulated_source("simulated", record)
        row[VOTERS.index(found["voters"])] = _simulated(found["values"], simulated, source)
    table = Table(title, ["members", "source", *map(label, systems)])
    for (nodes, kind), cells in sorted(rows.items(), key=lambda row: (row[0][0], row[0][1] != "paper")):
        table.rows.append([f"{nodes:,}", kind, *cells, *[NOTHING] * (len(systems) - len(cells))])
    return table


def _simulated(values: Mapping[str, float], name: str, source: Source) -> Figure:
    if name != "exact":
        return Figure([values[name]], [source])
    if values["exact"]:
        return Figure([values["seconds"]], [source], "1 of 1, {} s")
    return Figure([], [source], "0 of 1")


def _conflicts(results: Results) -> Table:
    header = ["H", "members", "source", *(f"F = {failed}" for failed in _FAILED)]
    table = Table("Members with a conflicting proposal, % (figure 11)", header, method="K = 10 and L = 4.")
    rates: dict[tuple[int, int], Figure] = {}
    nodes = 0
    for record in results.succeeded("studies", "conflicts"):
        found = record.parse()
        nodes = found["parameters"]["nodes"]
        for row in found["rows"]:
            rates[row["h"], row["failed"]] = Figure(
                [100 * row["rate"]], [simulated_source("studies", record)]
            )
    for h, published in _CONFLICTS.items():
        table.rows.append([str(h), "1,000", "paper", *published])
        if rates:
            cells = [rates.get((h, failed), Figure()) for failed in _FAILED]
            table.rows.append([str(h), f"{nodes:,}", "simulated", *cells])
    return table


def _spectrum(results: Results) -> Table:
    table = Table("Expansion of the observer graph (section 8)", ["source", "mean λ/2K", "largest"])
    table.rows.append(["paper", NOTHING, f"below {PAPER_BOUND}"])
    for record in results.succeeded("studies", "spectrum"):
        (row,) = record.parse()["rows"]
        sources = [simulated_source("studies", record)]
        cells = [Figure([], sources, f"{row[name]:.3f}") for name in ("mean", "most")]
        table.rows.append([f"simulated, {row['clusters']} clusters of {row['nodes']:,}", *cells])
    return table


def _datastore(results: Results) -> Table:
    def kept(run: applications.Results) -> float:
        before = applications.rate(run, run["begun"], run["struck"])
        return 100 * applications.rate(run, run["struck"], run["ended"]) / before

    table = Table(
        "A transaction platform with a black hole between its serialiser and one server",
        ["system", "source", "throughput, % of before", "changes of serialiser"],
        [["Rapid", "paper", "100", "0"], ["gossip failure detector", "paper", "68", NOTHING]],
    )
    for system, runs in results.applications("datastore").items():
        table.rows.append([system, "measured", computed(runs, kept), computed(runs, applications.changes)])
    return table


def _discovery(results: Results) -> Table:
    columns: dict[str, Callable[[applications.Results], float]] = {
        "reloads": lambda run: sum(at >= run["struck"] for at, _ in run["reloads"]),
        "last reload, s": applications.last_reload,
        "failed requests": lambda run: sum(status != 200 for _, _, status in run["done"]),
        "99th percentile after the failure, ms": lambda run: applications.percentile(
            applications.latencies(run, run["struck"], run["ended"]), 99
        ),
    }
    table = Table(
        "Service discovery with nginx, when a fifth of the backends fail (figure 13)",
        ["system", "source", *columns],
        [["Rapid", "paper", "1", *[NOTHING] * 3], ["Serf", "paper", "several", NOTHING, NOTHING, "spikes"]],
    )
    for system, runs in results.applications("discovery").items():
        table.rows.append([label(system), "measured", *(computed(runs, each) for each in columns.values())])
    return table
