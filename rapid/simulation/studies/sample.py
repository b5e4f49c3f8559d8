"""Random configurations for studies that need an overlay but no network."""

from random import Random

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId


def sampled(nodes: int, k: int, rng: Random) -> Configuration:
    """Return a configuration of ``nodes`` members on ``k`` rings, with random ports and so a random order."""
    members = [
        Member(Endpoint(f"m{number}", rng.randrange(1024, 65536)), NodeId(rng.randbytes(NodeId.SIZE)))
        for number in range(nodes)
    ]
    return Configuration.of(ClusterId(rng.randbytes(ClusterId.SIZE)), 1, members, k)
