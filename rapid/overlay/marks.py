"""Marks: the metadata entries whose keys begin with ``rapid.``. They belong to the library."""

from dataclasses import replace

from rapid.overlay.member import LEVEL_KEY, Member

PREFIX = "rapid."


def strip(member: Member) -> dict[str, str]:
    """Return a member's metadata without the library's own entries, whose keys begin with ``rapid.``."""
    return {key: value for key, value in member.metadata.items() if not key.startswith(PREFIX)}


def select(member: Member) -> dict[str, str]:
    """Return the library's own entries in a member's metadata, whose keys begin with ``rapid.``."""
    return {key: value for key, value in member.metadata.items() if key.startswith(PREFIX)}


def add_level(member: Member, level: int) -> Member:
    """Return the member with its protocol level in its metadata, if its node id encodes a lower level.

    That happens when a process keeps its node id across an upgrade.
    """
    if member.node_id.level >= level:
        return member
    return replace(member, metadata={**member.metadata, LEVEL_KEY: str(level)})
