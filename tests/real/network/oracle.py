"""Checks the promise of exclusive work against the workers' own logs, by item and true time.

With state files, no two processes ever work on one item, there is one cluster id, and the tokens of
successive owners grow strictly. Without them there is one exception: a cluster whose founder was hidden from
every member of the living cluster may overlap with it, until ``HEALING`` seconds after they can meet again.
Only cut links hide a founder. Stopped members count only if the others are a majority, and so can work alone.
In both cases a process may finish the one step that it had begun when it was stopped.
"""

from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.support.intervals import find_overlapping

HEALING = 10.0


@dataclass
class Term:
    """One call of the user's function, from its first step to its last."""

    item: str
    process: str
    cluster: str
    version: int
    first: float
    last: float

    def __str__(self):
        return f"{self.process} (token {self.cluster[:6]}:{self.version})"


class Overlap(NamedTuple):
    earlier: Term
    later: Term
    begin: float
    end: float

    def __str__(self):
        return (
            f"{self.earlier.item} ran on {self.earlier} and {self.later} "
            f"for {self.end - self.begin:.2f} s from {self.begin:.2f}"
        )


def find_terms(entries):
    """Return the terms of each item in the order of their first steps."""
    terms, resumed = {}, set()
    for entry in entries:
        if entry["kind"] == "resume":
            resumed.add(entry["process"])
        elif entry["kind"] == "step":
            process = entry["process"]
            if process in resumed:
                # a worker has one thread, so no more than this step can have begun before the stop
                resumed.remove(process)
                continue
            cluster, version = entry["token"].split(":")
            new = Term(entry["item"], process, cluster, int(version), entry["t"], entry["t"])
            terms.setdefault((process, entry["term"]), new).last = entry["t"]
    by_item = defaultdict(list)
    for term in terms.values():
        by_item[term.item].append(term)
    return by_item


def find_overlaps(entries):
    found = [
        Overlap(earlier, later, later.first, min(earlier.last, later.last))
        for terms in find_terms(entries).values()
        for earlier, later in find_overlapping(terms, lambda term: (term.first, term.last))
    ]
    return sorted(found, key=lambda overlap: overlap.begin)


def judge(entries, *, durable):
    """Return the violations of the promise as sentences, and the overlaps that it excuses."""
    violations, excused, windows = [], [], {}
    for overlap in find_overlaps(entries):
        clusters = frozenset((overlap.earlier.cluster, overlap.later.cluster))
        if clusters not in windows:
            windows[clusters] = (inf, inf) if durable or len(clusters) == 1 else _excuse(entries, clusters)
        begin, end = windows[clusters]
        if begin <= overlap.begin and overlap.end <= end:
            excused.append(overlap)
        else:
            violations.append(f"overlap: {overlap}")
    if durable:
        if len(ids := cluster_ids(entries)) > 1:
            violations.append(f"{len(ids)} cluster ids: {', '.join(ids)}")
        violations += _stale_tokens(entries)
    return violations, excused


def cluster_ids(entries):
    """Return the cluster ids in the order in which they appeared."""
    return list(dict.fromkeys(entry["cluster"] for entry in entries if entry["kind"] == "view"))


def _stale_tokens(entries):
    for terms in find_terms(entries).values():
        for before, after in pairwise(terms):
            least = before.version + (before.process != after.process)
            if before.cluster == after.cluster and after.version < least:
                yield f"token: {after.item} went from {before} to {after} at {after.first:.2f}"


def _excuse(entries, clusters):
    """Return the span of time in which two clusters may overlap. It is empty if nothing hid the founder."""
    older, younger = (cluster for cluster in cluster_ids(entries) if cluster in clusters)
    founder = next(e["process"] for e in entries if e["kind"] == "view" and e["cluster"] == younger)
    first_work = next(e["t"] for e in entries if e["kind"] == "step" and e["token"].startswith(younger))
    world = _World()
    begin, end = inf, -inf
    for entry in entries:
        now = entry["t"]
        if now > max(end, first_work):
            break
        if entry["kind"] == "step":
            continue
        world.apply(entry)
        # the other members of the new cluster stand in for a founder that is gone
        seekers = {founder} if founder in world.hosts else world.members(younger)
        living = world.members(older) - {founder}
        if 2 * len(awake := living - world.stopped) > world.count_members(older):
            living = awake
        hidden = living and seekers and not any(world.is_linked(a, b) for a in seekers for b in living)
        # a stopped founder excuses nothing, but it cannot use its time to heal either
        if hidden or (now <= end and seekers and seekers <= world.stopped):
            begin, end = (begin if now <= end else now), inf
        elif end == inf:
            end = now + HEALING
    return begin, end


class _World:
    """The processes, views and links at one moment."""

    def __init__(self):
        self.hosts = {}
        self.stopped = set()
        self._cut = set()
        self._node_ids = {}
        self._views = {}

    def apply(self, entry):
        process = entry.get("process")
        match entry["kind"]:
            case "start":
                self.hosts[process] = entry["host"]
            case "kill" | "exit":
                self.hosts.pop(process, None)
            case "stop":
                self.stopped.add(process)
            case "resume":
                self.stopped.discard(process)
            case "links":
                # a connection needs both directions; a link that only loses some packets hides nobody
                self._cut = {frozenset((a, b)) for a, b, percent in entry["losses"] if percent == 100}
            case "view":
                self._node_ids[process] = entry["cluster"], entry["me"]
                if entry["version"] >= self._views.get(entry["cluster"], entry)["version"]:
                    self._views[entry["cluster"]] = entry

    def members(self, cluster):
        """Return the living processes that are in the cluster's newest view and have not moved on."""
        node_ids = self._views[cluster]["members"].values() if cluster in self._views else ()
        wanted = {(cluster, node_id) for node_id in node_ids}
        return {process for process in self.hosts if self._node_ids.get(process) in wanted}

    def count_members(self, cluster):
        return len(self._views[cluster]["members"]) if cluster in self._views else 0

    def is_linked(self, one, other):
        return frozenset((self.hosts[one], self.hosts[other])) not in self._cut
