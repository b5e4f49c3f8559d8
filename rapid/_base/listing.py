"""Names a few of many things in a message."""

from collections.abc import Iterable

NAMED = 5
"""The most things that one sentence names."""


def list_some(items: Iterable[object], most: int = NAMED) -> str:
    """Return a text that names the first items, and counts the others."""
    names = [str(item) for item in items]
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")
