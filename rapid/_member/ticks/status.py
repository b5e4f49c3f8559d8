"""The status of a schedule in its cluster."""

from dataclasses import dataclass
from datetime import datetime

from rapid._base.values import named_in, public_value
from rapid.overlay.member import Endpoint


@named_in("rapid")
@public_value
@dataclass(frozen=True, slots=True)
class ScheduleStatus:
    """The status of one schedule in the cluster; see :meth:`rapid.Cluster.schedules`."""

    name: str
    """The name of the schedule."""
    rule: str | None
    """The period, or the cron expression and its time zone. None if the record has no rule, as after a
    reset."""
    job: str | None
    """The module and the name of the function. None whenever ``rule`` is None."""
    done_until: datetime | None
    """Every tick up to this time has started or was missed. None if the record is damaged."""
    next_tick: datetime | None
    """The next tick from now on; None if this member cannot compute it."""
    members: int
    """The number of members that have entered the context."""
    running_on: Endpoint | None
    """The member on which the job runs at the moment."""
    hung: bool
    """Whether the running job has delayed later ticks for too long."""
    problem: str | None
    """A human-readable description of any problem that needs an operator's attention."""
