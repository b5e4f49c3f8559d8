"""Turns a member's changes into the callbacks of ``Cluster.watch``, even across skipped views."""

from collections.abc import Callable, Iterator
from typing import Any

from rapid._base.callables import require_function
from rapid.errors import SettingsError
from rapid.overlay.member import Endpoint, Member
from rapid.views.view import Change, View, ViewChange, ViewGap

type Call = tuple[Callable[[Any], object], object]
"""A callback and its argument."""


class Differences:
    """Turns views into calls of the callbacks of :meth:`rapid.Cluster.watch`.

    It remembers the members already reported to them. With ``plain``, async callbacks are refused.
    """

    def __init__(
        self,
        joined: Callable[[Member], object] | None,
        removed: Callable[[Member], object] | None,
        updated: Callable[[Member], object] | None,
        batch: Callable[[ViewChange], object] | None,
        *,
        plain: bool = False,
    ) -> None:
        given = {"joined": joined, "removed": removed, "updated": updated, "batch": batch}
        if all(callback is None for callback in given.values()):
            raise SettingsError("joined", "no callback was given; pass joined, removed, updated or batch")
        for field, callback in given.items():
            if callback is not None:
                takes = "a ViewChange" if field == "batch" else "a member"
                require_function(field, callback, 1, f"a function that takes {takes}", plain=plain)
        self._joined, self._removed, self._updated, self._batch = joined, removed, updated, batch
        self._view: View | None = None
        self._known: dict[Endpoint, Member] = {}
        """Each member as the callbacks last received it."""

    def list_calls(self, change: Change) -> Iterator[Call]:
        """Yield each callback and argument needed to get from the last reported view to this change's view.

        Yields nothing for a change without a new view.
        """
        if not isinstance(change, ViewChange | ViewGap) or change.view == self._view:
            return
        before, self._view = self._view, change.view
        if before is None:
            change = ViewChange(change.view, change.view.members, ())
        elif isinstance(change, ViewGap):
            change = change.view.since(before)
        for removal in change.removed:
            member = self._known.pop(removal.endpoint)
            if self._removed is not None:
                yield self._removed, member
        for member in change.joined:
            self._known[member.endpoint] = member
            if self._joined is not None:
                yield self._joined, member
        for member in change.updated:
            # a change also lists members whose offers of work have changed
            if self._updated is not None and member != self._known[member.endpoint]:
                self._known[member.endpoint] = member
                yield self._updated, member
        if self._batch is not None:
            yield self._batch, change
