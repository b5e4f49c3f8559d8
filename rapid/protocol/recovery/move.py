"""A move: a member joins another cluster under a second node id, and then leaves its own."""

from dataclasses import replace
from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.join.join_attempt import JoinAttempt
from rapid.protocol.join.outcome import GaveUp, Outcome
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.messages import Snapshot
from rapid.protocol.ranking import ClusterSummary


class Move:
    """Tries to join the cluster ``target`` through ``contact``, for ``settings.join_timeout`` at most.

    The process stays a full member of its own cluster meanwhile, so a failed move costs nothing. ``failure``
    is the reason once it has failed, and ``arrival`` the view that has admitted it. ``due`` is the next time
    to :meth:`wake`.
    """

    def __init__(self, context: Context, contact: Endpoint, target: ClusterSummary, now: float) -> None:
        self._context = context
        self.contact = contact
        self.target = target
        self.failure: str | None = None
        self.arrival: Snapshot | None = None
        self._leave: LeaveProcedure | None = None
        self._repeat_at = inf
        self.attempt = JoinAttempt(
            context,
            replace(context.identity.preferred, node_id=context.identity.draw_node_id()),
            [contact],
            now,
            cluster_id=target.cluster_id,
            deadline=now + context.settings.join_timeout,
        )
        context.stats["merges_started"] += 1

    @property
    def member(self) -> Member:
        """This process, as the other cluster knows it."""
        return self.attempt.member

    @property
    def due(self) -> float:
        return self.attempt.due if self._leave is None else min(self._repeat_at, self._leave.due)

    def wake(self, view: Configuration, now: float) -> bool:
        """Handle expired timers; return whether to move now, without the agreement of the old cluster."""
        if self._leave is None:
            self.follow(self.attempt.wake(now))
            return False
        if now >= self._repeat_at:
            self._leave.announce(view, self._context.node_id)
            self._repeat_at = now + self._context.settings.probe_timeout
        return now >= self._leave.due or self._context.quorum_lost or view.size == 1

    def follow(self, outcome: Outcome | None) -> None:
        """Record the failure of the attempt to join, if ``outcome`` says that it has given up."""
        if outcome is not None and self.arrival is None:
            assert isinstance(outcome, GaveUp), "an attempt to join a cluster that exists founds none"
            self.failure = str(outcome.reason)

    def on_heard(self, peer: Endpoint, theirs: ClusterSummary, now: float) -> None:
        """Handle a peer's summary of its cluster. Any member of the target can admit this process."""
        if self.arrival is not None:
            return
        if theirs.cluster_id == self.target.cluster_id:
            self.target = theirs
            self.attempt.on_probed(peer, theirs.cluster_id, theirs.size, now)
        elif peer == self.contact:
            self.failure = f"{peer} has moved on to cluster {theirs.cluster_id}"

    def is_admitted_by(self, theirs: Configuration) -> bool:
        return theirs.cluster_id == self.target.cluster_id and theirs.takes_part(self.member)

    def arrive(self, snapshot: Snapshot, now: float) -> None:
        """Begin to leave the old cluster, now that the target has admitted this process.

        The old cluster agrees on the leave, and so keeps its quorum while many members move.
        """
        self.arrival = snapshot
        self._leave = LeaveProcedure(self._context, now, 2 * self._context.settings.probe_interval)
        self.on_installed(now)

    def on_installed(self, now: float) -> None:
        """Make the request to leave the old cluster due again now, because that cluster has a new view."""
        self._repeat_at = now
