"""The clusters that operators have replaced by force."""

from collections.abc import Iterable

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import ClusterId

PREDECESSORS_LIMIT = 16
"""How many predecessors of a cluster are kept, the latest ones."""
RELATIVES_LIMIT = 64
"""How many clusters of the same origin are remembered."""


class Lineage:
    """Records which clusters this member's cluster has replaced by force, and which have replaced it."""

    def __init__(self) -> None:
        self.ids: tuple[ClusterId, ...] = ()
        """The predecessors, the latest last."""
        self._succeeds = BoundedDict[ClusterId, bool](RELATIVES_LIMIT)

    def enter(self, cluster_id: ClusterId, predecessors: Iterable[ClusterId]) -> None:
        """Record the predecessors of the cluster that this member enters, and forget unrelated clusters."""
        replaced = [known for known, succeeds in self._succeeds.items() if not succeeds]
        inherits = self.succeeds(cluster_id)
        self.ids = tuple(dict.fromkeys(predecessors))[-PREDECESSORS_LIMIT:]
        self._succeeds.clear()
        for known in (*replaced, *self.ids) if inherits else self.ids:
            self._succeeds[known] = False

    def succeeds(self, theirs: ClusterId) -> bool | None:
        """Return True if cluster ``theirs`` replaces this one, False for the reverse, None if unknown."""
        return self._succeeds.get(theirs)

    def replaced(self, cluster_id: ClusterId) -> bool:
        """Return whether that cluster is known to be replaced."""
        return self._succeeds.get(cluster_id) is False

    def compare(self, mine: ClusterId, theirs: ClusterId, predecessors: tuple[ClusterId, ...]) -> bool | None:
        """Record another cluster's predecessors, and return whether it replaces this one; None if unrelated.

        When two operators have forced a cluster each, the one with the lower id replaces the other, whatever
        has replaced either of them since. So all members agree when they compare the same two clusters.
        """
        ours, others = (*self.ids, mine), (*predecessors, theirs)
        common = next((cluster_id for cluster_id in reversed(ours) if cluster_id in others), None)
        if common is not None and mine != theirs:
            here, there = ours.index(common) + 1, others.index(common) + 1
            self._succeeds[theirs] = here == len(ours) or (there < len(others) and others[there] < ours[here])
        return self.succeeds(theirs)
