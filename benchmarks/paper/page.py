"""The tables of the report, by the names that mark them in docs/internals/performance.md and the README."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from statistics import median

from benchmarks.exclusive.figures import NAMES
from benchmarks.paper.plan import FLOOR, IN_TURN, OURS, RECOMMENDED, USUAL_SIZE, VOTERS, WORKLOADS
from benchmarks.paper.results import STEP, Results, label
from benchmarks.paper.tables import Entry, Figure, Table
from benchmarks.torchrun.scenarios import SCENARIOS
from rapid._tools.bench.ratio import estimate_ratio

_PLAIN = {
    "warm bootstrap, s": ("bootstrap", "bootstrap_seconds", 1.0),
    "crash, s": ("crash", "crash_seconds", 1.0),
    "its view changes": ("crash", "crash_views", 1.0),
    "idle member: % of a core": ("idle", "idle_cpu", 1.0),
    "kB/s": ("idle", "idle_bytes", 0.001),
    "PSS, MB": ("idle", "pss_mb", 1.0),
}
_SMALL_CHURN = "churn on a cluster of its own"
_COMPARED = (
    ("warm bootstrap of {}, s", "bootstrap", "bootstrap_seconds", 1.0),
    ("cold bootstrap of {}, s", "bootstrap-cold", "bootstrap_seconds", 1.0),
    ("start of a process, CPU ms", "bootstrap", "start_cpu_ms", 1.0),
    ("removing a killed tenth of {}, s", "crash", "crash_seconds", 1.0),
    ("view changes for that removal", "crash", "crash_views", 1.0),
    ("removing a frozen tenth of {}, s", "freeze", "crash_seconds", 1.0),
    ("each member in a rolling restart of {}, s", _SMALL_CHURN, "restart_seconds", 1.0),
    ("each member in a rolling restart of {}, s", "churn", "restart_seconds", 1.0),
    ("idle member: % of a core", "idle", "idle_cpu", 1.0),
    ("idle member: kB/s", "idle", "idle_bytes", 0.001),
    ("idle member: PSS, MB", "idle", "pss_mb", 1.0),
    ("idle member: RSS, MB", "idle", "rss_mb", 1.0),
)
HEADLINE_SYSTEMS = {OURS[0]: "Rapid", "memberlist": "memberlist", "kinship-raised": "kinship"}
"""The systems of the README's table and picture, with their names there."""
_CLOSEST = (OURS[0], "kinship-raised")
_VERDICT = "lower of rapid and kinship"
_FAULTS = {
    "loss-in": "80 % inbound loss",
    "loss-out": "80 % outbound loss",
    "flipflop-in": "inbound flip-flop",
    "flipflop-out": "outbound flip-flop",
}
_LOADS = {
    "loop": "an event loop with steps of 1 ms",
    "uvloop": "the same on uvloop",
    "blocking": "`rapid.blocking`, and a thread with steps of 1 ms",
    "threads": "40 computing threads",
    "fastapi": "FastAPI, with 40 clients on a slow `def` route",
    "json": "`json.loads` of 20 MB, again and again",
}
_LIFE_COSTS = {
    "calm after, s": "calm_seconds",
    "CPU s": "cpu_seconds",
    "connections": "connections",
    "shards stopped": "shards_stopped",
}
_CALLERS = {"rapid": "`block.call`", "grpc": "a bare `grpc.aio` unary call"}


def tabulate(title: str, first: str, rows: Mapping[str, Results], columns: Mapping[str, str]) -> Table:
    """Return a table with a row for each selection, and a column for each quantity."""
    table = Table(title, [first, *columns])
    table.rows = [[name, *map(runs.figure, columns.values())] for name, runs in rows.items()]
    return table


def split(results: Results, name: str) -> dict[str, Results]:
    """Group the runs by a name, which may have their ``{system}``, ``{nodes}`` and ``{variant}``."""
    groups: dict[str, Results] = {}
    for entry in results.entries:
        key = name.format(system=label(entry.run.system), nodes=entry.run.nodes, variant=entry.run.variant)
        groups[key] = Results([*groups.get(key, Results([])).entries, entry])
    return groups


def _divide(dividend: Figure, divisor: Figure) -> str | Figure:
    above, below = (median(cell.values or [0]) for cell in (dividend, divisor))
    return f"{above / below:.2f}" if above and below else Figure()


def _plain_cells(results: Results) -> list[Figure]:
    return [results.where(experiment=name).figure(what, factor) for name, what, factor in _PLAIN.values()]


def headline(results: Results) -> Table:
    """Return the README's table, which repeats some medians of Performance."""
    own = _select_compared(results)
    crashed, idle, restarted = (own.where(experiment=name) for name in ("crash", "idle", "churn"))
    formed = results.where(experiment="bootstrap", joining=RECOMMENDED)
    sizes = dict.fromkeys((USUAL_SIZE, max(formed.distinct("nodes"), default=0)))
    start = "seconds for {} running processes to form a cluster, with three seeds and a secret"
    rows = (
        ("seconds to remove a killed tenth of {} members", crashed, "crash_seconds"),
        ("changes of the member list for that removal", crashed, "crash_views"),
        *((start, formed.where(nodes=size), "bootstrap_seconds") for size in sizes),
        ("seconds for each member in a rolling restart of {}", restarted, "restart_seconds"),
        ("CPU use of an idle member, % of a core", idle, "idle_cpu"),
        ("memory of a member, MB", idle, "rss_mb"),
    )
    header = ["lower is better", *HEADLINE_SYSTEMS.values(), label(FLOOR)]
    table = Table("Headline figures", header, has_ranges=False)
    for name, runs, quantity in rows:
        for size in runs.distinct("nodes")[:1]:
            cells = (runs.where(system=system).figure(quantity) for system in HEADLINE_SYSTEMS)
            floor = results.where(system=FLOOR, nodes=size).figure(quantity)
            table.rows.append([name.format(size), *cells, floor if name == start else Figure()])
    return table


def larger(results: Results) -> Table:
    """Return this library's figures at the sizes above that of :func:`peers`."""
    table, runs = Table("Larger clusters", ["members", *_PLAIN]), results.of("larger")
    for nodes in runs.where(experiment="bootstrap").distinct("nodes"):
        for system, voting in zip(OURS, ("", ", five voters"), strict=True):
            table.rows.append([f"{nodes:,}{voting}", *_plain_cells(runs.where(system=system, nodes=nodes))])
    return table


def slowed(results: Results) -> Table:
    """Return the paper's size on one machine."""
    runs = results.of("slowed")
    columns = {
        "warm bootstrap, s": ("bootstrap", "bootstrap_seconds"),
        "distinct sizes": ("bootstrap", "bootstrap_sizes"),
        "crash, s": ("crash", "crash_seconds"),
        "its view changes": ("crash", "crash_views"),
    }
    table = Table("The paper's size on one machine", ["members", "system", *columns])
    formed = runs.where(experiment="bootstrap")
    for nodes, layout, system in dict.fromkeys((run.nodes, run.layout, run.system) for run in formed):
        alike = runs.where(nodes=nodes, layout=layout, system=system)
        cells = (alike.where(experiment=name).figure(what) for name, what in columns.values())
        table.rows.append([layout.annotate(f"{nodes:,}"), label(system), *cells])
    return table


def peers(results: Results) -> Table:
    """Return all systems side by side."""
    compared = _select_compared(results)
    systems = compared.list_systems()
    table = Table("A plain program and other systems", ["experiment", *map(label, systems), _VERDICT])
    for name, experiment, quantity, factor in _COMPARED:
        runs = compared.where(experiment=experiment)
        # cells ignore the size, because a run that never reached this phase has the size of an earlier one
        for nodes in runs.distinct("nodes")[:1]:
            cells = (runs.where(system=system).figure(quantity, factor) for system in systems)
            table.rows.append([name.format(nodes), *cells, _name_lower(runs, quantity)])
    return table


def _select_compared(results: Results) -> Results:
    return Results(list(map(_mark_small_churn, results.of("plain", "peers", "cold").entries)))


def _mark_small_churn(entry: Entry) -> Entry:
    """Rename the restart among five. The restart in a lifecycle differs by having the options of a crash."""
    if entry.run.experiment == "churn" and "fraction" not in entry.run.options:
        return entry._replace(run=replace(entry.run, experiment=_SMALL_CHURN))
    return entry


def setups(results: Results) -> Table:
    """Return the encrypted bootstrap by size and kind of seeds, for each system and for bare grpcio."""
    runs = results.of("setups").where(experiment="bootstrap")
    systems = [system for system in runs.distinct("system") if system != FLOOR]
    table = Table("Warm bootstrap, s", ["members", *map(label, systems), label(FLOOR), _VERDICT])
    cases = dict.fromkeys((run.joining, run.nodes) for run in runs if run.counts and run.system != FLOOR)
    for joining, nodes in sorted(cases, key=lambda case: (case[0] != RECOMMENDED, case[1])):
        alike = runs.where(nodes=nodes, joining=joining)
        columns = [*(alike.where(system=name) for name in systems), runs.where(system=FLOOR, nodes=nodes)]
        seeds = "1 seed" if joining.seeds == 1 else joining.list_notes()[0]
        cells = (column.figure("bootstrap_seconds") for column in columns)
        table.rows.append([f"{nodes:,}, {seeds}", *cells, _name_lower(alike, "bootstrap_seconds")])
    return table


def _name_lower(runs: Results, quantity: str) -> str | Figure:
    """Return the benchmark's verdict. There is none after a failed run, which the ratio would ignore."""
    ours, theirs = (runs.where(system=system).figure(quantity) for system in _CLOSEST)
    if not all(0 < len(cell.values) == len(cell.entries) for cell in (ours, theirs)):
        return Figure()
    verdict = estimate_ratio(ours.values, theirs.values).verdict
    return {"higher": "rapid", "lower": "kinship"}.get(verdict, "undecided")


def faults(results: Results) -> Table:
    """Return each system's reaction to faulty links."""
    runs = results.of("faults")
    table = Table("Faulty links", ["fault", *map(label, runs.list_systems())])
    if any(step.run.variant.endswith(IN_TURN) for step in runs.list_steps()):
        table.options = "--faults-in-turn"
    else:
        table.method = "On one machine all systems run at once, which counts as others' CPU."
    for name in (name for name in _FAULTS if name in runs.distinct("experiment")):
        cells = (runs.where(experiment=name, system=system).count_exact() for system in runs.list_systems())
        table.rows.append([_FAULTS[name], *cells])
    return table


def stability(results: Results) -> Table:
    """Return the most view changes that a healthy member sees during a lasting fault, and the removals."""
    rows = {
        f"{text}, {system}": runs
        for name, text in _FAULTS.items()
        for system, runs in sorted(split(results.of("stability").where(experiment=name), "{system}").items())
    }
    columns = {
        "view changes": "fault_views",
        "healthy members removed": "healthy_removed",
        "members that removed the faulty one, %": "removed_by",
    }
    table = tabulate("View changes during a lasting fault", "fault, system", rows, columns)
    table.method = "All systems run at once, which counts as others' CPU."
    return table


def noise(results: Results) -> Table:
    """Return how many healthy members each system removes when all links lose packets."""
    rows = {
        f"{percent} %, {system}": runs
        for percent in (20, 30)
        for system, runs in split(results.where(experiment=f"noise-{percent}"), "{system}").items()
    }
    columns = {"members removed": "healthy_removed", "whole after the repair, s": "repair_seconds"}
    table = tabulate("Loss on every link", "loss, system", rows, columns)
    table.method = "All systems run at once, which counts as others' CPU."
    return table


def life(results: Results) -> Table:
    """Return the duration and the costs of each phase of a service, and the other systems' time and CPU."""
    runs = Results([entry for entry in results.of("life").entries if entry.run.experiment != STEP])
    others = [system for system in runs.distinct("system") if system != "rapid"]
    theirs = (f"{label(system)}: s; CPU s" for system in others)
    table = Table("The life of a service", ["service", "phase", "s", *_LIFE_COSTS, *theirs])

    def find_median(alike: Results, quantity: str) -> str:
        return Figure(alike.figure(quantity).values).format(has_range=False)

    for workload in WORKLOADS:
        service = runs.where(experiment=f"life-{workload}")
        for phase in service.distinct("variant"):
            own = service.where(variant=phase, system="rapid")
            row: list[str | Figure] = [
                f"{service.distinct('nodes')[0]} with {workload}",
                phase,
                own.figure("seconds"),
            ]
            table.rows.append([*row, *(find_median(own, quantity) for quantity in _LIFE_COSTS.values())])
            for alike in (service.where(variant=phase, system=system) for system in others):
                seconds, cpu = alike.figure("seconds"), find_median(alike, "cpu_seconds")
                template = seconds.template.replace("{}", f"{{}}; {cpu}")
                table.rows[-1].append(replace(seconds, template=template))
    return table


def exclusive(results: Results) -> Table:
    """Return the seconds without an owner, and in bold with two, after each fault."""
    kinds = {"restart": "restart", "kill": "kill", "stop": "stop", "cut": "cut-off"}
    table, runs = Table("Exclusive work", ["", *kinds.values()]), results.where(experiment="exclusive")
    for system in runs.distinct("system"):
        table.rows.append([NAMES[system]])
        for each in (runs.where(system=system, variant=fault) for fault in kinds):
            two, nobody = each.figure("two_seconds"), each.figure("nobody_seconds")
            bold = f", **{two.format()}**" if any(two.values) else ""
            table.rows[-1].append(replace(nobody, template=nobody.template.replace("{}", f"{{}}{bold}")))
    return table


def failover(results: Results) -> Table:
    """Return the README's second table, which repeats some medians of :func:`exclusive`."""
    kinds = {"kill": "a kill", "stop": "a freeze", "cut": "a cut link"}
    table = Table("Failover", ["seconds without an owner after", *kinds.values()], has_ranges=False)
    for system, name in (("exclusive", "Rapid's singleton"), ("election", NAMES["election"])):
        runs = results.where(experiment="exclusive", system=system)
        cells = (runs.where(variant=fault).figure("nobody_seconds") for fault in kinds)
        table.rows.append([name, *cells])
    return table


def waits(results: Results) -> Table:
    """Return the simulated seconds from each event to the next view, and until all shards run."""
    runs = results.where(experiment="waits")
    columns = [(size, what) for size in sorted(runs.distinct("nodes")) for what in ("view", "shards")]
    header = ["event", *(f"{what} among {size}" for size, what in columns)]
    table = Table("A host for each member", header, method="Simulated.")
    for event, alike in split(runs, "{variant}").items():
        cells = (alike.where(nodes=size).figure(f"{what}_seconds") for size, what in columns)
        table.rows.append([event, *cells])
    return table


def busy(results: Results) -> Table:
    """Return the removals and interruptions under each load."""
    rows = {}
    for variant, runs in split(results.of("busy").where(experiment="busy"), "{variant}").items():
        load, _, several = variant.partition(",")
        rows[_LOADS[load] + (", in all three processes" if several else "")] = runs
    columns = {"removals": "removals", "interruptions": "interruptions"}
    return tabulate("A busy application", "load", rows, columns)


def throughput(results: Results) -> Table:
    """Return the work of a saturated application with and without a member."""
    table = Table("Throughput", ["load", "work per second with a member", "without", "ratio"])
    for load, runs in split(results.of("throughput").where(experiment="busy"), "{variant}").items():
        cells = [runs.where(system=system).figure("work_per_second") for system in ("rapid", "none")]
        table.rows.append([_LOADS[load], *cells, _divide(*cells)])
    return table


def calls(results: Results) -> Table:
    """Return the latency and throughput of calls."""
    found = split(results.where(experiment="calls"), "{system}")
    rows = {_CALLERS.get(system, system): runs for system, runs in found.items()}
    columns = {"median latency, ms": "median_ms", "calls per second, 64 in flight": "per_second"}
    return tabulate("Calls", "", rows, columns)


def publish(results: Results) -> Table:
    """Return the latency and throughput of ``publish`` beside Redis."""
    rows = split(results.where(experiment="publish"), "{system}, {nodes} listeners")
    columns = {"median latency, ms": "median_ms", "p99, ms": "p99_ms", "messages/s to all": "per_second"}
    return tabulate("Messages", "", rows, columns)


def locks(results: Results) -> Table:
    """Return the speed of locks beside ZooKeeper's."""
    columns = {
        "acquire and release, ms": "median_ms",
        "grants per second": "per_second",
        "next holder after a kill, s": "failover_seconds",
    }
    return tabulate("Locks", "", split(results.of("locks").where(experiment="locks"), "{system}"), columns)


def placement(results: Results) -> Table:
    """Return the time for a plan, and how many cases the solver and the better greedy algorithm placed."""
    cases = split(results.where(experiment="placement"), "{variant}")
    rows = {name: runs.where(system="policy") for name, runs in cases.items()}
    columns = {"median, ms": "median_ms", "cases": "count", "placed": "valid"}
    table = tabulate("Placement", "shards on members", rows, columns)
    table.header = [*table.header, "by greedy"]
    for row, runs in zip(table.rows, cases.values(), strict=True):
        row.append(f"{max(e.values['valid'] for e in runs.entries if 'greedy' in e.run.system):.0f}")
    return table


def torchrun(results: Results) -> Table:
    """Return the seconds from each event to the next training step, for both backends."""
    runs = results.where(experiment="torchrun")
    table = Table("Elastic training", ["event", *runs.distinct("system")])
    for name in runs.distinct("variant"):
        table.rows.append([SCENARIOS[name].title])
        for each in split(runs.where(variant=name), "{system}").values():
            figure = each.figure("seconds")
            text = figure.template.replace("{}", "{} s" if figure.values else "status 0 everywhere")
            table.rows[-1].append(replace(figure, template=text))
    return table


def discovery(results: Results) -> Table:
    """Return how nginx fares behind each system when a fifth of the backends are killed."""
    columns = {
        "reloads": "reloads",
        "last reload, s": "last_reload_seconds",
        "failed requests": "failed_requests",
        "99th percentile after the failure, ms": "p99_after_ms",
    }
    rows = split(results.where(experiment="discovery"), "{system}")
    return tabulate("Service discovery", "system", rows, columns)


def datastore(results: Results) -> Table:
    """Return how a transaction platform fares when the link between its serialiser and one server is cut."""
    columns = {"throughput, % of before": "kept_percent", "changes of serialiser": "serialiser_changes"}
    return tabulate("Data store", "system", split(results.where(experiment="datastore"), "{system}"), columns)


def growth(results: Results) -> Table:
    """Return the simulated bootstrap and crash at each size. A dash means not in time."""
    header = ["members", "warm bootstrap, s", "with five voters", "crash of ten, s", "with five voters"]
    table, runs = Table("Growth", header, method="Simulated."), results.where(experiment="load")
    for nodes in sorted(runs.distinct("nodes")):
        pair = [runs.where(nodes=nodes, variant=f"voters={voters}") for voters in VOTERS]
        table.rows.append(
            [f"{nodes:,}", *(one.figure(name) for name in ("bootstrap", "crash") for one in pair)]
        )
    return table


TABLES: dict[str, Callable[[Results], Table]] = {
    "headline": headline,
    "peers": peers,
    "setups": setups,
    "larger": larger,
    "slowed": slowed,
    "faults": faults,
    "stability": stability,
    "noise": noise,
    "life": life,
    "exclusive": exclusive,
    "failover": failover,
    "waits": waits,
    "busy": busy,
    "throughput": throughput,
    "calls": calls,
    "publish": publish,
    "locks": locks,
    "placement": placement,
    "torchrun": torchrun,
    "discovery": discovery,
    "datastore": datastore,
    "growth": growth,
}
