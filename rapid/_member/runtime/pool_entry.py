"""The life of one object in a pool."""

from collections.abc import Callable
from dataclasses import replace
from math import inf
from typing import Any

from rapid._base.callables import refuse_coroutine
from rapid._member.process.clock import clock
from rapid._member.runtime.pool_closing import is_backing_off
from rapid.overlay import marks
from rapid.overlay.member import Member, Metadata

GRACE = 30.0
"""Seconds for the requests of a retired object: as long as supervisors usually let a server drain."""


class _NotedMetadata(Metadata):
    """Metadata that note which keys are read, because only those can outdate an object."""

    read: frozenset[str | None] = frozenset()
    """None stands for all keys."""


def _note_calls(name: str) -> None:
    def method(self: _NotedMetadata, *arguments: Any) -> object:
        self.read |= {arguments[0] if arguments else None}
        return getattr(dict, name)(self, *arguments)

    setattr(_NotedMetadata, name, method)


for _name in ("__getitem__", "__contains__", "get", "__iter__", "keys", "values", "items"):
    _note_calls(_name)


class Entry[Value]:
    """An object that ``factory`` has made for a member. Look-ups return it only while it ``is_current``."""

    def __init__(self, member: Member, factory: Callable[[Member], Value]) -> None:
        self.node_id, self.is_current, self._ends = member.node_id, True, inf
        self._member, self._metadata = member, _NotedMetadata(member.metadata)
        object.__setattr__(noted := replace(member), "metadata", self._metadata)
        self.value = factory(noted)
        refuse_coroutine("factory", factory, self.value)

    def follow(self, member: Member | None) -> None:
        """Apply the member's entry in a new view, which is None if it was removed."""
        if member is self._member:
            return
        if member is None or self._is_outdated_by(member):
            self.is_current, self._ends = False, min(self._ends, clock() + GRACE)
            return
        if member.sick and not self._member.sick:
            # It may be backing off when the member recovers, so it only finishes its requests. Closing it at
            # the next sickness cuts none to a healthy member, and a flapping member leaks nothing.
            self.is_current, self._ends = False, self._ends if self.is_current else clock()
        # an object that keeps its member may read further keys later
        dict.update(self._metadata, member.metadata)
        for key in self._member.metadata.keys() - member.metadata.keys():
            dict.pop(self._metadata, key)
        self._member = member

    def is_due(self) -> bool:
        """Return whether to close the object now. One that only backs off has no request to finish."""
        return not self.is_current and (self._ends <= clock() or is_backing_off(self.value))

    def _is_outdated_by(self, member: Member) -> bool:
        changed = {key for key, _ in marks.strip(self._member).items() ^ marks.strip(member).items()}
        return bool(changed if None in self._metadata.read else changed & self._metadata.read)
