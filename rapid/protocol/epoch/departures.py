"""Keeps a voter's leave or demotion from costing the cluster its quorum.

The leaving voter keeps its state file until the decision, because its vote may still be needed. If the
remaining voters are not a majority of the previous ones, they could not reconstruct the decision from their
own votes. The leaving voter then keeps its file until another member has learned the decision.
"""

from collections.abc import Sequence
from math import inf

from rapid.consensus.quorum import classic_quorum, tolerance
from rapid.detection.backoff import backoff
from rapid.overlay.amendments import has_departing_voter, list_heirs
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint
from rapid.settings import Settings

SPARE = 1
"""How many more voters are probed first than must answer."""


class Departures:
    """Delays a cut in which voters depart until a majority of the staying voters has been heard from.

    The departing voters help to decide the cut, so the decision does not prove that the others form a quorum.
    If a staying voter has failed, it is reported during the wait, and the same cut removes it. ``due`` is the
    next time to :meth:`wake`.

    If no voter stays, the cut waits for the *heir* that it promotes. ``silent_heirs`` have missed a probe, so
    the next cut should choose another one.

    A probe of any voter but a subject needs a new connection. So if few voters depart, the subjects serve as
    a sample. Otherwise the first probes go to just enough further voters.
    """

    def __init__(self, configuration: Configuration, me: Endpoint, settings: Settings) -> None:
        self._first: list[Endpoint] = []
        """The voters to probe first, whose answers would be enough."""
        self._configuration = configuration
        self._me = me
        self._settings = settings
        self._heard: set[Endpoint] | None = None
        """The voters that were heard from since the last request; None before the first."""
        self._departing: set[Endpoint | None] = {None}
        self._awaited: list[Endpoint] = []
        self._heirs: Sequence[Endpoint] = ()
        self.silent_heirs: set[Endpoint] = set()
        self._removed: Sequence[Removal] = ()
        self._heard_since = inf
        self._repeats = 0
        self.due = inf

    def on_requested(self, departing: Endpoint | None = None) -> None:
        """Record a request to leave or to be updated, and start counting the voters' answers anew.

        Earlier answers do not prove that a quorum remains. A repeated request changes nothing.
        """
        if self._heard is None or departing not in self._departing:
            self._departing.add(departing)
            self._heard, self._heard_since, self._repeats, self.due = {self._me}, inf, 0, inf

    def on_heard(self, peer: Endpoint) -> bool:
        """Record that a member is alive, and return whether a delayed cut was waiting to hear from it."""
        if self._heard is not None:
            self._heard.add(peer)
        is_awaited = peer in self._awaited or peer in self.silent_heirs
        self.silent_heirs.discard(peer)
        return is_awaited

    def permit(self, cut: Cut | None, now: float) -> bool:
        """Return whether enough staying voters have answered to propose this cut now.

        If ``cut`` is None, stop waiting for their answers.
        """
        if self._heard is not None:
            self._heard_since = min(self._heard_since, now)
        if cut is not None:
            self._follow(cut, now)
        self._awaited = [] if cut is None else self._find_awaited(cut)
        if not self._awaited:
            self.due = inf
        elif self.due == inf:
            self.due = now
        return not self._awaited

    def pass_over_heirs(self, now: float) -> bool:
        """Add future voters that have missed a probe to ``silent_heirs``; return whether any is new."""
        if now < self.due or not self._repeats:
            return False
        silent = set(self._heirs).intersection(self._awaited) - self.silent_heirs
        self.silent_heirs |= silent
        return bool(silent)

    def wake(self, now: float) -> Sequence[Endpoint]:
        """Return the voters to probe now."""
        if now < self.due:
            return ()
        self.due = now + backoff(
            self._settings.probe_timeout / 2, self._repeats, self._settings.quorum_timeout
        )
        self._repeats += 1
        return self._first if self._repeats == 1 else self._awaited

    def _follow(self, cut: Cut, now: float) -> None:
        """Probe the voters again if the cut has changed after a long wait, in which they may have failed."""
        if cut.removed != self._removed and now > self._heard_since + self._settings.probe_timeout / 2:
            self._heard, self._heard_since, self._repeats, self.due = {self._me}, now, 0, now
        heirs = list_heirs(self._configuration, cut)
        if heirs != self._heirs and heirs:  # the new heir has not been probed yet
            self._repeats, self.due = 0, now
        self._removed, self._heirs = cut.removed, heirs

    def _find_awaited(self, cut: Cut) -> list[Endpoint]:
        view = self._configuration
        if not has_departing_voter(view, cut):
            return []
        gone = {removal.endpoint for removal in cut.removed}
        gone.update(member.endpoint for member in cut.updated if not member.votes)
        # a durable voter that this cut removes as failed still counts towards the size of the quorum
        seats = [seat.endpoint for seat in view.seats_after(cut)]
        heard, departing = self._heard or {self._me}, view.count_voters(gone)
        has_subjects = self._me in view and view.voter_count - len(view.seats) > 1
        neighbours = view.voting_subjects(self._me) if has_subjects else ()
        subjects = [one for one in dict.fromkeys(neighbours) if one not in gone]
        self._first = [one for one in subjects if one not in heard]
        has_sample = departing <= tolerance(view.voter_count) and 2 * len(subjects) > view.k and not seats
        if has_sample and departing * len(self._first) <= view.k - self._settings.h:  # as for H of K reports
            return []
        staying = [voter for voter in (*view.voters, *self._heirs) if voter in view and voter not in gone]
        silent = [voter for voter in (*staying, *seats) if voter not in heard]
        voters = view.voting_members_after(cut) + len(seats)
        missing = classic_quorum(max(1, voters)) - (voters - len(silent))
        if not has_sample:
            further = [voter for voter in silent if voter not in subjects]
            self._first += further[: max(0, missing + SPARE - len(self._first))]
        return silent if missing > 0 else []
