"""The paper's figures beside ours and the peers'.

The paper is Suresh et al., *Stable and Consistent Membership at Scale with Rapid*, USENIX ATC 2018. Values
that begin with a tilde are read off its charts.
"""

from collections.abc import Callable, Iterator, Sequence

from benchmarks.paper.page import datastore, discovery
from benchmarks.paper.plan import OURS
from benchmarks.paper.results import Results, label
from benchmarks.paper.tables import Figure, Table
from rapid._tools.bench.published import BOOTSTRAP, CRASH, SIZES, VIEWS, Published
from rapid._tools.bench.tables import NOTHING
from rapid.simulation.studies.spectrum import PAPER_BOUND

_SYSTEMS = (*OURS, "memberlist", "zookeeper")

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

    def table(title: str, published: Published, experiment: str, quantity: str, factor: float = 1) -> Table:
        return _side_by_side(
            results, title, published, experiment, lambda runs: runs.figure(quantity, factor)
        )

    for title, published, quantity in (
        ("Bootstrap, s (figure 5)", BOOTSTRAP, "bootstrap_seconds"),
        ("Distinct cluster sizes seen (table 1)", SIZES, "bootstrap_sizes"),
    ):
        bootstrap = table(title, published, "bootstrap", quantity)
        bootstrap.method = "Our bootstraps are warm. The paper's are cold, which spreads the joins."
        yield bootstrap
    for title, published, quantity in (
        ("View changes after a crash (figure 8)", VIEWS, "crash_views"),
        ("Time until a crash is agreed, s (figure 8)", CRASH, "crash_seconds"),
    ):
        crash = table(title, published, "crash", quantity)
        crash.method = "Ten members are killed; below 1,000 members, a tenth."
        yield crash
    for title, published, experiment in (
        ("Inbound flip-flop (figure 9)", _FLIPFLOP, "flipflop-in"),
        ("80 % inbound loss (figure 10, as in its caption)", _LOSS, "loss-in"),
        ("80 % outbound loss (figure 10, as in the text)", _LOSS, "loss-out"),
    ):
        fault = _side_by_side(results, title, published, experiment, Results.count_exact)
        fault.method = (
            "Cells count the runs that removed exactly the faulty members, with the time. Measured runs have"
            " one faulty member, the others 1 %. On one machine, others' CPU includes concurrent runs."
        )
        yield fault
    traffic = table("Traffic sent per process, kB/s (table 2)", _TRAFFIC, "idle", "idle_bytes", 0.001)
    traffic.method = (
        "The paper gives the mean over a run with a crash. Measured values are idle, count IP headers, and"
        " include the share of ZooKeeper's server."
    )
    yield traffic
    yield table("Memory per process, MB of RSS", _MEMORY, "idle", "rss_mb")
    yield _conflicts(results)
    yield _spectrum(results)
    yield _datastore(results)
    yield _discovery(results)


def _side_by_side(
    results: Results, title: str, published: Published, experiment: str, measure: Callable[[Results], Figure]
) -> Table:
    """Return a row for each size and source."""
    sources = {
        "measured": results.of("plain", "peers", "larger", "faults"),
        "simulated": results.of("simulated"),
    }
    slowed = results.of("slowed").where(experiment=experiment)
    systems = dict.fromkeys([*_SYSTEMS, *sources["measured"].list_systems(), *slowed.list_systems()])
    rows: dict[tuple[int, str], Sequence[str | Figure]] = {(n, "paper"): row for n, row in published.items()}
    for source, runs in sources.items():
        for nodes in runs.where(experiment=experiment).distinct("nodes"):
            alike = runs.where(experiment=experiment, nodes=nodes)
            rows[nodes, source] = [measure(alike.where(system=system)) for system in systems]
    for layout, nodes in dict.fromkeys((run.layout, run.nodes) for run in slowed if run.counts):
        alike = slowed.where(layout=layout, nodes=nodes)
        rows[nodes, layout.annotate("measured")] = [measure(alike.where(system=name)) for name in systems]
    spread = results.of("spread").where(experiment=experiment)
    for layout, nodes, seconds in dict.fromkeys((r.layout, r.nodes, r.spread) for r in spread if r.counts):
        alike = spread.where(layout=layout, nodes=nodes, spread=seconds)
        source = layout.annotate(f"measured, spread over {seconds:g} s")
        rows[nodes, source] = [measure(alike.where(system=name)) for name in systems]
    table = Table(title, ["members", "source", *map(label, systems)])
    for (nodes, kind), cells in sorted(rows.items(), key=lambda row: (row[0][0], row[0][1] != "paper")):
        table.rows.append([f"{nodes:,}", kind, *cells, *[NOTHING] * (len(systems) - len(cells))])
    return table


def _conflicts(results: Results) -> Table:
    header = ["H", "members", "source", *(f"F = {failed}" for failed in _FAILED)]
    table = Table("Members with a conflicting proposal, % (figure 11)", header, method="K = 10 and L = 4.")
    runs = results.where(experiment="conflicts")
    for h, published in _CONFLICTS.items():
        table.rows.append([str(h), "1,000", "paper", *published])
        for nodes in runs.distinct("nodes"):
            cells = (runs.where(variant=f"{h=} l=4 {failed=}").figure("rate", 100) for failed in _FAILED)
            table.rows.append([str(h), f"{nodes:,}", "simulated", *cells])
    return table


def _spectrum(results: Results) -> Table:
    table = Table("Expansion of the observer graph (section 8)", ["source", "mean λ/2K", "largest"])
    table.rows.append(["paper", NOTHING, f"below {PAPER_BOUND}"])
    for entry in results.where(experiment="spectrum").entries:
        cells = [Figure([], [entry], f"{entry.values[name]:.3f}") for name in ("mean", "most")]
        table.rows.append(
            [f"simulated, {entry.values['clusters']:g} clusters of {entry.run.nodes:,}", *cells]
        )
    return table


def _datastore(results: Results) -> Table:
    table = datastore(results)
    table.title = "A transaction platform with a black hole between its serialiser and one server"
    table.rows[:0] = [["Rapid (paper)", "100", "0"], ["gossip failure detector (paper)", "68", NOTHING]]
    return table


def _discovery(results: Results) -> Table:
    table = discovery(results)
    table.title = "Service discovery with nginx, when a fifth of the backends fail (figure 13)"
    table.rows.insert(0, ["Rapid (paper)", "1", NOTHING, NOTHING, NOTHING])
    table.rows.insert(1, ["Serf (paper)", "several", NOTHING, NOTHING, "spikes"])
    return table
