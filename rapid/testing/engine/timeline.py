"""What happened in a run, for people to read and for two runs to be compared."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import xxhash

_ADDRESS = re.compile(r"250\.\d+\.\d+\.\d+(:7400)?")
_IDENTITY = re.compile(r"\b([0-9a-f]{6})[0-9a-f]{10,}\b")
_IMPLIED = frozenset({"local", "node_id", "digest"})
"""Fields that say nothing beyond the name of the member."""


class Entry(NamedTuple):
    """One line of the timeline."""

    time: float
    """The true time, in seconds since the run began."""
    who: str
    """``m1``, ``m2`` and so on for the hosts in the order of their creation, or ``test``."""
    event: str
    """A fault, a note, or an event of the library's log."""
    fields: Mapping[str, Any]
    level: int


class Timeline:
    """The entries of a run, and a hash of them and of all frames."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self._hash = xxhash.xxh3_64()

    def trace(self, text: str) -> None:
        """Add something to the hash alone."""
        self._hash.update(text.encode(errors="replace"))

    def add(self, entry: Entry) -> None:
        self.entries.append(entry)
        # without the fields, which may hold paths and the addresses of objects
        self.trace(f"{entry.time} {entry.who} {entry.event}")

    def digest(self) -> str:
        return self._hash.hexdigest()

    def format(self, names: Mapping[str, str], last: int | None = None) -> str:
        """Return the entries as lines, with the names of the hosts in place of their addresses."""
        shown = self.entries if last is None else self.entries[-last:]
        lines = [_format_entry(entry) for entry in shown]
        if earlier := len(self.entries) - len(shown):
            lines.insert(0, f"({earlier} earlier lines are in network.timeline())")
        text = _IDENTITY.sub(r"\1", "\n".join(lines))
        return _ADDRESS.sub(lambda found: names.get(found[0].partition(":")[0], found[0]), text)


def _format_entry(entry: Entry) -> str:
    level = f"{logging.getLevelName(entry.level)}: " if entry.level >= logging.WARNING else ""
    fields = "".join(
        f" {name}={_format_value(value)}"
        for name, value in entry.fields.items()
        if name not in _IMPLIED and value not in (None, [], "")
    )
    return f"{entry.time:9.3f} {entry.who:<4} {level}{entry.event}{fields}"


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(str, value))
    return repr(value) if isinstance(value, BaseException) else str(value)
