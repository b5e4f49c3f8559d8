"""Plans the runs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product

from rapid.bench import prediction, simulated
from rapid.bench.experiments import EXPERIMENTS
from rapid.bench.layout import Layout
from rapid.bench.peers import Peer, named
from rapid.bench.store import Plan


@dataclass(frozen=True, slots=True)
class Matrix:
    """The combinations to run, each ``runs`` times; ``sizes`` with processes, ``simulated`` without."""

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

    def plans(self) -> Iterator[Plan]:
        """Yield the runs in order. The systems alternate, so that load on the machine affects all alike.

        Simulated runs come last, so that they disturb no process.
        """
        for experiment in self.experiments:
            for nodes in self.sizes:
                for number in range(1, self.runs + 1):
                    for peer in self.peers:
                        yield self._plan(experiment, peer.name, peer.version, nodes, number)
        version = named("rapid").version
        for experiment in self.experiments:
            if experiment in simulated.EXPERIMENTS:
                for nodes in self.simulated:
                    for number in range(1, self.runs + 1):
                        yield self._plan(experiment, simulated.SYSTEM, version, nodes, number)
        if self.predicts:
            yield from self._predictions(version)

    def _predictions(self, version: str) -> Iterator[Plan]:
        models = dict.fromkeys(prediction.MODELS[peer.name] for peer in self.peers if peer.module)
        for experiment, nodes, model in product(self.experiments, self.sizes, models):
            plan = self._plan(experiment, model, version, nodes, 1)
            if experiment in prediction.EXPERIMENTS and not plan.layout.is_plain:
                yield plan

    def _plan(self, experiment: str, system: str, version: str, nodes: int, number: int) -> Plan:
        options = {name: self.options[name] for name in EXPERIMENTS[experiment].options}
        if "fraction" in options and "kill" in self.options:
            del options["fraction"]
            options["kill"] = self.options["kill"]
        if system != simulated.SYSTEM:
            options |= self.layouts.get(nodes, Layout()).as_options()
        return Plan(experiment, system, version, nodes, number, tuple(options.items()))
