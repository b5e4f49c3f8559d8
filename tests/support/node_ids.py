"""Node ids that a test can name."""

from random import Random

from rapid.overlay.member import NodeId

_FREE = 10
"""The bytes before those that encode the level, and whether the process has a state file."""
_TAILS = [NodeId.draw(Random(0), durable=durable)[_FREE:] for durable in (False, True)]


def id_of(name: int | str, *, durable: bool = False) -> NodeId:
    """Return the id of a process of this release. Ids are in the order of their numbers or texts."""
    head = name.to_bytes(_FREE) if isinstance(name, int) else name.encode().ljust(_FREE)
    assert len(head) == _FREE, "the name is too long"
    return NodeId(head + _TAILS[durable])
