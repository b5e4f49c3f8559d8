"""Counts the rings on which one member observes another. Its alert counts once for each such ring."""

from collections.abc import Sequence

from rapid import Endpoint, Member, NodeId, Settings
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId


def most_rings(observer: str, everyone: Sequence[str], k: int | None = None) -> int:
    """Return the largest number of rings on which the observer observes any one member."""
    subjects = build_configuration(everyone, k).subjects(Endpoint.parse(observer))
    return max(map(subjects.count, subjects))


def build_configuration(everyone: Sequence[str], k: int | None = None) -> Configuration:
    """Return a configuration of these addresses. Its rings are a function of the endpoints alone."""
    members = [Member(Endpoint.parse(at), NodeId(n.to_bytes(16, "big"))) for n, at in enumerate(everyone)]
    return Configuration.of(ClusterId(bytes(16)), 1, members, k or Settings.lan().k)
