"""The status of a work context on one member."""

from dataclasses import dataclass

from rapid._base.values import named_in, public_value

SAMPLE = 100
"""The most items that a status names."""


@named_in("rapid")
@public_value
@dataclass(frozen=True, slots=True)
class WorkStatus:
    """The status of a singleton or a ``rapid.shards`` context on a member; see :attr:`rapid.Cluster.work`."""

    kind: str
    """``"shards"``, ``"singleton"`` or ``"locks"``. For locks, ``items`` and ``owned`` count this member's
    requests, and ``running`` the granted ones."""
    name: str
    """The name of the context."""
    items: int
    """The number of items in the whole cluster: 1 for a singleton."""
    owned: int
    """The number of items that the view assigns to this member."""
    running: int
    """The number of items that run on this member."""
    sample: tuple[str, ...]
    """The first 100 of the running items, as text."""
    unassigned: int
    """The number of items that the view assigns to no member."""
    failing: int
    """The number of items whose function has just failed on this member."""
    hung: bool
    """Whether the event loop of the context does not respond, or the job of a schedule does not end."""
