"""Carries out an operator's request to force a new cluster at a member."""

from __future__ import annotations

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId
from rapid.protocol.context import Context
from rapid.protocol.force.force_new_cluster import ForceNewCluster
from rapid.protocol.force.succession import Succession
from rapid.protocol.messages import ProbeAck
from rapid.protocol.outputs import ForceNewClusterRejected


class Forcing:
    """Asks the other members, and founds the new cluster or rejects the request.

    ``question`` is the present one. The inputs return the new cluster once it is founded.
    """

    def __init__(self, context: Context, succession: Succession) -> None:
        self._context = context
        self._succession = succession
        self.question: ForceNewCluster | None = None

    @property
    def is_asked_for(self) -> bool:
        """Whether an operator waits for the result."""
        return self.question is not None and self.question.asked_for

    def start(self, mine: Configuration, now: float) -> None:
        """Begin an operator's request."""
        if not self.is_asked_for:
            self.question = ForceNewCluster(self._context.member, mine, self._context.settings, now)
            self.wake(now)  # to ask; nobody has answered yet, so it founds no cluster

    def start_again(self, founded: Configuration, now: float) -> None:
        """Ask the members of a forced cluster once more, because too few have followed to reach a quorum."""
        if self.question is None:
            self._context.stats["new_clusters_forced_again"] += 1
            self.question = ForceNewCluster(
                self._context.member, founded, self._context.settings, now, asked_for=False
            )

    def answered(self, ack: ProbeAck) -> None:
        """Take note of a member's answer."""
        if self.question is not None:
            self.question.answered(ack.sender, ack.node_id, ack.cluster_id, ack.version)

    def wake(self, now: float) -> Configuration | None:
        """Ask silent members again; when the time is over, found the new cluster or reject the request."""
        question, context = self.question, self._context
        if question is None or now < question.due:
            return None
        if not question.over(context.lag.at(now), now):
            for member in question.ask(now):
                context.probe(member)
            return None
        self.question = None
        if (refusal := question.refusal()) is not None:
            self._reject(question, refusal)
            return None
        successor = question.outcome(ClusterId(context.rng.randbytes(ClusterId.SIZE)))
        notice = self._succession.forced(question.configuration, successor, now)
        for endpoint in successor.endpoints:
            if endpoint != context.me:
                context.outbox.send(endpoint, notice)
        return successor

    def installed(self, configuration: Configuration, now: float) -> None:
        """Ask the members of a configuration that was installed in the meantime."""
        if (question := self.question) is None:
            return
        self.question = question.again(configuration, now)
        if self.question is not None:
            return
        if configuration.cluster_id == question.configuration.cluster_id:
            reason = "the view kept changing while its members were asked: try again if the quorum stays lost"
        else:
            reason = f"{self._context.me} has joined cluster {configuration.cluster_id} in the meantime"
        self._reject(question, reason)

    def _reject(self, question: ForceNewCluster, reason: str) -> None:
        if question.asked_for:
            self._context.outbox.notify(ForceNewClusterRejected(reason))
