"""The steps that studies and benchmarks of the simulator share, and the scenario of a cut-off minority."""

from __future__ import annotations

from collections.abc import Sequence

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import QuorumLost
from rapid.settings import Settings
from rapid.simulation.errors import ScenarioError
from rapid.simulation.world import World

BOOTSTRAP_TIMEOUT = 30.0
"""Virtual seconds within which any number of members must form a cluster."""
STABLE_SECONDS = 12.0
"""Virtual seconds after which all members probe at the rate of a stable cluster, with default settings."""


def stable_cluster(n: int, seed: int, settings: Settings | None = None, *, rejoin: bool = True) -> World:
    """Form a cluster of ``n`` members and run it for 3 seconds."""
    world = World(seed, settings, rejoin=rejoin)
    world.add_members(n)
    world.start()
    world.expect_agreement(BOOTSTRAP_TIMEOUT)
    world.run(3.0)
    return world


def sample_running(world: World, count: int) -> list[Endpoint]:
    """Pick ``count`` running members at random, but never the first, through which the others join."""
    running = [host.endpoint for host in world.hosts[1:] if host.process is not None]
    if not 1 <= count <= len(running):
        raise ScenarioError("count", f"{count} of {len(running)} members")
    return world.rng.sample(running, count)


def share(n: int, part: float) -> int:
    """Return the fraction ``part`` of ``n``, rounded, and at least 1."""
    return max(1, round(n * part))


def minority(n: int = 200, seed: int = 1, *, part: float = 0.1) -> World:
    """Cut off a minority, and check that the majority removes it and that it reports the lost quorum.

    That takes at most the time of the failure detector, twice ``reinforcement_timeout``, an exchange with a
    random member, and ``quorum_timeout``. A member whose random sample of voters happens to lie in the
    minority needs a second ``quorum_timeout`` instead. Returns the world at the end, or raises
    :class:`~rapid.simulation.InvariantViolation`.
    """
    world = stable_cluster(n, seed, rejoin=False)
    few = sample_running(world, share(n, part))
    majority = [host.endpoint for host in world.hosts if host.endpoint not in few]
    settings = world.settings
    # a reliable subject is probed only in every other interval
    detection_time = (settings.detector_failures + 1) * settings.probe_interval + settings.probe_timeout
    # the rings may no longer connect a member, which then learns the reports from a random one
    proposal_time = detection_time + 2 * settings.reinforcement_timeout + settings.probe_interval
    world.partition([majority, few])
    world.run(proposal_time + settings.quorum_timeout + 1.0)
    if not agree_without(world, few):
        world.violated("liveness", f"the majority of {len(majority)} has not removed the minority")
    if wrong := reporting_quorum_loss(world, majority):
        world.violated("quorum loss", f"{wrong[0]} is in the majority and reports it")
    second_sample = max(0.0, detection_time + settings.quorum_timeout - proposal_time)
    world.run_until(lambda: len(reporting_quorum_loss(world, few)) == len(few), second_sample)
    if silent := set(few).difference(reporting_quorum_loss(world, few)):
        world.violated("quorum loss", f"{len(silent)} of {len(few)} cut off members did not report it")
    return world


def agree_without(world: World, bad: Sequence[Endpoint]) -> bool:
    """Return whether all other live members have the same view, without these members."""
    gone = set(bad)
    others = [process for process in world.live if process.host.endpoint not in gone]
    view = others[0].configuration
    if view is None or any(endpoint in view for endpoint in bad):
        return False
    return all(process.configuration is view for process in others)


def reporting_quorum_loss(world: World, members: Sequence[Endpoint]) -> list[Endpoint]:
    return [
        member
        for member in members
        if any(
            isinstance(event, QuorumLost)
            for process in world.processes_of(member)
            for _, event in process.events
        )
    ]
