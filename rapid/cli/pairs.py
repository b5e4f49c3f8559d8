"""Converts the ``KEY=VALUE`` arguments of several commands."""

from collections.abc import Iterable

from rapid._member.configuration.values import NEXT_PAIR, read_pairs
from rapid._tools.agent.agent_config import print_warning
from rapid.errors import MetadataError


def metadata_of(pairs: Iterable[str]) -> dict[str, str]:
    """Return the metadata that these arguments give. Raises :class:`MetadataError` for a malformed one."""
    try:
        metadata = read_pairs(pairs)
    except ValueError as problem:
        raise MetadataError(f"metadata: {problem}") from None
    for key, value in metadata.items():
        if NEXT_PAIR.search(value):
            print_warning(
                f"metadata: {key!r} has the single value {value!r}; repeat --metadata for each pair"
            )
    return metadata
