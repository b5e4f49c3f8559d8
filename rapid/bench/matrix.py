"""Plans the runs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import NamedTuple

from rapid.bench import prediction, simulated
from rapid.bench.experiments import EXPERIMENTS, FORMING
from rapid.bench.layout import Layout
from rapid.bench.peers import Peer, named
from rapid.bench.store import Plan
from rapid.bench.sweep import Variant
from rapid.bench.virtual import MODELS, SIMULATED

PAUSES = {"settle": 5.0, "window": 60.0}
"""The default seconds with the default timers. They are meant as a number of probes."""


class _Series(NamedTuple):
    system: str
    version: str
    variant: Variant
    is_baseline: bool = False


@dataclass(frozen=True, slots=True)
class Matrix:
    """The combinations to run, each ``runs`` times; ``sizes`` with processes, ``simulated`` without.

    A pause that is not among the ``options`` follows the timers of the members.
    """

    experiments: Sequence[str]
    peers: Sequence[Peer]
    sizes: Sequence[int]
    simulated: Sequence[int]
    runs: int
    options: Mapping[str, float]
    limit: float | None
    layouts: Mapping[int, Layout] = field(default_factory=dict)
    """By size. Other sizes have the plain layout."""
    predicts: bool = False
    """Whether the model predicts the runs whose layout is not plain."""
    variants: Sequence[Variant] = (Variant(),)
    baseline: str | None = None
    """The version of the package that runs in turn with the measured one."""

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
        for experiment, nodes, number, variant in product(
            self.experiments, self.simulated, numbers, self.variants
        ):
            if experiment in simulated.EXPERIMENTS:
                yield self._plan(experiment, _Series(SIMULATED, version, variant), nodes, number)
        if self.predicts:
            yield from self._predictions(version)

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
        # all variants pause alike, as the slowest needs it
        interval = max(1.0, *(variant.changes.get("probe_interval", 1.0) for variant in self.variants))
        given = {name: usual * layout.slow * interval for name, usual in PAUSES.items()} | {**self.options}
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
            tuple((options | layout.as_options()).items()),
            str(series.variant),
            tuple(series.variant.changes.items()),
            series.is_baseline,
        )
