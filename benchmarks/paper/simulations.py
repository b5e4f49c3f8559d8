"""Simulate one of the paper's experiments on the paper's machines.

The members share 100 machines of two cores, and their work costs what ``rapid bench calibrate`` fitted.
"""

import argparse
import math
from collections.abc import Iterator
from itertools import pairwise

from benchmarks.output import Result, record
from rapid import Endpoint
from rapid.simulation import ANY, Flap, Link, Processors, World
from rapid.simulation.scenarios import STABLE_SECONDS

MACHINES, CORES = 100, 2
TIMEOUT = 300.0
"""Virtual seconds within which the members must agree."""
CRASHED = 10
PERIOD = 20.0
FAULT_SECONDS = 50.0
"""Long enough for the second outage of a flip-flop."""
FAULTS = ("flipflop-in", "loss-in", "loss-out")


def start_founder(nodes: int, voters: int, seed: int) -> World:
    """Return a world in which only the first member runs. 0 voters means that all members vote."""
    processors = Processors.measured(cores=CORES, members=math.ceil(nodes / MACHINES))
    world = World(seed, processors=processors, rejoin=False)
    world.add_members(voters or nodes)
    if 0 < voters < nodes:
        world.add_members(nodes - voters, votes=False)
    world.start(world.hosts[0].endpoint)
    world.expect_agreement(TIMEOUT)
    return world


def choose_victims(world: World, voters: int, count: int) -> list[Endpoint]:
    """Choose members other than the founder and, if only a few vote, the voters."""
    return world.rng.sample([host.endpoint for host in world.hosts[voters or 1 :]], count)


def bootstrap(nodes: int, voters: int, seed: int) -> dict[str, float]:
    """Let all others join the founder at once."""
    world = start_founder(nodes, voters, seed)
    world.start()
    seconds = world.expect_agreement(TIMEOUT)
    sizes = {seen.configuration.size for process in world.live for seen in process.views}
    return {"bootstrap_seconds": seconds, "bootstrap_sizes": len(sizes)}


def form(nodes: int, voters: int, seed: int) -> World:
    """Return a cluster that has been stable for a while."""
    world = start_founder(nodes, voters, seed)
    world.start()
    world.expect_agreement(TIMEOUT)
    world.run(STABLE_SECONDS)
    return world


def crash(nodes: int, voters: int, seed: int) -> dict[str, float]:
    """Kill ten members at once, or a tenth of a small cluster."""
    world = form(nodes, voters, seed)
    killed = world.now
    world.crash(choose_victims(world, voters, min(CRASHED, max(1, nodes // 10))))
    seconds = world.expect_agreement(TIMEOUT)
    views = max(sum(seen.at >= killed for seen in process.views) for process in world.live)
    return {"crash_seconds": seconds, "crash_views": views}


def fault(name: str, nodes: int, voters: int, seed: int) -> dict[str, float]:
    """Break the links of one member in a hundred, and count who is removed."""
    world = form(nodes, voters, seed)
    faulty, struck = choose_victims(world, voters, max(1, nodes // 100)), world.now
    link = Link(loss=1.0, flap=Flap(PERIOD, PERIOD, struck)) if name == "flipflop-in" else Link(loss=0.8)
    if name.endswith("-in"):
        world.link(ANY, faulty, link)
    else:
        world.link(faulty, ANY, link)
    world.run(FAULT_SECONDS)
    removed: dict[Endpoint, float] = {}
    for before, after in pairwise(world.hosts[0].processes[0].views):
        for member in before.configuration.members:
            if member.endpoint not in after.configuration:
                removed[member.endpoint] = after.at - struck
    found = {"is_exact": float(removed.keys() == set(faulty))}
    return found | {"removal_seconds": max(removed.values())} if found["is_exact"] else found


def simulate(experiment: str, nodes: int, voters: int, seed: int) -> Iterator[Result]:
    """Yield the result, under the name of the peer that votes alike."""
    if experiment in FAULTS:
        values = fault(experiment, nodes, voters, seed)
    else:
        values = (bootstrap if experiment == "bootstrap" else crash)(nodes, voters, seed)
    yield Result(experiment, "rapid-voters" if voters else "rapid-embedded", nodes, values)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.paper.simulations", description=__doc__)
    parser.add_argument("experiment", choices=["bootstrap", "crash", *FAULTS])
    parser.add_argument("--nodes", type=int, default=1000)
    parser.add_argument("--voters", type=int, default=0, help="0 for all")
    parser.add_argument("--seed", type=int, default=1)
    record(simulate(**vars(parser.parse_args())))


if __name__ == "__main__":
    main()
