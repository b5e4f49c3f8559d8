"""Converts the ``KEY=VALUE`` arguments of several commands."""

from __future__ import annotations

from collections.abc import Iterable

from rapid._tools.agent.sources import print_warning
from rapid._tools.agent.values import read_pair
from rapid.errors import MetadataError


def metadata_of(pairs: Iterable[str]) -> dict[str, str]:
    """Return the metadata that these arguments give. Raises :class:`MetadataError` for a malformed one."""
    metadata: dict[str, str] = {}
    doubts: list[str] = []
    for pair in pairs:
        try:
            key, value = read_pair(pair, doubts)
        except ValueError as problem:
            raise MetadataError(f"metadata: {problem}") from None
        if key in metadata:
            raise MetadataError(f"metadata: {key!r} is given twice; give each key once")
        metadata[key] = value
    for doubt in dict.fromkeys(doubts):
        print_warning(f"metadata: {doubt} (--metadata)")
    return metadata
