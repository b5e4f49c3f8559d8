"""Where a chain of nested calls began, so that a moving item can tell which calls it must still serve.

A moving item waits for its last calls. If their handlers wait for other moving items, all would stand still.
So an item serves the nested calls of each chain that is no younger than the chains that it waits for. Items
then wait only for items with older chains, which rules out a cycle, and new chains cannot prolong a move.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context, ContextVar
from typing import NamedTuple


class Origin(NamedTuple):
    """The beginning of a chain of calls."""

    version: int
    """The view in which the first handler of the chain started."""
    drains: bool = False
    """Whether the drain of an item waits for the chain. Only such a chain is served during a drain."""


find_origin: ContextVar[Callable[[], Origin | None] | None] = ContextVar("rapid.origin", default=None)
"""Returns the origin of a call that the present task makes; None when no move can wait for that call."""


def create_call_context() -> Context:
    """Return a context for a call on another event loop: with the caller's origin, and without its lease."""
    context = Context()
    context.run(find_origin.set, find_origin.get())
    return context
