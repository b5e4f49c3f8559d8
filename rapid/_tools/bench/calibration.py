"""Fits the simulator's model of processors to runs of real processes on one machine."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched, product
from math import inf, log
from statistics import fmean, median

from rapid._tools.bench import results
from rapid._tools.bench.experiments import count_victims
from rapid._tools.bench.origin import BEFORE
from rapid._tools.bench.runs import Run
from rapid._tools.bench.store import OK
from rapid.errors import RapidError
from rapid.simulation import InvariantViolation, Processors, World
from rapid.simulation.scenarios import sample_running

type Figures = Mapping[str, float]
"""Measured values of a cluster, by name."""

BOOTSTRAP, CRASH = "bootstrap", "crash"
"""The keys of the bootstrap time and of the time to remove killed members."""
WEIGHTS = {BOOTSTRAP: 1.0, CRASH: 1.0, "bootstrap CPU": 0.3, "settling CPU": 0.3, "crash CPU": 0.3}
"""The weight of each figure in the error between simulation and measurement."""
PARAMETERS = (("received", "sent"), ("connected", "accepted"), ("failed",), ("view",), ("view_member",))
"""The costs to fit. Those in one group cannot be told apart by these figures, so they change together."""
COSTS = tuple(name for names in PARAMETERS for name in names)
FACTORS = (1.5, 1.25, 1.1)
"""The step sizes of the search: each round multiplies or divides the costs by the next factor."""
SEEDS = (1, 2)
_TIMEOUT = 120.0
"""Virtual seconds that a cluster may take to agree."""


@dataclass(frozen=True, slots=True)
class Measured:
    """The median times and CPU costs of the real runs of one size, to which the simulator is fitted."""

    nodes: int
    runs: int
    crashed: int
    """The number of killed members, or 0 if no run had a crash."""
    settle: float
    """The seconds between the bootstrap and the crash."""
    figures: Figures


def measured(runs: Iterable[Run]) -> list[Measured]:
    """Combine the successful runs of this library by size. Raises :class:`RapidError` when there are none.

    Where runs of one size had different options, those with the options of the last crash count. The runs of
    the agent count if there are any, and otherwise those of the plain program. Only runs with the default
    settings and a process for each member count, and at each size only those of the last commit and machine.
    """
    runs = [run for run in runs if run.layout.is_plain and not (run.deviation or run.spread)]
    runs = [run for run in runs if run.origin.side != BEFORE and run.joining.is_default]
    system = "rapid" if any(run.system == "rapid" for run in runs) else "rapid-embedded"
    by_size: dict[int, list[Run]] = {}
    for run in runs:
        if run.system == system and run.outcome == OK and run.experiment in (BOOTSTRAP, CRASH):
            by_size.setdefault(run.nodes, []).append(run)
    if not by_size:
        raise RapidError(
            "no successful runs of bootstrap or crash; 'rapid bench run bootstrap crash' makes some"
        )
    return [_combined(nodes, alike) for nodes, alike in sorted(by_size.items())]


def _combined(nodes: int, runs: Sequence[Run]) -> Measured:
    last = runs[-1].origin
    runs = [run for run in runs if (run.origin.code, run.origin.machine) == (last.code, last.machine)]
    crashes = [run for run in runs if run.experiment == CRASH]
    options: dict[str, float] = json.loads((crashes or runs)[-1].options)
    alike = [run for run in runs if run.experiment == BOOTSTRAP or json.loads(run.options) == options]
    found: dict[str, list[float]] = {}
    for run in alike:
        for name, value in _figures(run):
            found.setdefault(name, []).append(value)
    crashed = count_victims(nodes, options) if crashes else 0
    figures = {name: median(values) for name, values in found.items()}
    # a crash comes a random time after the pause
    ends = [(run.at("formed"), run.at("killed")) for run in alike]
    pauses = [killed.at - formed.at for formed, killed in ends if formed and killed]
    return Measured(nodes, len(alike), crashed, median(pauses or [options["settle"]]), figures)


def _figures(run: Run) -> Iterator[tuple[str, float]]:
    yield BOOTSTRAP, results.bootstrap(run)["bootstrap_seconds"]
    yield "bootstrap CPU", results.cpu_seconds(run, "released", "formed")
    if run.experiment == CRASH:
        yield "settling CPU", results.cpu_seconds(run, "formed", "killed")
        yield CRASH, results.crash(run)["crash_seconds"]
        yield "crash CPU", results.cpu_seconds(run, "killed", "agreed")


def simulated(processors: Processors, cluster: Measured, seed: int) -> Figures:
    """Simulate a cluster as the benchmark runs it. Figures are infinite when it does not agree in time."""
    world = World(seed, processors=processors)
    world.add_members(cluster.nodes)
    world.start(world.hosts[0].endpoint)
    world.expect_agreement(_TIMEOUT)
    figures = dict.fromkeys(WEIGHTS, inf)
    try:
        released = world.cpu
        world.start()
        figures[BOOTSTRAP] = world.expect_agreement(_TIMEOUT)
        figures["bootstrap CPU"] = (formed := world.cpu) - released
        if cluster.crashed:
            world.run(cluster.settle)
            figures["settling CPU"] = (killed := world.cpu) - formed
            world.crash(sample_running(world, cluster.crashed))
            figures[CRASH] = world.expect_agreement(_TIMEOUT)
            figures["crash CPU"] = world.cpu - killed
    except InvariantViolation as violation:
        if violation.invariant != "liveness":
            raise
    return figures


class Calibration:
    """Compares simulated clusters with measured ones, in the worker processes of ``workers``."""

    def __init__(self, clusters: Sequence[Measured], workers: Executor) -> None:
        self._clusters = clusters
        self._workers = workers

    def simulate(self, processors: Processors) -> list[Figures]:
        """Return the mean figures of the simulated clusters, in the order of the measured ones."""
        # the largest first, so that the workers finish together
        clusters, seeds = zip(*product(reversed(self._clusters), SEEDS), strict=True)
        found = self._workers.map(partial(simulated, processors), clusters, seeds)
        by_cluster = batched(found, len(SEEDS), strict=True)
        means = [{name: fmean(run[name] for run in runs) for name in WEIGHTS} for runs in by_cluster]
        return list(reversed(means))

    def compare(self, processors: Processors) -> list[list[str]]:
        """Return a row for each size and figure: the measured and simulated values, and the deviation."""
        return [
            [
                str(cluster.nodes),
                str(cluster.runs),
                name,
                f"{value:.2f}",
                f"{found[name]:.2f}",
                f"{100 * (found[name] / value - 1):+.0f} %",
            ]
            for cluster, found in zip(self._clusters, self.simulate(processors), strict=True)
            for name, value in cluster.figures.items()
        ]

    def error(self, processors: Processors) -> float:
        """Return how far simulations with these CPU costs are from real runs (weighted squared log ratio)."""
        return sum(
            WEIGHTS[name] * log(found[name] / value) ** 2
            for cluster, found in zip(self._clusters, self.simulate(processors), strict=True)
            for name, value in cluster.figures.items()
        )

    def fit(self, processors: Processors) -> Iterator[tuple[Processors, float]]:
        """Adjust one CPU cost at a time while that reduces the error. Yield each improved model."""
        least = self.error(processors)
        yield processors, least
        for factor in FACTORS:
            for names in PARAMETERS:
                for change in (factor, 1 / factor):
                    costs = {name: getattr(processors, name) * change for name in names}
                    candidate = replace(processors, **costs)
                    error = self.error(candidate)
                    if error < least:
                        processors, least = candidate, error
                        yield processors, least
                        break
