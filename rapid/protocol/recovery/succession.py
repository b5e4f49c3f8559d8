"""Notices by which a forced cluster tells the members of other clusters which ones it replaces."""

from collections.abc import Hashable

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.acceptance import VERSIONS_AHEAD
from rapid.protocol.context import Context
from rapid.protocol.messages import NewClusterForced

INTRODUCTIONS = 5
"""How many notices a cluster of unknown origin receives: it may be a sibling, forced by another operator."""
UNKNOWN_LIMIT = 16
NOTICE_PAUSE = 0.25
"""The least time between two notices to one peer, in probe timeouts."""
NOTICES_LIMIT = 1024
"""How many peers are notified within that pause."""


class Succession:
    """Sends and checks the notices by which a forced cluster announces which clusters it replaces.

    ``replaced_version`` is the last version of the replaced cluster, or 0.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._notified: dict[Endpoint, float] = {}
        self._introductions = BoundedDict[ClusterId, int](UNKNOWN_LIMIT)
        self.replaced_version = 0

    def announce(self, peer: Endpoint, theirs: ClusterId, now: float, token: Hashable | None = None) -> None:
        """Tell a member of cluster ``theirs`` that this cluster was forced, if it may replace that one."""
        context, view = self._context, self._context.configuration
        # a stranger must not make this process connect anywhere
        if view is None or not context.lineage.ids or (token is None and not context.is_known(peer)):
            return
        succeeds, introductions = context.lineage.succeeds(theirs), self._introductions.get(theirs, 0)
        if succeeds or (succeeds is None and introductions >= INTRODUCTIONS) or not self._is_due(peer, now):
            return
        self._introductions[theirs] = introductions + 1
        *earlier, replaced = context.lineage.ids
        notice = NewClusterForced(context.me, replaced, self.replaced_version, view, tuple(earlier))
        context.outbox.answer(token, peer, notice)

    def is_unrelated(self, theirs: ClusterId) -> bool:
        """Return whether to stop telling cluster ``theirs`` that an operator has forced this cluster.

        True if it was told often enough, or if this cluster was not forced.
        """
        return self._introductions.get(theirs, 0) >= INTRODUCTIONS or not self._context.lineage.ids

    def accepts(self, notice: NewClusterForced, view: Configuration, now: float) -> bool:
        """Return whether the cluster of a notice replaces this member's own."""
        context, theirs = self._context, notice.configuration
        if theirs.cluster_id == view.cluster_id:
            context.stats["late_new_clusters"] += 1
            return False
        if (problem := _contradiction(notice, view)) is not None:
            context.outbox.reject(problem, notice.sender)
            return False
        predecessors = (*notice.predecessors, notice.cluster_id)
        succeeds = context.lineage.compare(view.cluster_id, theirs.cluster_id, predecessors)
        if succeeds is None:
            context.outbox.reject("unrelated_new_cluster", notice.sender)
        elif not succeeds:
            self.announce(notice.sender, theirs.cluster_id, now)
        return bool(succeeds)

    def _is_due(self, peer: Endpoint, now: float) -> bool:
        notified, before = self._notified, now - NOTICE_PAUSE * self._context.settings.probe_timeout
        while notified and notified[first := next(iter(notified))] <= before:
            del notified[first]
        if peer in notified or len(notified) >= NOTICES_LIMIT:
            return False
        notified[peer] = now
        return True


def _contradiction(notice: NewClusterForced, view: Configuration) -> str | None:
    """Return why a notice is not plausible, as the name of a counter; None when it is."""
    theirs = notice.configuration
    if theirs.version <= notice.version:
        return "new_cluster_goes_back"
    if theirs.version > view.version + VERSIONS_AHEAD:
        return "implausible_version"
    replaces_mine = (notice.cluster_id, notice.version) == (view.cluster_id, view.version)
    if replaces_mine and theirs.version == view.version + 1 and not all(map(view.takes_part, theirs.members)):
        return "new_cluster_with_strangers"
    return None
