"""Node ids that a test can name."""

from random import Random

from rapid.overlay.member import NodeId

_FREE = 10
"""The bytes before those that encode the level, and whether the process has a state file."""
_TAIL = NodeId.draw(Random(0))[_FREE:]


def id_of(name: int | str) -> NodeId:
    """Return the id of a process without a state file. Ids are in the order of their numbers or texts."""
    head = name.to_bytes(_FREE) if isinstance(name, int) else name.encode().ljust(_FREE)
    assert len(head) == _FREE, "the name is too long"
    return NodeId(head + _TAIL)
