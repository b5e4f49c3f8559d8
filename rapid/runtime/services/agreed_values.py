"""Reads and writes agreed values for the library's own features. It is not a public interface."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from rapid.errors import StateError
from rapid.overlay.agreed_values import DELETION, Value
from rapid.overlay.member import LEVEL_0_2, LEVEL_0_3, Endpoint, level_of
from rapid.runtime.services.environment import environment
from rapid.runtime.view_waits import wait_for_later_view
from rapid.views.view import View

if TYPE_CHECKING:
    from rapid.overlay.configuration import Configuration
    from rapid.protocol.node import Node


class ValueSource(Protocol):
    """The part of a :class:`rapid.Cluster` that a write needs."""

    @property
    def view(self) -> View: ...
    @property
    def _configuration(self) -> Configuration | None: ...

    async def wait_for(self, *, predicate: Callable[[View], bool]) -> View: ...
    def _call_node(self, action: Callable[[Node, float], None]) -> None: ...


def read_value(view: View, name: str) -> Value | None:
    """Return the value with this name in a view, or None when it was never written."""
    return view._values.get(name)


def values_refusal(view: View) -> str | None:
    """Return why no value can be written in this view, or None when one can."""
    older = [member.endpoint for member in view.members if member.node_id.level < LEVEL_0_2]
    if view.follows_offers or not older:  # members that were upgraded in place keep their node ids
        return None
    others = f" and {len(older) - 1} more" if len(older) > 1 else ""
    return f"all members must speak protocol level {LEVEL_0_2}: upgrade {older[0]}{others}"


async def compare_and_set(
    cluster: ValueSource, name: str, expected: Value | None, data: bytes | None
) -> Value | None:
    """Replace the value ``expected`` in one view change; None expects that the name is absent.

    ``data=None`` deletes the value. Waits while there is no quorum. A cancelled write may still be stored.

    Returns:
        The new value, once ``cluster.view`` shows it. None when the view has another value than these two:
        another write came first or, if this member skipped views, has replaced this one already.

    Raises:
        StateError: The member is closed, the view has a member of an older version, or a limit is exceeded.
    """
    nonce = DELETION if data is None else environment().random.randrange(DELETION)
    write = Value(name, 1 if expected is None else expected.revision + 1, data or b"", nonce)

    def is_decided(view: View) -> bool:
        if read_value(view, name) != expected:
            return True
        if write.deletes and (older := _find_older(cluster)) is not None:
            raise StateError(
                f"cannot delete {name[:80]!r}: all members must run 0.3.0 or later; upgrade {older}"
            )
        if (problem := values_refusal(view) or view._values.problem(write)) is not None:
            raise StateError(f"cannot store {name[:80]!r} in the cluster: {problem}")
        return False

    view = cluster.view
    if not is_decided(view):
        cluster._call_node(lambda node, now: node.write(write, expected, now))
        try:
            view = await wait_for_later_view(cluster, view, is_decided)
        finally:
            cluster._call_node(lambda node, now: node.withdraw_write(write))
    return write if read_value(view, name) == (None if write.deletes else write) else None


def _find_older(cluster: ValueSource) -> Endpoint | None:
    """Return a member or a seat that cannot delete values. Views do not show the levels."""
    mine = cluster._configuration
    everyone = () if mine is None else (*mine.members, *mine.seats)
    return next((member.endpoint for member in everyone if level_of(member) < LEVEL_0_3), None)
