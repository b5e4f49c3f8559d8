"""Computes when processes worked on an item, and for how long several did, or none."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from benchmarks.exclusive.record import BEGIN, Entry

PAUSE = 0.25
"""The gap between two entries, in seconds, from which on a process counts as suspended in between."""


class Interval(NamedTuple):
    """A period in which one process worked on an item without interruption."""

    begin: float
    end: float
    process: int


def intervals(entries: Iterable[Entry]) -> dict[str, list[Interval]]:
    """Return the intervals of each item, ordered by their start.

    Work after a suspension is a new interval. A single entry has no duration.
    """
    found: dict[str, list[Interval]] = {}
    last: dict[tuple[str, int], int] = {}
    for at, item, event, process in sorted(entries):
        of_item = found.setdefault(item, [])
        index = last.get((item, process))
        if index is None or event == BEGIN or at - of_item[index].end >= PAUSE:
            last[item, process] = len(of_item)
            of_item.append(Interval(at, at, process))
        else:
            of_item[index] = of_item[index]._replace(end=at)
    return found


def overlap(of_item: Iterable[Interval]) -> float:
    """Return the seconds in which more than one process worked on an item."""
    total, reached = 0.0, float("-inf")
    for begin, end, _ in sorted(of_item):
        total += max(0.0, min(end, reached) - begin)
        reached = max(end, reached)
    return total


def idle(of_item: Iterable[Interval], since: float, until: float) -> list[float]:
    """Return the length of each period between ``since`` and ``until`` in which an item had no worker."""
    found, reached = [], since
    for begin, end, _ in sorted(of_item):
        if (gap := min(begin, until) - reached) > 0:
            found.append(gap)
        reached = max(end, reached)
    return [*found, until - reached] if until > reached else found


def overlaps(entries: Sequence[Entry]) -> dict[str, float]:
    """Return the seconds of overlapping work for each item that had any."""
    found = {item: overlap(of_item) for item, of_item in intervals(entries).items()}
    return {item: seconds for item, seconds in found.items() if seconds > 0}
