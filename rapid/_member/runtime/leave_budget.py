"""The time that a stopping member has for its leave."""

from logging import WARNING
from math import inf
from typing import NamedTuple

from rapid._base.log import log
from rapid.settings import Settings

NOT_LEFT = "the others count it as failed, and lose their quorum if half of the voters have failed"


class Budget(NamedTuple):
    """The deadlines for a stopping member's leave, in seconds from now.

    By default there are none, and only the usual timeouts apply.
    """

    timeout: float = inf
    """When the member stops waiting for the others to agree on its leave."""
    limit: float = inf
    """When the member stops waiting even if the others need its vote, or its lease has delayed the leave."""
    handoff: float = inf
    """When work that has not been handed off is cancelled. Only a strict limit includes the hand-off."""

    @classmethod
    def for_exit(cls, settings: Settings, longest_leave: float, lease: float = 0.0) -> Budget:
        """Return the budget of an urgent exit, with ``lease`` extra seconds for a lease to expire."""
        timeout = settings.exit_timeout + lease
        if settings.stay_factor > 1:
            return cls(timeout, max(timeout + shortest_leave(settings), longest_leave))
        # the limit is strict, so the leave takes only a few round trips from the time of the drains
        return cls(timeout, timeout, timeout - min(settings.exit_timeout / 8, settings.probe_timeout / 2))

    def spend(self, seconds: float) -> Budget:
        """Return the rest of the budget after a hand-off of this duration."""
        spent = 0.0 if self.handoff == inf else min(seconds, self.handoff)
        return Budget(self.timeout - spent, self.limit - spent)


def shortest_leave(settings: Settings) -> float:
    """Return the minimum seconds that a member gets to leave the cluster, even when its stop is overdue."""
    return min(settings.exit_timeout / 2, settings.lease + settings.probe_interval)


def report_failed_leave(reason: str) -> None:
    """Warn of a member that has ended without the others' agreement."""
    log.report(WARNING, "the departure was not agreed on in time", reason=reason, consequence=NOT_LEFT)
