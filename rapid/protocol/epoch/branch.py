"""Carries a planned change with three messages for each member: the proposal, the votes and the decision.

The proposal descends a spanning tree. Each member waits for its children's votes, and answers its parent
once, on the connection of the proposal. The decision descends the same tree.

Each message has a single route, so both ends watch it. A parent tells the decision to the children of a child
that has not answered. A member that waits too long for the decision probes a subject, whose answer shows
whether there is a new view.
"""

from collections.abc import Hashable, Sequence
from math import inf

from rapid.consensus.statements import Vote
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.tree import find_branch
from rapid.protocol.gossip import Gossip, GossipEntry
from rapid.protocol.messages import Decided

STALL_WINDOWS = 2
"""How many ``batch_idle_window`` a planned change may go without progress."""
ROUND_TRIPS = 4
"""The round trips that are added to that time, for the way down the tree and back."""
SLOWER_CHILD = 3
"""How many times as long as the agreement took a child may take to answer. That time shows the load."""


def is_planned(cut: Cut) -> bool:
    """Return whether a cut has only joins, leaves, updates and writes. An epoch reset follows failures."""
    return cut.size > 0 and all(removal.left for removal in cut.removed)


def measure_stall(context: Context, now: float) -> float:
    """Return the seconds without progress after which a planned change takes further routes."""
    delays, usual = context.delays, STALL_WINDOWS * context.settings.batch_idle_window
    return usual * delays.patience(now) + delays.gossip_pause(now) + ROUND_TRIPS * delays.latency


class Branch:
    """This member's place in the tree, from the proposal's arrival on the connection ``token``."""

    def __init__(
        self, context: Context, view: Configuration, gossip: Gossip, token: Hashable | None, now: float
    ) -> None:
        self._context = context
        self._view = view
        self._gossip = gossip
        self._token = token
        self.parent, self.children = find_branch(view, context.me)
        self.informed: Sequence[Endpoint] = ()
        """The children, once they were sent the proposal."""
        self.votes: list[Vote] = []
        self._sent = 0
        """How many of the votes the parent has."""
        self._has_answered = self.parent is None
        self._unheard = {context.me, *self.children}
        self._began = now
        self._answer_at = inf
        self._overdue_at = now + measure_stall(context, now)

    @property
    def due(self) -> float:
        return min(self._answer_at, self._overdue_at)

    def pass_on(self, entries: Sequence[GossipEntry]) -> None:
        """Send the children the proposal and its alerts."""
        self._gossip.send_collected(entries, self.children)
        self.informed = self.children

    def awaits(self, member: Endpoint) -> bool:
        """Return whether this is a child that was sent the proposal, and has not answered."""
        return member in self.informed and member in self._unheard

    def on_heard(self, member: Endpoint, now: float) -> None:
        """Stop waiting for a child, or for this member's own vote."""
        self._unheard.discard(member)
        if not self._unheard and self._answer_at < inf:
            self._answer_at = now

    def add(self, vote: Vote, source: Endpoint | None, now: float) -> None:
        """Hold a vote until all children have answered. A silent one delays it only briefly."""
        self.votes.append(vote)
        if self.parent is not None:
            delays = self._context.delays
            wait = self._context.settings.join_idle_window + delays.lag(now) + 2 * delays.latency
            self._answer_at = min(self._answer_at, now + wait)
        self.on_heard(source or self._context.me, now)

    def wake(self, now: float) -> bool:
        """Answer the parent if that is due. Return True, once, when the decision is overdue."""
        if now >= self._answer_at:
            self._answer()
        if now < self._overdue_at:
            return False
        self._overdue_at = self._began + measure_stall(self._context, now)  # the lag may have grown
        if now < self._overdue_at:
            return False
        self._overdue_at = inf
        others = (one for one in self._view.subjects(self._context.me) if one not in self.children)
        if self.parent is not None and (informant := self._view.member(next(others, self.parent))):
            self._context.probe(informant)
        return True

    def close(self, cut: Cut, now: float) -> Bypass | None:
        """Answer the parent at the decision, if it has no answer yet. Return the wait for the children."""
        if not self._has_answered:
            self._answer()
        # a leaver has just been heard from, and the next view refuses its late answer
        leavers = {removal.endpoint for removal in cut.removed}
        unheard = [child for child in self.children if self.awaits(child) and child not in leavers]
        if not unheard:
            return None
        context = self._context
        wait = context.settings.join_idle_window + SLOWER_CHILD * (now - self._began)
        return Bypass(context, self._view, cut, unheard, now + wait + context.delays.gossip_pause(now))

    def _answer(self) -> None:
        assert self.parent is not None, "the root answers nobody"
        batch = self._gossip.build_collected(self.votes[self._sent :])
        self._context.outbox.answer(self._token, self.parent, batch)
        self._sent, self._answer_at, self._has_answered = len(self.votes), inf, True


class Bypass:
    """Sends a decision past the children that have not answered by ``due``. It outlives its epoch."""

    def __init__(
        self, context: Context, view: Configuration, cut: Cut, unheard: list[Endpoint], due: float
    ) -> None:
        self._context = context
        self._view = view
        self._cut = cut
        self._unheard = unheard
        self.due = due

    def on_heard(self, child: Endpoint, version: int) -> None:
        """Record a child's late gossip about this ``version``."""
        if version >= self._view.version and child in self._unheard:
            self._unheard.remove(child)

    def send(self) -> None:
        """Send the decision to the children of each silent child, and to itself, whose stream may be lost."""
        context, view = self._context, self._view
        decided = Decided(context.me, view.cluster_id, view.version, self._cut.digest, self._cut)
        for child in self._unheard:
            for member in child, *find_branch(view, child)[1]:
                context.outbox.send(member, decided)
