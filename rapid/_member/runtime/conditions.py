"""The parts of a member's status that cannot be derived from its views and other published changes."""

from dataclasses import replace

from rapid.overlay.member import Endpoint
from rapid.protocol.events import Outranked, VotersMissing
from rapid.protocol.reasons import Reason
from rapid.views.status import MemberState, MemberStatus
from rapid.views.view import Change, Evicted, QuorumRestored, ViewChange, ViewGap


class Conditions:
    """The problems that the node, the watchdog and the features have found. Any thread may set one."""

    def __init__(self) -> None:
        self.is_client: bool = False
        self.clients: int = 0
        """The number of clients that follow this member."""
        self.hangs: dict[object, str] = {}
        """A description of each context whose event loop does not respond."""
        self.problems: dict[object, str] = {}
        """Descriptions of work that does not run as it should, although the member is ready."""
        self.stuck: str | None = None
        """The contexts that refuse calls because their handlers do not finish."""
        self.confirmed: bool = True
        """False after a restart from a state file, until a majority has answered."""
        self.outranked: Outranked = Outranked(None)
        self.missing: VotersMissing = VotersMissing((), 0)
        self.degraded: bool = False
        self.seats: tuple[Endpoint, ...] = ()
        self.unreachable: tuple[Endpoint, ...] = ()
        self.tls_warnings: tuple[str, ...] = ()
        self.blocked: Reason | None = None
        """Why this member's exclusive work or locks cannot proceed, although the member is healthy."""
        self.sick: str | None = None
        """Why the member fails its self-check."""
        self.health_check_differs: tuple[Endpoint, ...] = ()
        self.delay: Reason | None = None
        """Why the member has not joined yet, or was evicted."""
        self.founding_problem: str | None = None
        """Why no new cluster was founded after this member's cluster lost its voters, with a remedy."""
        self.admin_url: str | None = None
        """The URL of the member's admin page and commands, if it is known."""

    def follow(self, change: Change, *, confirmed: bool) -> None:
        """Clear the problems in the member's status, such as missing voters, that a membership change ends.

        ``confirmed`` is False for a view from the state file that no majority has confirmed yet.
        """
        match change:
            case ViewChange() | ViewGap():
                self.confirmed, self.missing = confirmed, VotersMissing((), 0)
            case QuorumRestored():
                self.confirmed = True
            case Evicted(rejoining=True):
                self.missing = VotersMissing((), 0)

    def add_to(self, found: MemberStatus) -> tuple[MemberStatus, Reason | None]:
        """Return ``found`` with these conditions added, and the value of which its ``reason`` is the text."""
        if not self.confirmed and found.state is MemberState.HEALTHY:
            found = replace(found, state=MemberState.QUORUM_LOST)
        found = replace(
            found,
            client=self.is_client,
            clients=self.clients,
            network_degraded=self.degraded,
            seats=self.seats,
            unreachable=self.unreachable,
            tls_warnings=self.tls_warnings,
            health_check_differs=self.health_check_differs,
        )
        reason = Reason(found.reason) if found.reason else None
        if found.state in (MemberState.JOINING, MemberState.EVICTED):
            reason = reason or self.delay
        if self.missing.voters:
            found, reason = replace(found, missing_voters=self.missing.voters), Reason(str(self.missing))
        if problem := self.founding_problem:
            reason = Reason(f"its cluster has ended, and none replaces it: {problem}")
        if (rival := self.outranked.rival) is not None:
            found, reason = replace(found, outranked_by=str(rival)), reason or Reason(str(self.outranked))
        if sick := self.sick:
            found, reason = replace(found, sick=sick), reason or Reason(f"it fails its self-check: {sick}")
        if (blocked := self.blocked) and found.state is MemberState.HEALTHY:
            found, reason = replace(found, work_blocked=True), reason or blocked
        if hangs := tuple(self.hangs.values()):
            found, reason = replace(found, hung=True), reason or Reason(hangs[0])
        if problems := tuple(filter(None, (self.stuck, *self.problems.values()))):
            reason = reason or Reason(problems[0])
        return (found if reason is None else replace(found, reason=str(reason))), reason
