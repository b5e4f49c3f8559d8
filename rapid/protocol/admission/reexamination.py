"""Runs the application's health check for evicted processes, before they ask for admission again."""

from math import inf

from rapid._base.values import record
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.context import Context

SEQUENCE = -1
"""The sequence number of these health checks. No probe has it."""
APPLICANTS = 64
"""The most processes whose results are kept."""


@record
class _Result:
    passed: bool = False
    awaited_until: float = -inf
    """When the running check times out; -inf while none runs."""


class Reexamination:
    """Tells an evicted process whether it would pass this member's health check after its return.

    Admission cannot tell: a joiner is admitted by its future subjects, which may have no health check.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._results = BoundedDict[tuple[Endpoint, NodeId], _Result](APPLICANTS)

    def examine(self, applicant: Member, now: float) -> bool:
        """Begin a check unless one is running, and return whether the last one has passed."""
        key = applicant.endpoint, applicant.node_id
        result = self._results[key] = self._results.get(key) or _Result()
        if now >= result.awaited_until:
            result.passed &= result.awaited_until == -inf
            result.awaited_until = now + self._context.settings.probe_timeout
            self._context.request_health_check(applicant, SEQUENCE)
        return result.passed

    def on_health_checked(self, endpoint: Endpoint, node_id: NodeId, passed: bool) -> None:
        """Record the result of an evicted process's health check."""
        if (endpoint, node_id) in self._results:
            self._results[endpoint, node_id] = _Result(passed)
