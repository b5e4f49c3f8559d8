"""Which joiners fit the protocol level of a cluster."""

from __future__ import annotations

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import (
    LEVEL_AGREED_VALUES,
    LEVEL_NON_VOTERS,
    LEVEL_PACKED_OFFERS,
    Member,
)


def level_conflict(view: Configuration, joiner: Member) -> str | None:
    """Return the reason why the joiner's protocol level prevents it from joining, or None."""
    if view.has_seat(joiner):
        return None  # an upgraded voter keeps its node id
    if joiner.node_id.level < LEVEL_NON_VOTERS and view.has_non_voters:
        return (
            f"it speaks level {joiner.node_id.level} of the protocol, and this cluster has members that "
            f"do not vote, which needs level {LEVEL_NON_VOTERS}; install a newer version there"
        )
    if joiner.node_id.level < LEVEL_AGREED_VALUES and view.values:
        return (
            f"it speaks level {joiner.node_id.level} of the protocol, and this cluster keeps schedules "
            f"or placement plans, which needs level {LEVEL_AGREED_VALUES}; install a newer version there"
        )
    if joiner.node_id.level < LEVEL_PACKED_OFFERS and view.has_packed_offers:
        return (
            f"it speaks level {joiner.node_id.level} of the protocol, and this cluster has members with very"
            f" many open contexts, which needs level {LEVEL_PACKED_OFFERS}; install a newer version there"
        )
    if not joiner.votes and view.level < LEVEL_NON_VOTERS:
        return (
            f"it does not vote, which needs level {LEVEL_NON_VOTERS} of the protocol, and some members speak "
            f"level {view.level}; install a newer version there first"
        )
    return None
