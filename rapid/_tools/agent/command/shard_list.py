"""Parses the value of ``rapid run --shards``: a count, a list of names, or ranges of numbers."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise

from rapid._member.parsing import parse_json, trim, unquote

SHARDS_LIMIT = 4096
"""The maximum number of shards. Each needs two processes on its owner: the command and its guard."""

_RANGE = re.compile(r"([0-9]{1,18})(?:\s*(?:-|\.\.|\u2013)\s*([0-9]{1,18})(?::([1-9][0-9]{0,17}))?)?")
"""A number, or a range as Slurm and the shells write it, with an optional step."""
_PATTERN = re.compile(r"[\[{]\d+(-|\.\.|:)\d+[\]}]|\{[^}]*(,|$)|^\d+:\d+$|\$[{(A-Za-z]")
"""Matches the patterns and variables that a shell, Slurm or Ansible would expand."""
_EXACT = 'for exact names, give a JSON array such as \'["a b", "0-3"]\''


def parse_shards(text: str, warn: Callable[[str], None]) -> list[str] | int:
    """Return the names of the shards, or their count. Raises ValueError with the cause.

    A JSON array gives exact names. Between commas a name may contain any character, so ``New York,Paris``
    and ``0-99,100-199`` are two names each. ``warn`` receives a line whenever another reading is plausible.
    """
    text = unquote(text)
    if count := re.fullmatch(r"([+-]?\d{1,18})(\.0+)?", text):
        return _require_count(int(count[1]))
    if (array := parse_json(text)) is None:
        names = _read_list(text, warn)
    elif isinstance(array, list) and all(isinstance(name, str) and name for name in array):
        names = array
    else:
        raise ValueError("expected a flat JSON array of names or numbers, none of them empty")
    _require_count(len(names))
    if len(set(names)) < len(names):
        raise ValueError(f"{text!r} names a shard twice")
    if any("\0" in name for name in names):
        raise ValueError("a name contains a null character, which no environment variable can hold")
    return names


def _read_list(text: str, warn: Callable[[str], None]) -> list[str]:
    enclosed = re.fullmatch(r"\[([^\[\]]*)\]|\{([^{}]*)\}|\(([^()]*)\)", text)
    inner = enclosed[enclosed.lastindex or 0] if enclosed else text
    if re.match(r"""\[\s*["']""", inner) or re.search(r"""["']\s*\]$""", inner):
        raise ValueError(f"{text!r}: the brackets of the list do not match")
    has_commas = re.search(r"[,\r\n]", inner) is not None
    parts = re.split(r"[,\r\n]", inner)
    if not has_commas and not _RANGE.fullmatch(trim(inner)):
        parts = re.findall(r""""[^"]*"|'[^']*'|[^\s;]+""", inner)
    items = [item for item in map(unquote, parts) if item]
    if not has_commas and any(map(_PATTERN.search, items)):
        raise ValueError(f"{text!r}: patterns and variables are not expanded; list the names, or write 0-3")
    names = _expand_ranges(items) or items
    if names != [part.strip() for part in text.split(",") if part.strip()] or any(map(_is_doubtful, names)):
        shown = ", ".join(map(repr, names[:4])) + ", ..." * (len(names) > 4)
        warn(f"--shards is read as {len(names)} shard{'s' * (len(names) != 1)}: {shown}; {_EXACT}")
    return names


def _expand_ranges(items: list[str]) -> list[str] | None:
    """Return the numbers in a list of numbers and ranges, or None when the items are names.

    Ranges that descend (``2024-01``), overlap or touch (``0-99,100-199``) count as names, because nobody
    would list numbers that way.
    """
    found = [match for item in items if (match := _RANGE.fullmatch(item))]
    spans = [range(int(each[1]), int(each[2] or each[1]) + 1, int(each[3] or 1)) for each in found]
    if len(found) < len(items) or not all(spans):
        return None
    ordered = sorted(spans, key=lambda span: span.start)
    if any(a.stop > b.start or (a.stop == b.start and min(len(a), len(b)) > 1) for a, b in pairwise(ordered)):
        return None
    _require_count(sum(map(len, spans)))
    return [str(n).zfill(len(each[1])) for each, span in zip(found, spans, strict=True) for n in span]


def _is_doubtful(name: str) -> bool:
    """Return whether a name looks like several names, a range or a pattern."""
    return bool(re.search(r"""[\s;"']|^\d+(-|\.\.)\d+$""", name) or _PATTERN.search(name))


def _require_count(count: int) -> int:
    if not 1 <= count <= SHARDS_LIMIT:
        raise ValueError(f"{count} shards: expected 1 to {SHARDS_LIMIT}")
    return count
