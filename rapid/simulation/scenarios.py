"""The steps that studies and benchmarks of the simulator share."""

from rapid.overlay.member import Endpoint
from rapid.simulation.errors import ScenarioError
from rapid.simulation.world import World

BOOTSTRAP_TIMEOUT = 30.0
"""Virtual seconds within which any number of members must form a cluster."""
STABLE_SECONDS = 12.0
"""Virtual seconds after which all members probe at the rate of a stable cluster, with default settings."""


def sample_running(world: World, count: int) -> list[Endpoint]:
    """Pick ``count`` running members at random, but never the first, through which the others join."""
    running = [host.endpoint for host in world.hosts[1:] if host.process is not None]
    if not 1 <= count <= len(running):
        raise ScenarioError("count", f"{count} of {len(running)} members")
    return world.rng.sample(running, count)
