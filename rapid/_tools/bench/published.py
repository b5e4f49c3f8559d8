"""The results of Suresh et al., *Stable and Consistent Membership at Scale with Rapid*, USENIX ATC 2018."""

from collections.abc import Mapping, Sequence

from rapid._tools.bench.experiments import START
from rapid._tools.bench.tables import NOTHING

SYSTEMS = ("Rapid", "Rapid-C", "Memberlist", "ZooKeeper")
type Published = Mapping[int, Sequence[str]]
"""For each cluster size, the paper's value for each system. A tilde marks one read off a chart."""

BOOTSTRAP_SECONDS = {1000: (30, 38, 43, 33), 2000: (50, 80, 100, 160)}
BOOTSTRAP: Published = {nodes: [f"~{value}" for value in row] for nodes, row in BOOTSTRAP_SECONDS.items()}
SIZES: Published = {
    1000: ("4", "9", "901", "1,000"),
    1500: ("8", "10", "1,383", "1,500"),
    2000: ("4", "7", "1,858", "2,000"),
}
VIEWS: Published = {1000: ("1", NOTHING, NOTHING, NOTHING)}
CRASH: Published = {1000: ("~10 later than Memberlist", NOTHING, NOTHING, NOTHING)}
_FIGURES = {
    **{(start, "time"): 5 for start in START},
    **{(start, "distribution"): 6 for start in START},
    **{(start, "views"): 7 for start in START},
    ("crash", "views"): 8,
    ("flipflop-in", "views"): 9,
    ("loss-in", "views"): 10,  # its caption says ingress, and the text egress
    ("loss-out", "views"): 10,
}


def cite(experiment: str, plot: str) -> str:
    """Return a sentence to append to a caption, if the paper has this plot of the experiment."""
    number = _FIGURES.get((experiment, plot))
    return f" It repeats the paper's figure {number}." if number else ""


def find_counterpart(system: str) -> int | None:
    """Return the index of a benchmarked library among the systems of the Rapid paper, or None."""
    if system.startswith("rapid"):
        return SYSTEMS.index("Rapid-C" if "voters" in system else "Rapid")
    return next((index for index, name in enumerate(SYSTEMS) if name.lower() == system), None)


def quote(values: Published, system: str, nodes: int) -> str:
    """Return the paper's value for the nearest cluster size, and name that size if it differs."""
    index, size = find_counterpart(system), min(values, key=lambda size: abs(size - nodes))
    if index is None or values[size][index] == NOTHING:
        return NOTHING
    return f"{values[size][index]} ({SYSTEMS[index]}{f', N = {size}' if size != nodes else ''})"
