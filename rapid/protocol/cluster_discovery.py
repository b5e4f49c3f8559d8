"""Finds other clusters: probes seeds outside the view."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from random import Random

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.context import Context
from rapid.protocol.outputs import Discover, OtherClusterFound
from rapid.settings import Settings

FULL_RATE_SIZE = 20
"""With more members than this, each looks the seeds up less often."""
PROBES_PER_TIMEOUT = 4
"""How many probes the members together send to seeds outside the view in one ``probe_timeout``, and each of
them one at most.

So a seed that restarts mostly learns of its cluster before it forms another one.
"""
REMEMBERED = 16
"""How many other clusters are remembered."""
SETTLING_TIME = 4
"""How long after joining a member still moves to a larger cluster, in ``seed_probe_interval``."""
MAX_BACKOFF = 64
"""The longest pause between attempts to merge, in ``seed_probe_interval``."""


@dataclass(frozen=True, slots=True)
class ClusterSummary:
    """A cluster as one of its members describes it."""

    cluster_id: ClusterId
    size: int
    failing: int
    quorum_lost: bool
    recent: bool = False
    """Whether it was founded a short while ago."""

    @property
    def living(self) -> int:
        """The number of members that do not seem to have failed."""
        return max(0, self.size - self.failing)

    def yields_to(self, other: ClusterSummary) -> bool:
        """Whether the members of this cluster have to merge into the other one.

        A cluster without a quorum can admit nobody, so it yields to any cluster with one. Otherwise the
        cluster with fewer living members yields. Of equal ones the one with the higher id does. So at most
        one of two clusters yields to the other.
        """
        if other.quorum_lost or other.cluster_id == self.cluster_id:
            return False
        if self.quorum_lost or self.living != other.living:
            return self.quorum_lost or self.living < other.living
        return self.cluster_id > other.cluster_id


@dataclass(slots=True)
class _Tried:
    """A cluster that did not admit this process, or that it has left for another."""

    until: float = -inf
    pause: float = 0.0


class ClusterDiscovery:
    """Probes the seeds that are not in the view. ``due`` is the next time to :meth:`wake`.

    The application is notified once of each other cluster that lasts, and once more when this member merges
    into it. With ``merges`` this member tries to merge into clusters to which its own yields. After a failed
    attempt, and before it returns to a cluster that it has left, it waits longer each time.

    Without ``merges`` a member does so only when it is alone in its cluster, or has just joined it. A seed
    that restarts may have founded that cluster because it could not reach the others. More processes may have
    restarted with it than were left. So a recent cluster yields to an older one, whatever the sizes are, and
    with ``merges`` too. The seed may begin to move at the last moment, and the others find its cluster only
    when it is there. So they follow a seed of their own cluster for twice as long.

    ``pinned``: this process never moves, since it may join only one cluster.
    """

    def __init__(
        self,
        context: Context,
        *,
        merges: bool,
        pinned: bool = False,
    ) -> None:
        self._context = context
        self._settings = context.settings
        self._rng = context.rng
        self._outbox = context.outbox
        self._merges = merges
        self._pinned = pinned
        self._settled_at = -inf
        """When this process has been a member for long enough to stay."""
        self._early_seeds: set[Endpoint] = set()
        """The seeds that were in its cluster before that time."""
        self._notified: dict[ClusterId, None] = {}
        self._found_alone: dict[ClusterId, float] = {}
        """When a cluster was found that has only one member."""
        self._tried: dict[ClusterId, _Tried] = {}
        self._lookup_at = inf
        self.due = inf

    def enter(self, configuration: Configuration, now: float) -> None:
        """Begin to look seeds up, with the first view, and to probe those that are not in this one."""
        self._notified.pop(configuration.cluster_id, None)
        if not self._context.seeds:
            return
        if now < self._settled_at < inf:
            self._early_seeds.update(seed for seed in self._context.seeds if seed in configuration)
        if self._lookup_at == inf:
            self._lookup_at = now + seed_probe_pause(self._settings, configuration.size, self._rng)
        self.due = min(self.due, self._next_probe(configuration, now))

    def joined(self, now: float, *, recent: bool) -> None:
        """Take note that this process has just joined its cluster, or founded it."""
        self._settled_at = now + SETTLING_TIME * self._settings.seed_probe_interval
        self._early_seeds.clear()
        self._context.recent = recent
        self.due = min(self.due, self._settled_at)

    def returned(self, now: float) -> None:
        """Take note that this process has moved to an older cluster, and stays there like its members."""
        self._settled_at = now
        self._early_seeds.clear()

    def on_cluster_ended(self, now: float) -> None:
        """Take note that this member's cluster can never agree again: it moves to any that it finds."""
        if self._settled_at < inf:
            self._settled_at = inf
            if self._context.seeds:
                self.due = now

    def close(self) -> None:
        self.due = self._lookup_at = inf

    def wake(self, configuration: Configuration, every_seed: bool, now: float) -> None:
        """Probe a seed, and have the seeds looked up now and then.

        ``every_seed``: probe also seeds in the view, because the quorum is lost.
        """
        if now < self.due:
            return
        self._context.recent &= now < self._settled_at
        if now >= self._lookup_at:
            self._lookup_at = now + seed_probe_pause(self._settings, configuration.size, self._rng)
            self._outbox.put(Discover())
        self.due = self._next_probe(configuration, now, every_seed=every_seed)
        others = [seed for seed in self._context.seeds if seed != self._context.me]
        outside = [seed for seed in others if every_seed or seed not in configuration]
        if outside:
            self._outbox.stats["seeds_probed"] += 1
            self._context.probe_address(self._rng.choice(outside))

    def _next_probe(self, configuration: Configuration, now: float, *, every_seed: bool = False) -> float:
        """The time of the next probe; with all seeds in the view, of the next lookup."""
        if not every_seed and all(seed in configuration for seed in self._context.seeds):
            return self._lookup_at
        pause = self._settings.probe_timeout * max(1.0, configuration.size / PROBES_PER_TIMEOUT)
        return min(self._lookup_at, now + pause * (0.5 + self._rng.random()))

    def on_other_cluster(
        self,
        peer: Endpoint,
        theirs: ClusterSummary,
        mine: ClusterSummary,
        now: float,
        *,
        replaced: bool,
        as_seed: bool = False,
    ) -> bool:
        """Handle a member of another cluster; return whether to try to merge into that.

        ``replaced``: a forced cluster has replaced it, so no member joins it. ``as_seed``: this address is a
        seed of that member.
        """
        if not theirs.size:
            return False  # the process was evicted from that cluster
        may_move = not replaced and self._may_move(peer, mine, as_seed, now)
        if may_move and self.goes_to(theirs, mine) and self.may_try(theirs.cluster_id, now):
            return True
        if theirs.cluster_id not in self._notified and not self._may_end(theirs, now):
            self.notify(peer, theirs, merging=False)
        return False

    def _may_end(self, theirs: ClusterSummary, now: float) -> bool:
        """Whether its members may be about to move to this cluster, as restarted seeds do."""
        if theirs.recent or theirs.size > 1:
            return theirs.recent
        found_at = self._found_alone.setdefault(theirs.cluster_id, now)
        if len(self._found_alone) > REMEMBERED:
            del self._found_alone[next(iter(self._found_alone))]
        return now < found_at + self._settings.seed_probe_interval

    def _may_move(self, peer: Endpoint, mine: ClusterSummary, as_seed: bool, now: float) -> bool:
        """Whether this member may move to the cluster of this peer, if its own yields to that."""
        if self._merges:
            return True
        # any other cluster may belong to another service, even at the address of a former member
        related = as_seed or self._outbox.cluster_name or peer in self._context.seeds
        until = self._settled_at
        if peer in self._early_seeds:
            until += SETTLING_TIME * self._settings.seed_probe_interval
        return bool(related) and not self._pinned and (mine.size == 1 or now < until)

    def goes_to(self, theirs: ClusterSummary, mine: ClusterSummary) -> bool:
        """Whether this member's cluster yields to that one."""
        if not (mine.quorum_lost or theirs.quorum_lost) and mine.recent != theirs.recent:
            return mine.recent
        return mine.yields_to(theirs)

    def failed(self, peer: Endpoint, theirs: ClusterSummary, now: float) -> None:
        """Back off after a failed attempt to merge into that cluster."""
        self._back_off(theirs.cluster_id, now)
        if theirs.cluster_id not in self._notified:
            self.notify(peer, theirs, merging=False)

    def on_left(self, old: ClusterId, now: float) -> None:
        """Back off from the cluster that this process has left."""
        self._back_off(old, now)

    def notify(self, peer: Endpoint, theirs: ClusterSummary, *, merging: bool) -> None:
        """Notify the application of another cluster."""
        self._notified[theirs.cluster_id] = None
        if len(self._notified) > REMEMBERED:
            del self._notified[next(iter(self._notified))]
        self._outbox.stats["other_clusters_found"] += 1
        self._outbox.notify(OtherClusterFound(peer, str(theirs.cluster_id), theirs.size, merging))

    def may_try(self, cluster_id: ClusterId, now: float) -> bool:
        """Whether the backoff for that cluster is over."""
        tried = self._tried.get(cluster_id)
        return tried is None or now >= tried.until

    def _back_off(self, cluster_id: ClusterId, now: float) -> None:
        tried = self._tried.pop(cluster_id, None) or _Tried()
        interval = self._settings.seed_probe_interval
        tried.pause = min(2 * tried.pause or interval, MAX_BACKOFF * interval)
        tried.until = now + tried.pause * (0.5 + self._rng.random())
        self._tried[cluster_id] = tried
        if len(self._tried) > REMEMBERED:
            del self._tried[next(iter(self._tried))]


def seed_probe_pause(settings: Settings, size: int, rng: Random) -> float:
    """Seconds until a member of a cluster of this size looks the seeds up again, or probes a straggler."""
    return settings.seed_probe_interval * max(1.0, size / FULL_RATE_SIZE) * (0.5 + rng.random())


def own_summary(context: Context) -> ClusterSummary:
    """The summary of this member's own cluster."""
    mine = context.configuration
    assert mine is not None, "a member has a configuration"
    return ClusterSummary(mine.cluster_id, mine.size, context.failing, context.quorum_lost, context.recent)
