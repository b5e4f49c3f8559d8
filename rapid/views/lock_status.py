"""The status of a request for a lock."""

from dataclasses import dataclass

from rapid._base.values import named_in, public_value


@named_in("rapid")
@public_value
@dataclass(frozen=True, slots=True)
class LockStatus:
    """A lock that one member holds or awaits; see :meth:`rapid.Cluster.survey_locks`."""

    block: str
    """The name of the ``rapid.locks`` context."""
    name: str
    """The name of the lock."""
    limit: int
    """The maximum number of simultaneous holders that this request allows."""
    token: str | None
    """The text of the :class:`LockToken`; None while the request waits."""
    seconds: float
    """Seconds since the lock was acquired or, for a waiting request, since it was requested."""
