"""Stories of faulty members and of noise. They use only the simulator."""

from functools import partial
from math import inf
from random import Random

from rapid import QuorumLost
from rapid.simulation import ANY, Flap, Link, Uniform, World

WAIT = 60.0
"""Seconds for which a fault lasts, unless its victims are removed earlier."""
HEALS_WITHIN = 120.0


# what happens before the fault


def calm(world):
    pass


def spike(world):
    world.link(ANY, ANY, Link(latency=Uniform(0.2, 0.25)))
    world.run(2.5)
    world.heal()
    world.run(10.0)


def lose(fraction, world, *, tcp, seconds=30.0):
    world.link(ANY, ANY, Link(loss=fraction, tcp=tcp))
    world.run(seconds)


# the faults; the victims are the last members


def kill(world, victims, others):
    world.crash(victims)


def power_off(world, victims, others):
    world.crash(victims, silent=True)


def cut_from_four(world, victims, others):
    world.black_hole(victims, others[:4])


def lose_most(world, victims, others):
    world.link(victims, ANY, Link(loss=0.8))


def flap(world, victims, others):
    world.link(others, victims, Link(loss=1.0, flap=Flap(20.0, 20.0, world.now)))


def deafen(world, victims, others):
    world.black_hole(others, victims, both=False)


def slow_down(world, victims, others):
    world.link(victims, ANY, Link(latency=Uniform(1.0, 1.2)))


def cut_one_link(world, victims, others):
    world.black_hole(others[-1], others[-2])


def form(size, seed, **options):
    """Form a cluster at random addresses, since these decide who observes whom."""
    rng, world = Random(seed), World(seed=seed, trace_limit=0, **options)
    members = [world.add(f"m{host}:7400") for host in rng.sample(range(1000), size)]
    world.start()
    world.expect_agreement(within=60.0)
    world.run(rng.uniform(6.0, 8.0))
    return world, members


def count_evictions(world, healthy, since):
    views = [one for member in healthy for process in world.processes_of(member) for one in process.views]
    later = [view.configuration for view in views if view.at > since]
    return sum(any(member not in view for view in later) for member in healthy)


def tell(size, faulty, before, strike, seed):
    world, members = form(size, seed)
    others, victims, formed = members[: size - faulty], members[size - faulty :], world.now
    before(world)
    began, version, figures = world.now, world.newest.version, {}
    if strike is not None:
        strike(world, victims, others)
    if victims:
        is_removed = world.run_until(lambda: not any(one in world.newest for one in victims), WAIT)
        figures = {"stayed": world.now - began if is_removed else inf}
        figures["views"] = world.newest.version - version
    world.run(10.0 if victims else WAIT)
    figures["evictions"] = count_evictions(world, others, formed)
    world.heal()
    if strike in (kill, power_off):
        world.restart(victims)
    figures["healed"] = world.run_until(lambda: world.agreed() and world.newest.size == size, HEALS_WITHIN)
    return figures


def endure(size, noise, seed):
    """Measure the view and the quorum for ten minutes of noise, in which evictions repeat."""
    world, _ = form(size, seed)
    lost, sizes = [], []
    world.subscribe(lambda member, event: lost.extend([member] * isinstance(event, QuorumLost)))
    noise(world, seconds=0.0)
    for _ in range(600):
        world.run(1.0)
        sizes.append(world.newest.size)
    world.heal()
    healed = world.run_until(lambda: world.agreed() and world.newest.size == size, HEALS_WITHIN)
    return {"members": sum(sizes) / len(sizes), "quorum losses": len(lost), "healed": healed}


FAULTS = {
    "1 of 10 is killed": (10, 1, kill),
    "1 of 10 loses power": (10, 1, power_off),
    "4 of 9 cannot reach a member": (10, 1, cut_from_four),
    "1 of 10 loses 80 % of what it sends": (10, 1, lose_most),
    "1 of 10 receives nothing every other 20 s": (10, 1, flap),
    "one link among 10 is cut": (10, 0, cut_one_link),
    "a rack of 4 in 20 receives nothing": (20, 4, deafen),
    "12 of 30 lose power": (30, 12, power_off),
    "3 of 7 are 1 s slow": (7, 3, slow_down),
    "8 of 20 are 1 s slow": (20, 8, slow_down),
}
BACKGROUNDS = {
    "": calm,
    ", 10 s after a spike": spike,
    ", at 1 % message loss": partial(lose, 0.01, tcp=False),
    ", at 1 % TCP loss": partial(lose, 0.01, tcp=True),
}
NOISE = partial(lose, 0.3, tcp=True)
STORIES = {
    **{
        fault + background: partial(tell, size, faulty, before, strike)
        for fault, (size, faulty, strike) in FAULTS.items()
        for background, before in BACKGROUNDS.items()
    },
    "1 of 10 is killed, at 30 % TCP loss": partial(tell, 10, 1, NOISE, kill),
    "1 of 10 loses power, at 30 % TCP loss": partial(tell, 10, 1, NOISE, power_off),
    "10 healthy, at 10 % message loss": partial(tell, 10, 0, partial(lose, 0.1, tcp=False), None),
    **{f"{size} healthy, at 30 % TCP loss": partial(tell, size, 0, NOISE, None) for size in (3, 5, 10, 30)},
    **{
        f"ten minutes of {percent} % TCP loss among {size}": partial(
            endure, size, partial(lose, percent / 100, tcp=True)
        )
        for percent in (30, 40)
        for size in (3, 5)
    },
}
