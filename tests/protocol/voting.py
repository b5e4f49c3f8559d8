"""Clusters of a few voters and a fleet without a vote. For tests of the protocol in the simulator."""

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.engine.process import Process


def mixed_cluster(
    voters: int, others: int, seed: int = 1, settings: Settings | None = None, *, merge: bool = False
) -> World:
    """Form a cluster whose first ``voters`` members vote and whose next ``others`` do not."""
    world = World(seed, settings)
    world.add_members(voters, merge=merge)
    if others:
        world.add_members(others, votes=False, merge=merge)
    world.start()
    world.expect_agreement(30.0)
    world.run(3.0)
    return world


def at(*numbers: int) -> list[Endpoint]:
    return [Endpoint(f"m{number}", 7400) for number in numbers]


def view(world: World) -> Configuration:
    """The view of all live processes, which have to agree."""
    world.expect_agreement(60.0)
    found = world.live[0].configuration
    assert found is not None
    return found


def voters(world: World) -> set[str]:
    return {str(member.endpoint) for member in view(world).members if member.votes}


def roles(world: World) -> dict[str, str]:
    """The metadata entry ``role`` of each member that has one."""
    found = {str(member.endpoint): member.metadata.get("role", "") for member in view(world).members}
    return {endpoint: role for endpoint, role in found.items() if role}


def expect_size(world: World, size: int, within: float = 10.0) -> None:
    """Wait until so many processes are left, and agree on that."""
    assert world.run_until(lambda: len(world.live) == size and world.agreed(), within), world.summary()


def process(world: World, number: int) -> Process:
    """The newest process at this address."""
    return world.processes_of(*at(number))[-1]
