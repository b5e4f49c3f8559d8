"""Where a chain of nested calls began, so that a moving item can tell which calls it must still serve.

A moving item waits for its last calls. If their handlers wait for other moving items, all would stand still.
So an item serves the nested calls of each chain that is no younger than the chains that it waits for. Items
then wait only for items with older chains, which rules out a cycle, and new chains cannot prolong a move.
"""

from collections.abc import Callable
from contextvars import Context, ContextVar
from typing import NamedTuple


class Origin(NamedTuple):
    """Where a chain of nested calls began. A call is *nested* if a handler or a hand-off waits for it."""

    version: int
    """The version of the view in which the first handler of the chain started."""
    drains: bool = False
    """Whether the drain of an item waits for the chain. Only such a chain is served during a drain."""


find_origin: ContextVar[Callable[[], Origin | None] | None] = ContextVar("rapid.origin", default=None)
"""A function that returns the origin of the current task's calls, or None if no hand-off waits for them."""


def create_call_context() -> Context:
    """Return context variables for a call on another event loop: only the caller's :class:`Origin`."""
    context = Context()
    context.run(find_origin.set, find_origin.get())
    return context
