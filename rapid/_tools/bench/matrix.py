"""Expands the options of ``rapid bench run`` into an ordered list of runs."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import product
from typing import NamedTuple

from rapid._tools.bench import prediction, simulated
from rapid._tools.bench.experiments import EXPERIMENTS, FORMING, list_phases
from rapid._tools.bench.joining import Joining
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.peers import Peer, named
from rapid._tools.bench.store import Plan
from rapid._tools.bench.sweep import Variant
from rapid._tools.bench.virtual import MODELS, SIMULATED
from rapid.errors import RapidError

PAUSES = {"settle": 5.0, "window": 60.0}
"""The default ``--settle`` and ``--window``. They grow with slower timers, to span as many probes."""
MAX_RUNS = 1_000_000


class _Series(NamedTuple):
    system: str
    version: str
    variant: Variant
    is_baseline: bool = False


@dataclass(frozen=True)
class Matrix:
    """The combinations to run, each ``runs`` times; ``sizes`` with processes, ``simulated`` without.

    A pause that is not among the ``options`` follows the timers of the members.
    Raises RapidError for more than :data:`MAX_RUNS` runs.
    """

    experiments: Sequence[str]
    peers: Sequence[Peer]
    sizes: Sequence[int]
    simulated: Sequence[int]
    runs: int
    options: Mapping[str, float]
    layouts: Mapping[int, Layout] = field(default_factory=dict)
    """The layout for each cluster size. Other sizes have a process for each member, and default timers."""
    predicts: bool = False
    """Whether the simulator also predicts the runs that share processes or slow their timers."""
    variants: Sequence[Variant] = (Variant(),)
    baseline: str | None = None
    """The version of the package that runs in turn with the measured one."""

    def __post_init__(self) -> None:
        real = len(self.sizes) * len(list(self._list_series()))
        combinations = len(self.experiments) * (real + len(self.simulated) * len(self.variants))
        if combinations * self.runs > MAX_RUNS:
            raise RapidError(
                f"--runs {self.runs} of {combinations:,} combinations gives {combinations * self.runs:,}"
                f" runs: expected at most {MAX_RUNS:,}"
            )

    def plans(self) -> Iterator[Plan]:
        """Yield the runs in order. The series take turns, so that load on the machine affects all alike.

        Every other round is reversed, so that no series always comes first. Simulated runs come last, so that
        they disturb no process.
        """
        numbers, series = range(1, self.runs + 1), list(self._list_series())
        for experiment, nodes, number in product(self.experiments, self.sizes, numbers):
            for one in series if number % 2 else reversed(series):
                yield self._plan(experiment, one, nodes, number)
        version = named("rapid").version
        yield from dict.fromkeys(self._simulations(version))
        if self.predicts:
            yield from self._predictions(version)

    def list_warnings(self) -> Iterator[str]:
        """Yield warnings about experiments that cannot be simulated, and about lengthened pauses."""
        phases = dict.fromkeys(phase for name in self.experiments for phase in list_phases(name))
        if self.simulated and (left := [name for name in phases if name not in simulated.EXPERIMENTS]):
            yield f"--simulated leaves out {', '.join(left)}; it is for {', '.join(simulated.EXPERIMENTS)}"
        used = {option for name in self.experiments for option in EXPERIMENTS[name].options}
        pauses = [f"--{name}" for name in PAUSES if name in used and name not in self.options]
        if pauses and self._pace > 1 and len(self.variants) > 1:
            yield (
                f"all variants pause {self._pace:g} times as long as usual, for the longest probe_interval;"
                f" give {' and '.join(pauses)} to share runs with a sweep of other values"
            )

    @cached_property
    def _pace(self) -> float:
        """The factor that lengthens the default pauses of a run to suit the longest ``probe_interval``.

        It is the same for all variants of the settings, to keep them comparable.
        """
        return float(max(1.0, *(variant.changes.get("probe_interval", 1.0) for variant in self.variants)))

    def _simulations(self, version: str) -> Iterator[Plan]:
        """Yield the plans of the simulated runs, one for each phase of a combined experiment.

        Each keeps the combined experiment's options, so that it shares a table with the real runs.
        """
        for experiment, nodes, number, variant in product(
            self.experiments, self.simulated, range(1, self.runs + 1), self.variants
        ):
            plan = self._plan(experiment, _Series(SIMULATED, version, variant), nodes, number)
            for phase in list_phases(experiment):
                if phase in simulated.EXPERIMENTS:
                    yield replace(plan, experiment=phase)

    def _list_series(self) -> Iterator[_Series]:
        for peer in self.peers:
            for variant in self.variants if peer.takes_settings else [Variant()]:
                if peer.module and self.baseline is not None:
                    yield _Series(peer.name, self.baseline, variant, is_baseline=True)
                yield _Series(peer.name, peer.version, variant)

    def _predictions(self, version: str) -> Iterator[Plan]:
        models = dict.fromkeys(MODELS[peer.name] for peer in self.peers if peer.module)
        for experiment, nodes, model, variant in product(self.experiments, self.sizes, models, self.variants):
            plan = self._plan(experiment, _Series(model, version, variant), nodes, 1)
            if experiment in prediction.EXPERIMENTS and not plan.layout.is_plain:
                yield plan

    def _plan(self, experiment: str, series: _Series, nodes: int, number: int) -> Plan:
        layout = Layout() if series.system == SIMULATED else self.layouts.get(nodes, Layout())
        given = {name: usual * layout.slow * self._pace for name, usual in PAUSES.items()} | {**self.options}
        options = {name: given[name] for name in EXPERIMENTS[experiment].options}
        if "fraction" in options and "kill" in given:
            del options["fraction"]
            options["kill"] = given["kill"]
        if experiment in FORMING and "spread" in given:
            options["spread"] = given["spread"]
        return Plan(
            experiment,
            series.system,
            series.version,
            nodes,
            number,
            tuple((options | layout.as_options() | Joining.of(given).as_options()).items()),
            str(series.variant),
            tuple(series.variant.changes.items()),
            series.is_baseline,
        )
