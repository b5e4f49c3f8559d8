"""When a lease may last have passed from this member to a former one: the rule **Recall** of the proof.

A failed member has usually asked for no lease since its failure, so most of its lease has expired when it is
removed. No single member knows that, because any voter may be a keeper and any member a relay. But a lease
travels from the voters to its holder, and each step answers a message. If one of those voters is still a
member, some present member has passed the lease to a former one. So each member recalls when it last heard
from the members that are gone, and the keeper takes the latest of all these times.

This decides only when a version is settled. It changes nothing about who gets a lease, or how.
"""

from math import inf

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint


class Recall:
    """One process's record of the lease messages of other members (docs/internals/ownership.md)."""

    def __init__(self) -> None:
        self.latest: float = -inf
        """No former member's lease that this process must account for is counted from a later time."""
        self._view: Configuration | None = None
        self._heard_at: dict[Endpoint, float] = {}
        self._lost_votes = 0
        """How often a voter was removed or gave up its vote, in the cuts that this process has seen."""
        self._ended_at: dict[int, float] = {}
        """When earlier versions ended, by the count of lost votes at which a majority may be gone."""

    def hear(self, sender: Endpoint, now: float) -> None:
        """Record a lease message about the current version."""
        self._heard_at[sender] = now

    def follow(self, view: Configuration, cut: Cut | None, now: float) -> None:
        """Account for the members that a new version lacks. ``cut`` is None if versions were skipped."""
        last, self._view = self._view, view
        if last is None or cut is None:
            self.latest, self._heard_at, self._ended_at = now, {}, {}
            return
        # a seat may be a keeper, and is not asked what it recalls
        gone = [one.endpoint for one in cut.removed] + [seat.endpoint for seat in last.seats]
        heard = [self._heard_at.pop(one, -inf) for one in gone]
        self.latest = max(self.latest, *heard, self._count_lost_votes(last, cut, now))

    def _count_lost_votes(self, last: Configuration, cut: Cut, now: float) -> float:
        """Return the end of the newest version whose former voters may have granted a lease by themselves."""
        self._ended_at[self._lost_votes + classic_quorum(last.voter_count) - len(last.seats)] = now
        resigned = [member.endpoint for member in cut.updated if not member.votes]
        self._lost_votes += last.count_voters([one.endpoint for one in cut.removed] + resigned)
        reached = [count for count in self._ended_at if count <= self._lost_votes]
        return max(map(self._ended_at.pop, reached), default=-inf)
