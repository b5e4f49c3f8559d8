"""Counts things in a message, or names a few of them."""

from collections.abc import Iterable

NAMED = 5
"""The most things that one sentence names."""


def list_some(items: Iterable[object], most: int = NAMED) -> str:
    """Return a text that names the first items, and counts the others."""
    names = [str(item) for item in items]
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")


def count_of(number: int, noun: str) -> str:
    """Return a number with its noun, such as ``1 member`` or ``2 members``."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
