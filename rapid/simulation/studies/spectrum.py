"""Measures how well the observer graph expands at each size (paper sections 4.1 and 8)."""

from collections.abc import Iterable
from dataclasses import dataclass
from random import Random
from statistics import fmean
from typing import NamedTuple

from rapid.overlay.expander import expansion
from rapid.simulation.arguments import require_at_least
from rapid.simulation.errors import ScenarioError
from rapid.simulation.studies.sample import sampled

PAPER_BOUND = 0.45
"""The paper measures lambda/2K below this for K = 10 rings."""


@dataclass(frozen=True, slots=True)
class Spectrum:
    """The expansion (lambda/2K) of the observer graphs of ``clusters`` random clusters of one size."""

    nodes: int
    clusters: int
    mean: float
    least: float
    most: float
    above: int
    """The number of clusters at or above the paper's bound."""


class Part(NamedTuple):
    """One random cluster to measure, by size and number. Parts can run in separate processes."""

    nodes: int
    cluster: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SpectrumStudy:
    """The cluster sizes, and the number of random clusters of each.

    Raises :class:`ScenarioError`, which names the field, when a value is out of range.
    """

    nodes: tuple[int, ...] = (50, 100, 200, 500, 1000, 2000, 5000, 10000)
    k: int = 10
    clusters: int = 20
    seed: int = 1

    def __post_init__(self) -> None:
        for nodes in self.nodes:
            require_at_least("nodes", nodes, 2, "members")
        if not 1 <= self.k <= 32:
            raise ScenarioError("k", f"must be between 1 and 32, got {self.k} rings")
        require_at_least("clusters", self.clusters, 1)

    def parts(self) -> list[Part]:
        """Return the clusters to measure, the most expensive first, to balance parallel processes."""
        return [Part(nodes, number) for nodes in sorted(self.nodes)[::-1] for number in range(self.clusters)]

    def measure(self, part: Part) -> tuple[int, float]:
        """Return one cluster's size and lambda/2K. Raises :class:`RapidError` without networkx or scipy."""
        rng = Random(f"{self.seed}/{part.nodes}/{part.cluster}")
        return part.nodes, expansion(sampled(part.nodes, self.k, rng), 1).lambda_over_2k

    def combined(self, measured: Iterable[tuple[int, float]]) -> list[Spectrum]:
        """Combine the parts into one row for each size, in the order given."""
        found: dict[int, list[float]] = {nodes: [] for nodes in self.nodes}
        for nodes, ratio in measured:
            found[nodes].append(ratio)
        return [
            Spectrum(
                nodes,
                len(ratios),
                fmean(ratios),
                min(ratios),
                max(ratios),
                sum(ratio >= PAPER_BOUND for ratio in ratios),
            )
            for nodes, ratios in found.items()
        ]
