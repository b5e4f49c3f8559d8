"""Separates the metadata of an application from the entries that the library adds."""

from __future__ import annotations

from collections.abc import Mapping

from rapid.overlay.member import SENDER_KEY, SICK
from rapid.protocol.lease.offers import IDLE


def without_marks(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata without the library's idle and sick markers, but with a sick member's reason."""
    return {
        key: value
        for key, value in metadata.items()
        if key not in IDLE and (key, value) != (SENDER_KEY, SICK)
    }
