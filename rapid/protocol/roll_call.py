"""A roll call: which processes answer at the addresses of a configuration."""

from collections.abc import Container

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.messages import ProbeAck


class RollCall:
    """Tracks which processes of a configuration still run, from their latest probe answers.

    A process is ``present`` in this configuration, ``ahead`` at a later version, or ``replaced`` when another
    process answers at its address or its end is proven otherwise. All others are silent: they may live
    behind a broken link, so only an operator may count them out.
    """

    def __init__(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self.present: set[Endpoint] = set()
        self.ahead: dict[Endpoint, int] = {}
        self.replaced: set[Endpoint] = set()
        """Only voters are recorded here."""

    def record(self, ack: ProbeAck) -> None:
        """Record from a probe answer whether its sender runs in this configuration or in a later one."""
        view, peer = self.configuration, ack.sender
        known = view.participant(peer)
        if known is None or known.node_id != ack.node_id:
            return
        self.present.discard(peer)
        self.ahead.pop(peer, None)
        if ack.cluster_id == view.cluster_id and ack.version > view.version:
            self.ahead[peer] = ack.version
        elif ack.cluster_id == view.cluster_id:
            self.present.add(peer)

    def replaces_voter(self, peer: Endpoint, node_id: NodeId | None) -> bool:
        """Return whether this process is another one than the voter at its address."""
        known = self.configuration.participant(peer)
        return known is not None and known.votes and node_id not in (None, known.node_id)

    def record_outsider(self, peer: Endpoint, node_id: NodeId | None) -> None:
        """Record the answer of a process that is not a member of this cluster."""
        if self.replaces_voter(peer, node_id):
            self.replaced.add(peer)

    def record_ended(self, node_ids: Container[NodeId]) -> None:
        """Record the voters among these processes, which have ended for good."""
        members = self.configuration.members
        self.replaced.update(one.endpoint for one in members if one.votes and one.node_id in node_ids)

    @property
    def answering_voters(self) -> int:
        return self.configuration.count_voters((*self.present, *self.ahead))

    @property
    def has_quorum(self) -> bool:
        """Whether a majority of the voters has answered from this configuration or a later one."""
        return self.answering_voters >= classic_quorum(self.configuration.voter_count)

    @property
    def has_ended(self) -> bool:
        """Whether so many voters have provably ended that the rest can never agree again."""
        voters = self.configuration.voter_count
        return len(self.replaced) > voters - classic_quorum(voters)
