"""What a seed decides before its world begins: members, links, clocks, and the blocks of the program."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from math import inf
from random import Random

from tests.virtual.worlds.bodies import BODIES, SWALLOWING, sleeps

WINDOW = 1 << 20
"""Bytes for each round trip that a transfer must reach to count as filling its link."""


@dataclass(frozen=True)
class Work:
    """A block of shards, or a singleton. The durations are the most seconds that each function takes."""

    name: str
    shards: int | None
    stateful: bool = False
    size: int = 0
    handle: float = 0.0
    drain: float | None = None
    save: float = 0.0
    restore: float = 0.0
    clean_up: float = 0.0
    calls: str | None = None
    """The block that its handlers call."""
    even: bool = False
    handoff_timeout: float = 10.0
    body: Callable = sleeps
    """How ``run`` waits between its steps."""

    @property
    def items(self):
        return [(self.name, shard) for shard in ([None] if self.shards is None else range(self.shards))]


@dataclass(frozen=True)
class Schedule:
    name: str
    every: int
    takes: float
    max_lateness: float
    at_least_once: bool


@dataclass(frozen=True)
class Plan:
    members: int
    seeds: int
    durable: bool
    gateway: bool
    eager: bool
    lease: float
    latency: float
    bandwidth: float
    drift: float
    works: tuple[Work, ...]
    schedules: tuple[Schedule, ...]
    checks: bool = False
    """Whether the members check themselves."""

    def work(self, name):
        return next(work for work in self.works if work.name == name)

    def move_takes(self, work):
        """Return the most seconds that calls may wait for one move: drain, save, transfer, and a second."""
        moving = sum(one.size * len(one.items) for one in self.works)
        transfer = moving / min(self.bandwidth, WINDOW / (2 * self.latency)) + 8 * self.latency
        own = work.handle + (work.drain or 0.0) + work.clean_up + work.save + work.restore
        if work.calls is not None:  # the last calls wait for a move themselves
            target = self.work(work.calls)
            own += target.handle + (target.drain or 0.0) + target.clean_up + target.save + target.restore
            own += transfer
        return own / (1 - self.drift) + transfer + 1.0


def draw_plan(random: Random) -> Plan:
    def sometimes(chance, *values, otherwise=0.0):
        return random.choice(values) if random.random() < chance else otherwise

    def stateful(name, shards, size=0, calls=None):
        return Work(
            name,
            shards,
            stateful=True,
            size=size,
            handle=sometimes(0.6, 0.05, 0.4),
            drain=sometimes(0.5, 0.0, 0.3, 1.5, 3.0, otherwise=None),
            save=sometimes(0.4, 0.1, 0.8),
            restore=sometimes(0.4, 0.1, 0.8),
            clean_up=sometimes(0.3, 0.1),
            calls=calls,
            even=random.random() < 0.3,
        )

    lease = random.choice([2.0, 2.0, 2.0, 4.0])
    large = random.random() < 0.08
    works = [stateful("counts", random.randint(3, 6), calls=sometimes(0.4, "counts", otherwise=None))]
    if large or random.random() < 0.35:
        calls = sometimes(0.5, "counts", otherwise=None) if works[0].calls is None else None
        works.append(stateful("leader", None, size=4 << 20 if large else 0, calls=calls))
    elif works[0].calls is None and random.random() < 0.5:  # drain and save each just fit
        longest = max(works[0].handle + (works[0].drain or 0.0), works[0].save)
        works[0] = replace(works[0], handoff_timeout=longest + 0.7)
        lease = sometimes(0.3, 10.0, otherwise=lease)
    if random.random() < 0.35:
        drain = sometimes(0.7, 1.0, 9.0, otherwise=None)
        works.append(Work("export", 3, drain=drain, clean_up=sometimes(0.3, 0.1), handoff_timeout=20.0))
    schedules = [
        Schedule(
            name,
            every=random.choice([2, 3, 5]),
            takes=sometimes(0.6, 0.3, 1.5),
            max_lateness=random.choice([4.0, 60.0, 60.0]),
            at_least_once=random.random() < 0.25,
        )
        for name in ["report", "sweep"][: random.choice([0, 0, 0, 1, 1, 2])]
    ]
    plan = Plan(
        members=random.choice([3, 3, 3, 4, 5]),
        seeds=random.choice([1, 3]),
        durable=random.random() < 0.25,
        gateway=random.random() < 0.15,
        eager=random.random() < 0.5,
        lease=lease,
        latency=0.03 if large else random.choice([0.001, 0.001, 0.01, 0.03]),
        bandwidth=sometimes(0.3, 4e6, 50e6, otherwise=inf),
        drift=sometimes(0.3, 0.01, 0.09),
        works=tuple(works),
        schedules=tuple(schedules),
    )
    return replace(
        plan, works=tuple(_draw_body(work, random) for work in works), checks=random.random() < 0.25
    )


def _draw_body(work, random):
    """A swallowed cancellation uses up the time of a hand-off, so only work without state has one."""
    bodies = [body for body in BODIES if not (work.stateful and body in SWALLOWING)]
    body = random.choice(bodies)
    return replace(work, body=body, clean_up=0.0 if body in SWALLOWING else work.clean_up)
