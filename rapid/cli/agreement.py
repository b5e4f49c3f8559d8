"""Checks whether processes reported the same sequence of views, and how soon."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any

type View = Mapping[str, Any]
"""A report of ``rapid agent --json`` whose event is ``view``."""


def disagreements(sequences: Mapping[str, Sequence[View]]) -> list[str]:
    """List the contradictions between the views that processes reported. Empty when they agree.

    Processes agree when none has a gap in its versions, except for views that it reported as skipped, and all
    reported the same cluster id, digest and size for the same version. The sequences may begin and end at
    different versions, because processes join later or are killed.
    """
    found = []
    first: dict[int, tuple[str, View]] = {}
    for process, views in sequences.items():
        if not views:
            found.append(f"{process} has reported no view")
        for before, after in pairwise(views):
            if after["version"] != before["version"] + 1 + after.get("skipped", 0):
                found.append(f"{process} has reported version {after['version']} after {before['version']}")
        for view in views:
            other, known = first.setdefault(view["version"], (process, view))
            found += [
                f"version {view['version']}: {process} has the {name} {view[name]}, {other} has {known[name]}"
                for name in ("cluster_id", "digest", "size")
                if view[name] != known[name]
            ]
    return found


def seconds_until(size: int, since: float, sequences: Collection[Sequence[View]]) -> float:
    """Return the seconds from the unix time ``since`` until every process reported a view of this size."""
    firsts = [next(float(view["t"]) for view in views if view["size"] == size) for views in sequences]
    return max(firsts) - since


def summary(
    sequences: Mapping[str, Sequence[View]], victims: Collection[str], released: float, killed: float
) -> dict[str, Any]:
    """Return the outcome of a demo. ``released`` and ``killed`` are the unix times of the join and the kill.

    ``agreed`` is true when no two processes reported different views, and the last view of every survivor has
    all survivors and none of the ``victims``. The number of view changes does not matter: a single one is
    very likely but not certain.
    """
    nodes = len(sequences)
    survivors = {process: views for process, views in sequences.items() if process not in victims}
    full = next(view["version"] for view in next(iter(survivors.values())) if view["size"] == nodes)
    after = {process: [v for v in views if v["version"] > full] for process, views in survivors.items()}
    differences = disagreements(sequences)
    problems = list(differences)
    if len({(views[-1]["cluster_id"], views[-1]["version"]) for views in survivors.values()}) != 1:
        problems.append("the survivors are not in the same view")
    for views in after.values():
        problems += _wrong_members(_apply_changes(sequences, views), survivors)
    return {
        "nodes": nodes,
        "killed": sorted(victims),
        "bootstrap_seconds": round(seconds_until(nodes, released, sequences.values()), 3),
        "distinct_sizes": sorted({view["size"] for views in sequences.values() for view in views}),
        "kill_to_view_seconds": round(seconds_until(len(survivors), killed, survivors.values()), 3)
        if victims
        else None,
        "view_changes_after_kill": len({view["version"] for views in after.values() for view in views}),
        "identical_views": not differences,
        "agreed": not problems,
        "problems": list(dict.fromkeys(problems)),
    }


def _apply_changes(before: Iterable[str], changes: Iterable[View]) -> set[str]:
    """Return the members after these changes."""
    members = set(before)
    for view in changes:
        members = members - set(view["removed"]) | set(view["joined"])
    return members


def _wrong_members(members: Collection[str], survivors: Collection[str]) -> list[str]:
    """Describe each killed process that is still in the demo's last view, and each survivor that is not."""
    return [
        *(f"{name} is still in the last view" for name in sorted(set(members) - set(survivors))),
        *(f"{name} was removed and had not been killed" for name in sorted(set(survivors) - set(members))),
    ]
