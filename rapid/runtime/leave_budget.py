"""The time for a member's way out, and its division between the hand-off and the leave."""

from __future__ import annotations

from logging import WARNING
from math import inf
from typing import NamedTuple

from rapid.log import log
from rapid.settings import Settings, is_given

NOT_LEFT = "the others count it as failed, and lose their quorum if half of the voters have failed"


class Budget(NamedTuple):
    """Seconds from now. The default limits nothing, so each step has only its own timeout."""

    timeout: float = inf
    """When the member gives up."""
    limit: float = inf
    """When it gives up even if the others need its vote, or its lease has delayed the request."""
    reserve: float = inf
    """The time for the leave that the hand-off cannot use up."""

    @classmethod
    def for_exit(cls, settings: Settings, longest_leave: float, lease: float = 0.0) -> Budget:
        """Return the budget of an urgent exit, which also waits for a ``lease`` to expire."""
        timeout = settings.exit_timeout + lease
        reserve = min(settings.exit_timeout / 2, settings.lease + settings.probe_interval)
        limit = timeout if is_given(settings, "exit_timeout") else max(timeout, longest_leave)
        return cls(timeout, limit, reserve)

    @property
    def handoff(self) -> float:
        """When work that has not been handed off is cancelled."""
        return inf if self.limit == inf else min(self.timeout, self.limit - self.reserve)

    def spend(self, seconds: float) -> Budget:
        """Return the rest of the budget after a hand-off of this duration."""
        timeout, limit = (max(self.reserve, total - seconds) for total in (self.timeout, self.limit))
        return Budget(timeout, limit, self.reserve)


def report_failed_leave(reason: str) -> None:
    """Warn of a member that has ended without the others' agreement."""
    log.report(WARNING, "the departure was not agreed on in time", reason=reason, consequence=NOT_LEFT)
