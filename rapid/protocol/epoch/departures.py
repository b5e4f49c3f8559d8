"""Keeps a voter's leave or demotion from costing the cluster its quorum."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from rapid.consensus.quorum import classic_quorum
from rapid.detection.backoff import backoff
from rapid.overlay.amendments import has_departing_voter
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint
from rapid.settings import Settings

FEW_STAYING = 6
"""With more staying voters, four would have to be dead unnoticed, so nobody waits for them."""


class Departures:
    """Delays a cut in which voters depart until a majority of the staying voters has been heard from.

    The departing voters help to agree on the cut, so the decision does not prove that. A staying voter that
    has failed is reported meanwhile, and the same cut removes it. ``due`` is the next time to :meth:`wake`.
    """

    def __init__(self, configuration: Configuration, me: Endpoint, settings: Settings) -> None:
        self._configuration = configuration
        self._me = me
        self._settings = settings
        self._heard: set[Endpoint] | None = None
        """The voters that were heard from since the first request; None before it."""
        self._awaited: list[Endpoint] = []
        self._repeats = 0
        self.due = inf

    def on_requested(self) -> None:
        """Record that a member has asked to leave or to be updated."""
        if self._heard is None:
            self._heard = {self._me}

    def on_heard(self, peer: Endpoint) -> bool:
        """Record a message from a member, and return whether a cut waits for it."""
        if self._heard is not None:
            self._heard.add(peer)
        return peer in self._awaited

    def permit(self, cut: Cut | None, now: float) -> bool:
        """Return whether to propose this cut now. None ends the wait."""
        self._awaited = [] if cut is None else self._find_awaited(cut)
        # mostly their own reports of the departure are on their way, and no probe is needed
        self.due = min(self.due, now + self._settings.gossip_interval) if self._awaited else inf
        return not self._awaited

    def wake(self, now: float) -> Sequence[Endpoint]:
        """Return the voters to probe now."""
        if now < self.due:
            return ()
        self.due = now + backoff(
            self._settings.probe_timeout / 2, self._repeats, self._settings.quorum_timeout
        )
        self._repeats += 1
        return self._awaited

    def _find_awaited(self, cut: Cut) -> list[Endpoint]:
        mine = self._configuration
        if not has_departing_voter(mine, cut):
            return []
        gone = {removal.endpoint for removal in cut.removed}
        gone.update(member.endpoint for member in cut.updated if not member.votes)
        if mine.voter_count - mine.count_voters(gone) > FEW_STAYING:
            return []
        staying = [voter for voter in mine.voters if voter not in gone]
        new = sum(one.votes and not mine.votes(one.endpoint) for one in (*cut.joined, *cut.updated))
        silent = [voter for voter in staying if voter not in (self._heard or (self._me,))]
        voters = len(staying) + new
        return silent if voters - len(silent) < classic_quorum(max(1, voters)) else []
