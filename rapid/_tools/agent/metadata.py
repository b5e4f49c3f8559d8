"""Separates the metadata of an application from the entries that the library adds."""

from collections.abc import Mapping

from rapid.overlay.member import SICK, SKIPPED_KEY
from rapid.protocol.lease.offers import IDLE


def without_marks(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return a member's metadata without the library's internal flags, but with the reason for being sick."""
    return {
        key: value
        for key, value in metadata.items()
        if key not in IDLE and (key, value) != (SKIPPED_KEY, SICK)
    }
