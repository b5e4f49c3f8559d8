"""Checks that each item has one owner at a time, in true time and across all clusters.

The check reads addresses, seeds, links and events, and none of the protocol's recovery state.
"""

from collections.abc import Callable
from itertools import combinations, product, starmap
from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.outputs import Event, Installed
from rapid.simulation.engine.process import Process
from rapid.simulation.links import HEALTHY
from rapid.simulation.world import World

HEALED_WITHIN = 10.0
"""Seconds after the end of a partition at which one owner must remain."""
LOOKING = 20
"""The number of members, from the start of a view, that are expected to look for another cluster."""
MET_AFTER = 3.0
"""The probe intervals for which a seed must connect two clusters before they count as having met."""
SAMPLE_INTERVAL = 0.1

type Item = tuple[int, str]
"""The number of a service, and the name of one of its items."""
type Worker = tuple[Process, ClusterId]
type Pair = frozenset[ClusterId]


class OneOwner:
    """Raises :class:`InvariantViolation` when an item has two workers, or a new owner has no newer token.

    The manual allows one exception: the workers are in two clusters that were hidden from each other within
    the last ``HEALED_WITHIN`` seconds. A forced cluster counts as hidden from its predecessor at first.
    Clusters that have met are not hidden just because one process stops. ``workers`` returns the current
    workers of all items.
    """

    def __init__(self, world: World, workers: Callable[[], dict[Item, list[Worker]]]) -> None:
        self._world = world
        self._workers = workers
        self._clusters: set[ClusterId] = set()
        self._hidden_at: dict[Pair, float] = {}
        self._unseeded_at: dict[Pair, float] = {}
        """For each pair of clusters, the last time at which no seed connected them."""
        self._met: dict[Pair, set[Process]] = {}
        """The members of two clusters when a seed last connected them, for as long as they stay in touch."""
        self._last: dict[tuple[Item, ClusterId], tuple[Process, int]] = {}
        self._is_sampling = False
        world.subscribe(self._on_event)

    def begins(self, process: Process, view: Configuration, item: Item, others: list[Worker]) -> None:
        """Check a process that starts an item in this view, against the item's other workers."""
        for other in others:
            if other[0] is not process:
                self._check(item, (process, view.cluster_id), other)
        owner, version = self._last.get((item, view.cluster_id), (process, 0))
        if owner is not process and view.version <= version:
            self._world.violated(
                "token", f"{process} begins {item[1]} in v{view.version}, after {owner} did in v{version}"
            )
        self._last[item, view.cluster_id] = process, view.version

    def _check(self, item: Item, one: Worker, other: Worker) -> None:
        hidden_at = self._hidden_at.get(frozenset((one[1], other[1])), -inf)
        if self._world.now > hidden_at + HEALED_WITHIN:
            where = "" if one[1] == other[1] else " in another cluster"
            self._world.violated("one owner", f"{one[0]} works on {item[1]} while {other[0]} does{where}")

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        if not isinstance(event, Installed) or event.configuration.cluster_id in self._clusters:
            return
        new = event.configuration.cluster_id
        if event.configuration.version > 1:  # only an operator's force begins with a higher version
            self._hidden_at |= {frozenset((new, old)): self._world.now for old in self._clusters}
        self._clusters.add(new)
        if len(self._clusters) > 1 and not self._is_sampling:
            self._is_sampling = True
            self._world.after(0.0, self._sample)

    def _sample(self) -> None:
        """Record which clusters are hidden from each other now, and check the work that goes on."""
        members: dict[ClusterId, list[Process]] = {cluster_id: [] for cluster_id in self._clusters}
        for process in self._world.live:
            if (view := process.membership) is not None:
                members[view.cluster_id].append(process)
        active = {cluster_id: _select_active(processes) for cluster_id, processes in members.items()}
        for one, other in combinations(members, 2):
            is_seeded = any(self._finds(*pair) for pair in product(active[one], active[other]))
            self._follow(frozenset((one, other)), {*members[one], *members[other]}, is_seeded=is_seeded)
        if sum(map(bool, members.values())) > 1:
            for item, workers in self._workers().items():
                for pair in combinations(workers, 2):
                    self._check(item, *pair)
        self._world.after(SAMPLE_INTERVAL, self._sample)

    def _follow(self, clusters: Pair, members: set[Process], *, is_seeded: bool) -> None:
        """Record whether two clusters have met, or are hidden from each other."""
        now = self._world.now
        if is_seeded:
            since = self._unseeded_at.setdefault(clusters, now)
            if now >= since + MET_AFTER * self._world.settings.probe_interval:
                self._met[clusters] = {process for process in members if not process.paused}
            return
        self._unseeded_at[clusters] = now
        met = self._met.get(clusters, set())
        running = [process for process in met & members if not process.paused]
        if (
            not met
            or len(running) < len(met) - 1
            or not all(starmap(self._reaches, combinations(running, 2)))
        ):
            self._met.pop(clusters, None)
            self._hidden_at[clusters] = now

    def _finds(self, one: Process, other: Process) -> bool:
        """Return whether either process can find the other through its seeds."""
        return self._reaches(one, other) and (_looks_at(one, other) or _looks_at(other, one))

    def _reaches(self, one: Process, other: Process) -> bool:
        if one.host.delay or other.host.delay:
            return False
        network, now = self._world.network, self._world.now
        links = network.between(one.host, other.host, now), network.between(other.host, one.host, now)
        return links == (HEALTHY, HEALTHY)


def _select_active(members: list[Process]) -> list[Process]:
    """Return a cluster's members that run and have a quorum, or all of its members if none does.

    These members decide whether two clusters can find each other. So neither a suspension nor a lost quorum
    hides a cluster, unless the rest of it keeps working out of reach.
    """
    return [process for process in members if not (process.paused or process.quorum_lost)] or members


def _looks_at(member: Process, seed: Process) -> bool:
    view = member.membership
    assert view is not None, "only members are compared"
    return seed.host.endpoint in member.seeds and member.host.endpoint in view.endpoints[:LOOKING]
