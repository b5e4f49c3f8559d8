"""The faults that a story has injected. They are the only excuses that the checks accept."""

from dataclasses import dataclass
from math import inf

HEALED_WITHIN = 10.0
"""Seconds after the repair of a partition at which one owner must remain."""


@dataclass
class Trouble:
    """A fault, from its injection until the cluster has recovered."""

    hosts: list[str]
    began: float
    ended: float = inf
    is_wide: bool = False
    """Whether it may take the quorum, and so concerns all members."""
    hides_until: float = -inf
    """Until when links were broken, so that a new cluster may not find the old one."""


class Troubles(list):
    def between(self, began, ended, hosts=None):
        """Return the faults within a time; with ``hosts``, only those that concern one of these."""
        return [
            trouble
            for trouble in self
            if trouble.began <= ended
            and began <= trouble.ended
            and (hosts is None or trouble.is_wide or any(host in hosts for host in trouble.hosts))
        ]

    def hid_clusters(self, began, ended):
        return any(one.began <= ended and began <= one.hides_until + HEALED_WITHIN for one in self)
