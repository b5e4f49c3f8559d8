"""Hosts that start together with ``bootstrap_expect``, and a partition at any moment of that start."""

from contextlib import suppress
from random import Random
from typing import NamedTuple

from rapid.overlay.member import Endpoint
from rapid.protocol.node import Node
from rapid.simulation import Uniform, World
from rapid.simulation.random_worlds.exclusive_work import NAMES
from tests.virtual.fixed_hosts.run import TwoOwners, Work

SEED, WORKER, REPLICA, CLIENT = "S", "w", "r", "c"
"""A listed voter, a listed non-voter, an unlisted voter with the same options, and one without the option."""
PARTITION, HEALS_WITHIN = 18.5, 60.0


class Start(NamedTuple):
    """``roles`` are in the order of the addresses. The partition cuts each of ``sides`` off from the rest.

    ``at`` counts from the founding, or if that is None, the partition precedes the start. With ``restarted``,
    all hosts form a cluster first, and these restart. With ``is_supervised``, the hosts without a cluster
    restart during the partition, as after a ``JoinError``.
    """

    roles: str
    expected: int
    sides: tuple[tuple[int, ...], ...]
    at: float | None
    seed: int = 0
    latency: float = 0.005
    over: float = 0.0
    restarted: tuple[int, ...] = ()
    is_supervised: bool = False


def draw(seed):
    """Return a random start. Most partitions begin within the few round trips that a start takes."""
    rng = Random(seed)
    voters = rng.choice((2, 3, 3, 4, 5, 5, 6, 7, 7, 9, 19))
    others = rng.choices((WORKER, REPLICA, CLIENT), (3, 3, 1), k=rng.choice((0, 0, 2, 4, 6)))
    roles = "".join(rng.sample(roles := [*SEED * voters, *others], len(roles)))
    founder = roles.index(SEED)
    rest = rng.sample(rest := [host for host in range(len(roles)) if host != founder], len(rest))
    size = rng.randrange(len(rest))
    if rng.random() < 0.7:  # the founder keeps the largest side that lets the others elect
        rest.sort(key=lambda host: roles[host] == SEED)
        size = max(0, len(rest) - (voters + roles.count(WORKER)) // 2 - 1)
    sides = (founder, *rest[:size]), tuple(rest[size:][: rng.random() < 0.2])
    latency, over = rng.choice((0.001, 0.005, 0.02)), rng.choice((0.0, 0.0, 0.0, 0.3))
    at = rng.choices((rng.uniform(0, 0.04 + 6 * latency), rng.uniform(0, 6), None), (10, 1, 1))[0]
    expected = rng.choice((2, min(3, voters), voters // 2 + 1))
    return Start(roles, expected, sides, at, seed, latency, over, is_supervised=rng.random() < 0.3)


class Run:
    """One start, with exclusive work on each host. Two owners raise ``TwoOwners``."""

    def __init__(self, start, make_node=Node):
        self.start, latency = start, Uniform(start.latency / 2, start.latency)
        self.world = World(start.seed, latency=latency, trace_limit=0, make_node=make_node)
        self.hosts = [Endpoint(f"10.0.0.{number + 10}", 7400) for number in range(len(start.roles))]
        roles = dict(zip(self.hosts, start.roles, strict=True))
        seeds = [host for host in self.hosts if roles[host] in (SEED, WORKER)]
        for host, role in roles.items():
            expected = start.expected if role in (SEED, REPLICA) else 1
            self.world.add(host, seeds=seeds, expected=expected, votes=role != WORKER, cluster_name="shop")
        self.work = Work(self.world, Random(start.seed), share=1.0)

    def divide(self):
        """Start the hosts, and run until both sides of the partition have had time to begin work."""
        start, world = self.start, self.world
        world.start(over=start.over)
        if start.restarted:
            assert world.run_until(self.works, PARTITION)
            world.crash(restarted := [self.hosts[number] for number in start.restarted])
            world.start(restarted)
        if start.at is not None:
            old = self._list_clusters()
            assert world.run_until(lambda: self._list_clusters() - old, PARTITION), "no founder"
            world.run(start.at)
        sides = [[self.hosts[number] for number in side] for side in start.sides if side]
        world.partition([*sides, [host for host in self.hosts if not any(host in side for side in sides)]])
        if start.is_supervised:
            world.run(1.0)
            world.crash(outside := [one.host.endpoint for one in world.live if one.membership is None])
            world.start(outside)
        world.run(PARTITION)

    def heal(self):
        self.world.heal()
        assert self.world.run_until(self.works, HEALS_WITHIN), f"no work: {self.world.summary()}"

    def works(self):
        return len(self.work.workers()) == len(NAMES)

    def _list_clusters(self):
        return {one.membership.cluster_id for one in self.world.live if one.membership is not None}


def has_two_owners(start):
    with suppress(TwoOwners):
        Run(start).divide()
        return False
    return True
