"""Judges the log of ``counting_worker.py``: no state was lost, no call failed, and each tick ran once."""

from collections import Counter, defaultdict
from itertools import pairwise

from .counting_worker import PERIOD


def find_problems(entries):
    """Return the broken promises in entries that are ordered by time."""
    problems = [f"a call of {e['process']} failed: {e['text']}" for e in _of_kind(entries, "failed")]
    for item, handled in _by_item(entries).items():
        problems += [
            f"{item} went from {a['count']} at {a['process']} to {b['count']} at {b['process']}"
            for a, b in pairwise(handled)
            if b["count"] != a["count"] + 1
        ]
    handled, answered = (
        Counter((e["item"], e["count"]) for e in _of_kind(entries, kind)) for kind in ("handled", "answered")
    )
    problems += [f"{item} answered {count} without counting it" for item, count in answered - handled]
    problems += [
        f"the tick {b['tick']} at {b['process']} followed the tick {a['tick']} at {a['process']}"
        for a, b in pairwise(_of_kind(entries, "tick"))
        if b["tick"] != a["tick"] + PERIOD
    ]
    return problems


def find_untried(entries, version_of):
    """Return the combinations of the versions ``old`` and ``new`` that the run should have had, and lacks."""
    names = {str(e["pid"]): e["process"] for e in _of_kind(entries, "bound")}
    seen = {("call", names[e["caller"]], e["process"]) for e in _of_kind(entries, "handled")}
    for handled in _by_item(entries).values():
        seen |= {("state", a["process"], b["process"]) for a, b in pairwise(handled)}
    seen = {(what, version_of[a], version_of[b]) for what, a, b in seen if a != b}
    pairs = [("old", "new"), ("new", "old"), ("new", "new")]
    wanted = {(what, *pair) for what in ("call", "state") for pair in pairs}
    ticking = {version_of[e["process"]] for e in _of_kind(entries, "tick")}
    return [f"no {what} went from {a} to {b}" for what, a, b in sorted(wanted - seen)] + [
        f"no {version} member ran a tick" for version in {"old", "new"} - ticking
    ]


def _of_kind(entries, kind):
    return [entry for entry in entries if entry["kind"] == kind]


def _by_item(entries):
    found = defaultdict(list)
    for entry in _of_kind(entries, "handled"):
        found[entry["item"]].append(entry)
    return found
