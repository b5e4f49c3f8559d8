"""The same experiments in the simulator, for sizes that need more processes than a machine can run.

Computation takes no virtual time, so the results show only the protocol's own delays.
"""

from __future__ import annotations

from rapid._tools.bench.experiments import Options, count_victims
from rapid._tools.bench.fault_delay import draw_delays
from rapid._tools.bench.meter import Moment
from rapid._tools.bench.store import Process
from rapid._tools.bench.trial import FOUNDER, JOINER
from rapid.errors import RapidError
from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.scenarios import BOOTSTRAP_TIMEOUT, sample_running

Measured = tuple[list[Process], list[Moment]]

_CRASH = 60.0
"""Virtual seconds within which the survivors must agree, with a probe each second."""


def bootstrap(nodes: int, seed: int, options: Options, settings: Settings | None = None) -> Measured:
    """Simulate the bootstrap benchmark, in which all members join simultaneously."""
    world, moments = _formed(nodes, seed, options, settings)
    world.run(options["settle"])
    moments.append(_moment("settled", world))
    return _processes(world, {}), moments


def crash(nodes: int, seed: int, options: Options, settings: Settings | None = None) -> Measured:
    """Simulate the crash benchmark: members die, and their machines refuse connections."""
    return _lose(nodes, seed, options, settings, silent=False)


def freeze(nodes: int, seed: int, options: Options, settings: Settings | None = None) -> Measured:
    """Simulate the freeze benchmark: members fall silent, and no connection is refused."""
    return _lose(nodes, seed, options, settings, silent=True)


def _lose(nodes: int, seed: int, options: Options, settings: Settings | None, *, silent: bool) -> Measured:
    world, moments = _formed(nodes, seed, options, settings)
    world.run(options["settle"] + next(draw_delays(seed, world.settings.probe_interval)))
    victims = sample_running(world, count_victims(nodes, options))
    killed = world.now
    moments.append(_moment("killed", world))
    world.crash(victims, silent=silent)
    world.expect_agreement(_CRASH * max(1.0, world.settings.probe_interval))
    moments.append(_moment("agreed", world))
    world.run(options["settle"])
    moments.append(_moment("settled", world))
    return _processes(world, {str(victim): killed for victim in victims}), moments


EXPERIMENTS = {"bootstrap": bootstrap, "crash": crash, "freeze": freeze}


def _formed(nodes: int, seed: int, options: Options, settings: Settings | None) -> tuple[World, list[Moment]]:
    world = World(seed, settings)
    world.add_members(nodes)
    world.start(world.hosts[0].endpoint)
    world.expect_agreement(BOOTSTRAP_TIMEOUT)
    moments = [_moment("released", world)]
    world.start(over=(spread := options.get("spread", 0.0)))
    world.expect_agreement(BOOTSTRAP_TIMEOUT + spread)
    moments.append(_moment("formed", world))
    return world, moments


def _moment(name: str, world: World) -> Moment:
    return Moment(name, world.now)


def _processes(world: World, killed: dict[str, float]) -> list[Process]:
    found = []
    for host in world.hosts:
        if len(host.processes) != 1:
            raise RapidError(f"{host} has had {len(host.processes)} processes in the simulation, not one")
        views = tuple((seen.at, seen.configuration.size) for seen in host.processes[0].views)
        name = str(host.endpoint)
        role = FOUNDER if host.index == 0 else JOINER
        found.append(Process(name, role, 0.0, killed.get(name), host.index, views))
    return found
