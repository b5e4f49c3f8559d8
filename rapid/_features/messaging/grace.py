"""Limits how long a member's normal exits from ``rapid.messages`` wait for running calls."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rapid._member.runtime.services import Services

CALL_GRACE = 10.0
"""Seconds from the start of a call for which a normal exit waits for it: its caller's default timeout."""


class Grace:
    """One wait for all contexts that exit in turn.

    An outer context accepts calls while an inner one waits. Their waits would add up, and a supervisor would
    kill the process before its hand-off.
    """

    def __init__(self, services: Services) -> None:
        self._began = -inf

    def find_end(self, call_began: float, now: float) -> float:
        """Return until when an exit that begins ``now`` waits for a call."""
        # after the shared wait, each outer context still gives its handlers 2 s, so the exits go on longer
        if now > self._began + 2 * CALL_GRACE:
            self._began = now
        return min(call_began, self._began) + CALL_GRACE
