"""When a member first probes its new subjects after a bulk join.

Each first probe opens a connection, which costs as much as six answered probes. Where members share machines,
N x K connections at once delay the view for those that lack it, and the next failure's reports. So a member
waits for the view to spread. Among very many, it then connects to one subject at a time, at the pace of the
answers.
"""

from __future__ import annotations

from collections.abc import Iterable

from rapid.detection.edge import Edge

BULK_JOIN = 30
"""The number of new members in one view above which the first probes wait."""
JOINERS_PER_INTERVAL = 100
"""Each time this many members join beyond ``BULK_JOIN``, the first probes wait one more interval."""
LONGEST_INTERVAL = 1.5
"""The most seconds that an interval counts for in that delay. A view spreads no slower with longer ones."""
LONGEST_DELAY = 5.0
"""The limit of that delay, in intervals."""
SLOW_START = 500
"""The number of new members above which a member connects to one subject at a time, because their view may
still spread after ``LONGEST_DELAY``. Fewer finish the burst sooner than the root could ask for the reports of
observers that have not connected."""
ROUND_TRIPS = 40
"""The pause between two first probes, in round trips of the earlier one. It keeps the queues short."""


def estimate_spread(joined: int, interval: float) -> float:
    """Return the seconds in which a view reaches so many new members."""
    return max(0, joined - BULK_JOIN) / JOINERS_PER_INTERVAL * min(interval, LONGEST_INTERVAL)


def stagger(spread: float, interval: float, share: float) -> float:
    """Return the seconds until a member's first probes. ``share``, from 0 to 1, is its place among all."""
    return min(spread, LONGEST_DELAY * interval) + interval - share * min(spread, 2 * interval)


def is_needed(joined: int, interval: float) -> bool:
    """Return whether a member connects to one subject at a time after so many have joined.

    With a long interval the first probes wait longer, so the view reaches more joiners before them. Beyond
    twice ``SLOW_START``, the burst of connections is too large even after the view has spread.
    """
    return joined > SLOW_START * min(max(1.0, interval / LONGEST_INTERVAL), 2.0)


def find_next(edges: Iterable[Edge]) -> Edge | None:
    """Return the next edge to get its first probe; None while one is connecting, or all have been probed."""
    waiting = [edge for edge in edges if edge.starts_slowly]
    return waiting[0] if waiting and not any(edge.sequence for edge in waiting) else None
