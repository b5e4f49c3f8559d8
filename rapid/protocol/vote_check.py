"""Finds out whether the cluster needs the vote of a member whose leave is overdue."""

from collections.abc import Collection
from math import inf

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.epoch.audience import gossip_neighbours
from rapid.protocol.messages import ProbeAck

FEW = 0.125
"""The fraction of many voters that may give up their leaves together."""


class VoteCheck:
    """Probes the other voters, to find out whether they need this leaving member's vote for a quorum.

    In a cluster too large for a full mesh, it probes only this voter's subjects, as a sample. Any other voter
    would need a new connection, just when overload may be the cause of the delay.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._answered_at: dict[Endpoint, float] = {}
        self._asked_since: dict[Endpoint, float] = {}

    def probe(self, view: Configuration, now: float) -> None:
        self._asked_since = {voter: self._asked_since.get(voter, now) for voter in self._list_asked(view)}
        for endpoint in self._asked_since:
            voter = view.participant(endpoint)
            assert voter is not None, "voters are members or seats"
            self._context.probe(voter)

    def on_ack(self, view: Configuration, ack: ProbeAck, now: float) -> None:
        if (
            ack.size
            and ack.cluster_id == view.cluster_id
            and view.takes_part(Member(ack.sender, ack.node_id))
        ):
            self._answered_at[ack.sender] = now

    def list_silent(self, view: Configuration, since: float) -> list[Endpoint]:
        """Return the probed voters that have not answered since that time."""
        return [voter for voter in self._list_asked(view) if self._answered_at.get(voter, -inf) < since]

    def can_agree(self, view: Configuration, now: float) -> bool:
        """Return whether this voter and those that have answered lately may be a majority."""
        timeout = 2 * self._context.delays.answer_timeout(now)
        unheard = self.list_silent(view, now - max(timeout, self._context.settings.leave_timeout))
        # a new view may bring other voters to probe, which need their time to answer
        silent = sum(self._asked_since.get(voter, now) <= now - timeout for voter in unheard)
        if self._is_sample(view):
            return silent < len(self._list_asked(view))
        return view.voter_count - silent >= classic_quorum(view.voter_count)

    def is_spare(self, view: Configuration, leaving: Collection[Endpoint], since: float) -> bool:
        """Return whether the quorum can easily do without this leaving voter: few others leave or are silent.

        Always False in a cluster so small that all voters are probed. This voter must be among the reported
        ``leaving`` members itself; otherwise it may not know of the other leavers either.
        """
        if not self._is_sample(view) or self._context.me not in leaving:
            return False
        return (
            len(self.list_silent(view, since)) <= 1 and view.count_voters(leaving) <= FEW * view.voter_count
        )

    def _list_asked(self, view: Configuration) -> list[Endpoint]:
        me = self._context.me
        voters, _ = gossip_neighbours(view, me, self._context.settings.full_mesh_limit)
        return [voter for voter in dict.fromkeys(voters) if voter != me]

    def _is_sample(self, view: Configuration) -> bool:
        return len(self._list_asked(view)) < view.voter_count - 1
