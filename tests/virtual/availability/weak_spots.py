"""Stories outside the grid, each of which needs some rule of failure detection; see ``rules.py``."""

from contextlib import suppress
from functools import partial
from math import inf
from random import Random

from rapid import RapidError, Settings
from rapid.simulation import ANY, Link, Processors, Uniform, World
from tests.virtual.availability.grid import WAIT, interrupt, make_processors
from tests.virtual.availability.membership import (
    count_evictions,
    form,
    kill,
    lose,
    power_off,
)


def measure(world, members, faulty, before, strike):
    """Count the messages from the fault until the removal, or for 20 s if no member is faulty."""
    others, victims, formed = members[: len(members) - faulty], members[len(members) - faulty :], world.now
    if before is not None:
        before(world, victims, others)
    began, version, sent, figures = world.now, world.newest.version, [], {}
    world.watch(lambda *_: sent.append(None))
    if strike is not None:
        strike(world, victims, others)
    if victims:
        is_removed = world.run_until(lambda: not any(one in world.newest for one in victims), WAIT)
        figures = {
            "stayed": world.now - began if is_removed else inf,
            "views": world.newest.version - version,
        }
    world.run(2.0 if victims else 20.0)
    events = [event for one in others for process in world.processes_of(one) for _, event in process.events]
    return figures | {
        "evictions": count_evictions(world, others, formed),
        "messages": len(sent) / len(members),
        "alarms": sum(type(event).__name__ == "QuorumLost" for event in events),
    }


def tell(size, faulty, before, strike, seed):
    return measure(*form(size, seed), faulty, before, strike)


def tell_with_voters(size, voters, faulty, strike, seed):
    world = World(seed=seed, trace_limit=0)
    members = add_members(world, size, voters, seed)
    world.start()
    world.expect_agreement(within=60.0)
    world.run(7.0)
    return measure(world, members, faulty, None, strike)


def stall_joiner(size, seed):
    world, members = form(size - 1, seed)
    world.start(joiner := world.add("joiner:7400"))
    world.expect_agreement(within=10.0)
    return measure(world, [*members, joiner], 0, None, lambda *_: world.pause(joiner, 5.0))


def hide_observers(size, seed):
    """Nobody is left to report the two, so the dead host's reports stay between the watermarks."""
    world, members = form(size, seed)
    observers, (*_, victim) = world.newest.observers, members
    hidden = list(dict.fromkeys(observers(victim)))[:2]
    dead = sorted({*hidden, *(one for observer in hidden for one in observers(observer)), victim} - {victim})
    world.crash(dead, silent=True)
    return measure(world, [one for one in members if one not in dead], 1, None, power_off)


def stall_voters(size, seed):
    world = World(seed=seed, trace_limit=0)
    members = add_members(world, size, 3, seed)
    world.start()
    world.expect_agreement(within=60.0)
    world.run(7.0)
    world.pause(members[:3], 100.0)
    world.run(20.0)
    before = world.counts["inputs_queued_in_pause"]
    world.run(20.0)
    return {"messages": (world.counts["inputs_queued_in_pause"] - before) / 3}


def tell_starved(size, voters, faulty, strike, seed, overload=2):
    """Members fail right after the bootstrap. Probes alone would ``overload`` the two cores."""
    cost = overload / (20 * size)
    costs = {"received": cost, "sent": cost, "view": 3 * cost}
    costs |= dict.fromkeys(("connected", "accepted", "failed"), 10 * cost)
    world = World(seed=seed, trace_limit=0, processors=make_processors(**costs))
    members = add_members(world, size, voters, seed)
    world.start(members[0])
    world.expect_agreement(within=10.0)
    world.start()
    if not world.run_until(world.agreed, WAIT) or len(world.live) < size:
        return {"stayed": inf, "views": 0}
    world.run(3.0)
    return measure(world, members, faulty, None, strike)


def tell_on_two_cores(size, seed):
    """A tenth is killed, five seconds after a bootstrap at the costs of real processes."""
    world = World(seed=seed, trace_limit=0, processors=Processors.measured(cores=2))
    members = add_members(world, size, size, seed)
    world.start()
    world.expect_agreement(within=WAIT)
    world.run(5.0)
    return measure(world, members, size // 10, None, kill)


def tell_with_rare_probes(size, seed):
    world, members = form(size, seed, settings=Settings(probe_interval=5.0))
    world.run(30.0)
    return measure(world, members, 1, None, power_off)


def add_members(world, size, voters, seed):
    hosts = Random(seed).sample(range(1000), size)
    return [world.add(f"m{host}:7400", votes=index < voters) for index, host in enumerate(hosts)]


def lose_messages(world, victims, others):
    lose(0.1, world, tcp=False, seconds=40.0)


def lose_few(world, victims, others):
    lose(0.01, world, tcp=False, seconds=15.0)


def slow_all(world, victims, others):
    world.link(ANY, ANY, Link(latency=Uniform(0.3, 0.6)))
    world.run(20.0)


def cut_link(world, victims, others):
    world.black_hole(others[0], others[1])
    world.run(15.0)


def cut_some_observers(world, victims, others):
    """Observers on L rings or more lose the member, but too few of them for its removal."""
    observers, cut = world.newest.observers(victims[0]), set()
    for observer in observers:
        if sum(one in cut for one in observers) < world.settings.l or len(cut) < 2:
            cut.add(observer)
    world.black_hole(victims, sorted(cut))


def cut_links_in_turn(world, victims, others):
    for peer in others[1:4]:
        world.black_hole(others[0], peer)
        world.run(6.0)
        world.heal()
        world.run(8.0)


def stop_network(world, victims, others):
    interrupt(world, [[member] for member in others], world.rng.uniform(3.0, 21.0))


def keep_updating(world, victims, others):
    with suppress(RapidError):
        world.update(others[-1], metadata={"at": str(world.now)})
    world.after(1.0, partial(keep_updating, world, victims, others))


STORIES = {
    "10 are idle": partial(tell, 10, 0, None, None),
    "5 lose 10 % of all messages": partial(tell, 5, 0, None, lose_messages),
    "10 are on a slow network": partial(tell, 10, 0, None, slow_all),
    "one link among 3 is broken": partial(tell, 3, 0, None, cut_link),
    "a kill among 5 beside a broken link": partial(tell, 5, 1, cut_link, kill),
    "three links among 5 break in turn": partial(tell, 5, 0, None, cut_links_in_turn),
    "the network of 3 fails for a while": partial(tell, 3, 0, None, stop_network),
    "the network of 24 fails for a while": partial(tell, 24, 0, None, stop_network),
    "some observers lose a member, beside updates": partial(tell, 10, 1, keep_updating, cut_some_observers),
    "some observers lose a member, at 1 % loss": partial(tell, 10, 1, lose_few, cut_some_observers),
    "two observers of a dead host die with all of theirs": partial(hide_observers, 60),
    "a joiner among 5 stalls for 5 s": partial(stall_joiner, 5),
    "a silent host among 5, with probe_interval=5": partial(tell_with_rare_probes, 5),
    "3 voters of 40 stall": partial(stall_voters, 40),
    "14 of 20 lose power, with 3 voters": partial(tell_with_voters, 20, 3, 14, power_off),
    "10 of 100 are killed, on two cores": partial(tell_on_two_cores, 100),
    "5 of 50 starved members are killed": partial(tell_starved, 50, 50, 5, kill),
    "5 of 50 starved members lose power": partial(tell_starved, 50, 50, 5, power_off),
    "15 of 50 starved members are killed": partial(tell_starved, 50, 50, 15, kill),
    "10 of 100 starved members are killed, with 5 voters": partial(tell_starved, 100, 5, 10, kill),
    "5 of 50 are killed, at a fourfold overload": partial(tell_starved, 50, 50, 5, kill, overload=4),
}
