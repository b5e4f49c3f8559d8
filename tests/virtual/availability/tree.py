"""Stories in which the tree of a large cluster loses entries, or gets them late."""

from functools import partial
from random import Random
from unittest.mock import patch

from rapid import Settings
from rapid.simulation import ANY, Link, Uniform, World
from tests.virtual.availability.grid import make_processors
from tests.virtual.availability.membership import form, kill
from tests.virtual.availability.realism import deliver_in_pieces, time_out_stream
from tests.virtual.availability.weak_spots import add_members, measure

SIZE = 40


def count_floods(world, members, faulty, strike):
    """Add to the usual figures how many members have flooded. The root is never among the faulty."""
    before, root = world.stats()["gossip_floods"], world.newest.voters[0]
    figures = measure(world, sorted(members, key=lambda one: one != root), faulty, None, strike)
    return figures | {"floods": world.stats()["gossip_floods"] - before}


def fail_streams(seed):
    """Half of the root's observers cannot connect to it, so their branches lose reports and votes."""

    def strike(world, victims, others):
        root = world.newest.voters[0]
        world.link(world.newest.observers(root)[:5], root, Link(connects=False))
        world.after(1.5, world.heal)
        kill(world, victims, others)

    return count_floods(*form(SIZE, seed), 2, strike)


def time_out_streams(seed):
    """The same streams take their messages, and time out after a second."""

    def strike(world, victims, others):
        root = world.newest.voters[0]
        for parent in world.newest.observers(root)[:5]:
            time_out_stream(world, parent, root, 1.0)
        kill(world, victims, others)

    return count_floods(*form(SIZE, seed), 2, strike)


def kill_after_bootstrap(size, seed):
    """Two members are killed while the others open their connections, which takes two cores 6 s."""
    cost = 0.6 / size
    costs = dict.fromkeys(("connected", "accepted", "failed"), cost)
    processors = make_processors(received=cost / 10, sent=cost / 10, **costs)
    world = World(seed=seed, trace_limit=0, processors=processors)
    members = add_members(world, size, size, seed)
    world.start(members[0])
    world.expect_agreement(within=10.0)
    with patch("rapid.detection.slow_start.SLOW_START", 0):  # a small cluster then connects as thousands do
        world.start()
        world.expect_agreement(within=60.0)
    world.run(2.0)
    return count_floods(world, members, 2, kill)


def stall_parents(seed):
    """Two observers of the root stall while a member leaves."""

    def strike(world, victims, others):
        view = world.newest
        parents = [one for one in view.observers(view.voters[0]) if one in others]
        world.pause([one for one in parents if one not in view.observers(victims[0])][:2], 2.8)
        world.leave(victims)

    return count_floods(*form(SIZE, seed), 1, strike)


def hide_kill(seed):
    """Half of the observers have no connection to the victim, and their next probes are far off."""

    def strike(world, victims, others):
        world.black_hole(victims, world.newest.observers(victims[0])[:5], both=False)
        kill(world, victims, others)
        world.heal()

    return count_floods(*form(SIZE, seed, settings=Settings(probe_interval=10.0)), 1, strike)


def break_streams(seed):
    """The victim is killed during a write of each observer, so gRPC gives no reason for the failure."""

    def strike(world, victims, others):
        world.black_hole(victims, others, both=False)
        kill(world, victims, others)
        world.heal()
        for observer in world.newest.observers(victims[0]):
            time_out_stream(world, observer, victims[0], 0.001)

    return count_floods(*form(SIZE, seed, settings=Settings(probe_interval=10.0)), 1, strike)


def hurry_one(seed):
    """One member has a tenth of the others' patience, as on the only idle host of a busy cluster."""
    world, hasty = World(seed=seed, trace_limit=0), Settings(fast_round_timeout=0.1)
    addresses = [f"m{host}:7400" for host in Random(seed).sample(range(1000), SIZE)]
    members = [world.add(one, settings=hasty if one == addresses[1] else None) for one in addresses]
    world.start()
    world.expect_agreement(within=60.0)
    world.link(ANY, ANY, Link(latency=Uniform(0.08, 0.1)))
    world.run(7.0)
    return count_floods(world, members, 2, kill)


def join_wave(running, joiners, seed, pause=0.0):
    """Return as ``stayed`` how long the last joiner stays outside. The members' speeds differ."""
    world = World(seed=seed, trace_limit=0)
    members = world.add_members(running)
    world.start()
    world.expect_agreement(within=60.0)
    for member in world.rng.sample(members[1:], running // 5):
        world.slow(member, world.rng.uniform(0.0, 0.02))
    if pause:
        deliver_in_pieces(world, pause)
    version, before = world.newest.version, world.stats()["gossip_floods"]
    world.start([world.add(f"joiner{number}:7400", seeds=members[:1]) for number in range(joiners)], over=2.0)
    stayed = world.expect_agreement(within=60.0)
    floods = world.stats()["gossip_floods"] - before
    return {"stayed": stayed, "views": world.newest.version - version, "floods": floods}


STORIES = {
    "streams to the root fail": fail_streams,
    "streams to the root time out": time_out_streams,
    "a kill soon after a bootstrap of 150": partial(kill_after_bootstrap, 150),
    "parents in the tree stall": stall_parents,
    "half of the observers miss a kill": hide_kill,
    "a kill breaks streams without a refusal": break_streams,
    "one of 40 is impatient": hurry_one,
    "90 join 30": partial(join_wave, 30, 90),
    "90 join 30, in slow pieces": partial(join_wave, 30, 90, pause=0.2),
}
