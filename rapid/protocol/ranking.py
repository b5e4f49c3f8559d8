"""The ranking of clusters, and the predicate for moving to a higher one."""

from typing import NamedTuple

from rapid.overlay.member import ClusterId
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.options import NodeOptions


class ClusterSummary(NamedTuple):
    """The facts by which clusters are ranked against each other, as a member sends them in probes."""

    cluster_id: ClusterId
    size: int
    failing: int = 0
    quorum_lost: bool = False
    recent: bool = False
    """Whether it has granted no lease since it was founded."""
    yields_to: ClusterId | None = None
    """The cluster because of which the sender has an embargo."""

    @classmethod
    def of(cls, message: Probe | ProbeAck) -> ClusterSummary:
        assert message.cluster_id is not None, "the sender is a member"
        rival = message.embargo and message.embargo.rival
        return cls(
            message.cluster_id,
            message.size,
            message.failing,
            message.quorum_lost,
            message.cluster_is_recent,
            rival,
        )

    def rank(self, is_successor: bool) -> tuple[bool, bool, bool, int]:
        return not self.quorum_lost, is_successor, not self.recent, max(0, self.size - self.failing)


def outranks(theirs: ClusterSummary, mine: ClusterSummary, succeeds: bool | None) -> bool:
    """Return whether another cluster ranks above this member's own. Of any two, exactly one does.

    The order is: has a quorum, replaces the other by force, is not recent, has more living members, has the
    lower id. ``succeeds`` is whether theirs replaces mine or the reverse, and None when neither does.
    """
    their_rank, my_rank = theirs.rank(succeeds is True), mine.rank(succeeds is False)
    return their_rank > my_rank if their_rank != my_rank else theirs.cluster_id < mine.cluster_id


def may_move(
    options: NodeOptions, mine: ClusterSummary, succeeds: bool | None, *, settled: bool, remembers: bool
) -> bool:
    """Return whether this member may leave its cluster for a related one that outranks it.

    A member is ``settled`` some time after it has joined, unless its cluster can never agree again. It
    ``remembers`` when it is a voter with a state file in a durable cluster.
    """
    if succeeds is not None:
        return options.rejoin
    if options.merge or options.cluster_id is not None:
        return bool(options.merge)
    if remembers and mine.quorum_lost:
        return False  # the other voters may return with their files at any time
    return (options.merge is None and bool(options.cluster_name)) or mine.size == 1 or not settled
