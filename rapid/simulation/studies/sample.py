"""Random configurations for studies that need an overlay but no network."""

from random import Random
from typing import override

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId


class Sampled(Configuration):
    """A configuration that caches the observers of each member, because many detectors look them up."""

    @override
    def observers(self, endpoint: Endpoint) -> tuple[Endpoint, ...]:
        known: dict[Endpoint, tuple[Endpoint, ...]] = self.__dict__.setdefault("_observers", {})
        found = known.get(endpoint)
        if found is None:
            found = known[endpoint] = super().observers(endpoint)
        return found


def sampled(nodes: int, k: int, rng: Random) -> Configuration:
    """Return a configuration of ``nodes`` members on ``k`` rings, with random ports and so a random order."""
    members = [
        Member(Endpoint(f"m{number}", rng.randrange(1024, 65536)), NodeId(rng.randbytes(NodeId.SIZE)))
        for number in range(nodes)
    ]
    return Sampled.of(ClusterId(rng.randbytes(ClusterId.SIZE)), 1, members, k)
