"""The record of a run's events: readable text, and a hash for comparing two runs."""

import logging
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import xxhash

_ADDRESS = re.compile(r"250\.\d+\.\d+\.\d+(:7400)?")
_IDENTITY = re.compile(r"\b([0-9a-f]{6})[0-9a-f]{10,}\b")
_IMPLIED = frozenset({"local", "node_id", "digest"})
"""Fields that say nothing beyond the name of the member."""
SAME_EVENT = 1.0
"""Seconds within which a summary shows equal events as one."""


class Entry(NamedTuple):
    """One event in the timeline, the log of a test in virtual time."""

    time: float
    """The true time, in seconds since the run began."""
    who: str
    """``m1``, ``m2`` and so on for the hosts in the order of their creation, or ``test``."""
    event: str
    """A fault, a note, or an event of the library's log."""
    fields: Mapping[str, Any]
    level: int


class Timeline:
    """The log of faults and events of a test in virtual time, with a hash of them and of all sent frames."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self._hash = xxhash.xxh3_64()

    def trace(self, text: str) -> None:
        """Add text to the run's hash, without adding an entry to the timeline."""
        self._hash.update(text.encode(errors="replace"))

    def add(self, entry: Entry) -> None:
        self.entries.append(entry)
        # without the fields, which may hold paths and the addresses of objects
        self.trace(f"{entry.time} {entry.who} {entry.event}")

    def digest(self) -> str:
        return self._hash.hexdigest()

    def format(self, names: Mapping[str, str]) -> str:
        """Return all entries as lines, with the names of the hosts in place of their addresses."""
        return _shorten([_format_line(one.time, one.who, _describe(one)) for one in self.entries], names)

    def summarize(self, names: Mapping[str, str], last: int) -> str:
        """Return the ``last`` significant events as text, merging equal events of several hosts."""
        clusters = {str(one.fields["cluster_id"]) for one in self.entries if "cluster_id" in one.fields}
        implied = _IMPLIED | {"cluster_id"} if len(clusters) < 2 else _IMPLIED
        groups: list[tuple[float, list[str], str]] = []
        latest: dict[str, tuple[float, list[str], str]] = {}
        for entry in filter(_is_news, self.entries):
            text = _describe(entry, implied).replace(" rejoined=False", "")
            group = latest.get(text)
            if group is None or entry.time > group[0] + SAME_EVENT:
                groups.append(group := (entry.time, [], text))
                latest[text] = group
            group[1].append(entry.who)
        lines = []
        for time, hosts, text in groups[-last:]:
            distinct = sorted(set(hosts), key=lambda name: (len(name), name))
            times = f" ({len(hosts)} times)" if len(hosts) > len(distinct) else ""
            lines.append(_format_line(time, ",".join(distinct), text + times))
        if earlier := len(groups) - len(lines):
            lines.insert(0, f"({earlier} earlier lines are in network.timeline())")
        return _shorten(lines, names)


def _is_news(entry: Entry) -> bool:
    """Return False for the log entry of a routine view, which adds and removes no member."""
    return entry.event != "view changed" or any(map(entry.fields.get, ("joined", "left", "failed")))


def _shorten(lines: list[str], names: Mapping[str, str]) -> str:
    text = _IDENTITY.sub(r"\1", "\n".join(lines))
    return _ADDRESS.sub(lambda found: names.get(found[0].partition(":")[0], found[0]), text)


def _format_line(time: float, who: str, text: str) -> str:
    return f"{time:9.3f} {who:<4} {text}"


def _describe(entry: Entry, implied: frozenset[str] = _IMPLIED) -> str:
    level = f"{logging.getLevelName(entry.level)}: " if entry.level >= logging.WARNING else ""
    fields = "".join(
        f" {name}={_format_value(value)}"
        for name, value in entry.fields.items()
        if name not in implied and value not in (None, [], (), {}, "")
    )
    return f"{level}{entry.event}{fields}"


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(str, value))
    return repr(value) if isinstance(value, BaseException) else str(value)
