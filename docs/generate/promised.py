"""Finds the counters, log events and settings that the manual uses. The reference lists these first."""

import ast
import re
from functools import cache

from docs.generate.source import ROOT, members, public
from rapid.integrations.metrics import ALERTED

_SOURCES = (
    "README.md",
    "docs/*.md",
    "docs/guides/*.md",
    "docs/operations/*.md",
    "deploy/**/*.py",
    "deploy/**/*.y*ml",
    "examples/**/*.py",
)


@cache
def read_guides() -> str:
    """Return the guides, alerts and examples as one line."""
    texts = (file.read_text(encoding="utf-8") for pattern in _SOURCES for file in ROOT.glob(pattern))
    return " ".join(word for text in texts for word in text.split())


@cache
def read_manual() -> str:
    """Return the same, and the public docstrings."""
    names = [found for module in public().values() for found in module.values()]
    names += [
        part for found in names if isinstance(found.node, ast.ClassDef) for part in members(found).values()
    ]
    return " ".join([read_guides(), *(word for found in names for word in (found.doc or "").split())])


def is_promised_counter(name: str) -> bool:
    """Return whether the manual names a counter, as a key of ``stats`` or as a metric."""
    family, _, reason = name.partition(":")
    label = rf'\{{[^}}]*"[^"]*\b{reason}\b' if reason else ""
    pattern = rf"""[`"']{name}[`"':]|\brapid_{family}_total{label}|`rapid\.{name}`"""
    is_mentioned = (reason or family) in read_manual()  # much faster than the pattern
    return name in ALERTED or (is_mentioned and re.search(pattern, read_manual()) is not None)


def is_promised_event(event: str) -> bool:
    """Return whether the manual quotes a log event. A single word counts only as code."""
    return (event if " " in event else f"`{event}`") in read_manual()


def is_advanced_setting(name: str) -> bool:
    """Return whether neither a guide nor the introduction of ``Settings`` names a setting."""
    return not re.search(rf"\b{name}\b", f"{read_guides()} {public()['rapid']['Settings'].doc}")
