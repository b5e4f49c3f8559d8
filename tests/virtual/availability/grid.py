"""Crosses each fault of one member with each background and size, with and without leases.

A cell is named like ``silent/spike/10/leases``. Like ``membership.py``, this uses only the simulator.
"""

from functools import partial
from itertools import permutations, product
from math import inf

from rapid import simulation
from rapid.simulation import ANY, Link, Uniform
from tests.virtual.availability.membership import (
    count_evictions,
    deafen,
    form,
    kill,
    lose,
    power_off,
)
from tests.virtual.availability.realism import delay_timers, time_out_stream

WAIT = 90.0
"""Seconds after which the faulty member counts as staying."""
LEASE_COST = 8
"""The number of subjects whose probes take about as many messages as a lease."""
MARGIN = 0.1
"""The part of a lease before its end at which work is cancelled."""


class Leases:
    """Has every member hold a lease, and records whose work would have been cancelled."""

    def __init__(self, world):
        self._world, self._until, self.interrupted = world, {}, set()
        world.subscribe(self._follow)
        for process in world.live:
            world.call(process, lambda node, now: node.use_lease(True, now))
        assert world.run_until(lambda: len(self._until) == len(world.live), 30.0)

    def _follow(self, address, event):
        world, kind = self._world, type(event).__name__
        process = world.processes_of(address)[-1]
        if kind == "LeaseRenewed":
            if process.clock(world.now) > self._until.get(address, inf) - MARGIN * world.settings.lease:
                self.interrupted.add(address)
            self._until[address] = event.until
        elif kind == "Installed":
            view = event.configuration.cluster_id, event.configuration.version
            world.after(0.0, lambda: world.call(process, lambda node, now: node.release(*view, now)))


def interrupt(world, groups, seconds):
    """Stall the TCP connections between these groups."""
    for senders, receivers in permutations(groups, 2):
        world.link(senders, receivers, Link(loss=1.0, tcp=True))
    world.run(seconds)
    world.heal()


# the backgrounds; the spikes and the outage end before the fault, and the others last


def spike(world, members):
    latency = world.rng.uniform(0.5, 1.5)
    world.link(ANY, ANY, Link(latency=Uniform(latency, 1.2 * latency)))
    world.run(5.0)
    world.heal()
    world.run(3.0)


def spike_with_jitter(world, members):
    """Timers are up to 10 ms late now and then, as beside an application that computes."""

    def hiccup():
        world.pause([member for member in members if world.processes_of(member)[-1].alive], 0.01)
        world.after(world.rng.uniform(0.011, 0.04), hiccup)

    hiccup()
    world.run(4.0)
    spike(world, members)


def outage(world, members):
    interrupt(world, [[member] for member in members], world.rng.uniform(3.0, 8.0))
    world.run(3.0)


def stall(world, members, longest=1.0):
    """Each application holds the GIL in one long call after the other, 0.1 s apart."""

    def hold(member):
        if world.processes_of(member)[-1].alive:
            world.pause(member, seconds := longest * world.rng.uniform(0.8, 1.0))
            world.after(seconds + 0.1, partial(hold, member))

    for member in members:
        world.after(world.rng.random(), partial(hold, member))
    world.run(8.0)


def stall_some(world, members):
    stall(world, world.rng.sample(members, len(members) // 3), 0.5)


def load_unevenly(world, members):
    """Half of the members take up to 20 ms for each message."""
    for member in world.rng.sample(members, len(members) // 2):
        world.slow(member, world.rng.uniform(0.0, 0.02))
    world.run(8.0)


def fail_streams(world, members):
    """Each member loses a stream to a subject every 20 s, and learns of it within 2 s."""
    view = world.newest

    def fail_one():
        receiver = world.rng.choice(view.subjects(sender := world.rng.choice(members)))
        time_out_stream(world, sender, receiver, world.rng.uniform(0.0, 2.0))
        world.after(world.rng.expovariate(len(members) / 20), fail_one)

    fail_one()
    world.run(8.0)


def starve(world, members):
    """Two cores have half of the CPU time that probes at the full rate and leases would take."""
    subjects = min(len(members) - 1, world.settings.k)
    cost = 1 / (len(members) * (subjects + LEASE_COST * bool(world.stats()["LeaseRenewed"])))
    connection = dict.fromkeys(("connected", "accepted", "failed"), min(10 * cost, 0.02))
    costs = {"received": cost, "sent": cost, "view": 3 * cost} | connection
    world.set_processors(make_processors(**costs))
    world.run(10.0)


def make_processors(**costs):
    return simulation.Processors(**costs, cores=2, prompt_timers=True)


FAULTS = {"killed": kill, "silent": power_off, "one-way": deafen}
BACKGROUNDS = {
    "quiet": lambda world, members: None,
    "spike": spike,
    "jitter": spike_with_jitter,
    "outage": outage,
    "loss": lambda world, members: lose(0.3, world, tcp=True, seconds=15.0),
    "stalls": stall,
    "some stall": stall_some,
    "uneven": load_unevenly,
    "streams": fail_streams,
    "starved": starve,
}
SIZES = 3, 5, 10, 50


def tell(fault, background, size, leased, seed):
    options = {"processors": make_processors()} if background == "starved" else {}
    world, members = form(size, seed, **options)
    delay_timers(world, seed)
    leases, formed = Leases(world) if leased else None, world.now
    BACKGROUNDS[background](world, members)
    *others, victim = world.rng.sample(members, size)
    was_evicted = count_evictions(world, [victim], formed)
    world.run_until(lambda: victim in world.newest, WAIT)
    began, version, sent = world.now, world.newest.version, []
    world.watch(lambda *_: sent.append(None))
    FAULTS[fault](world, [victim], others)
    is_removed = world.run_until(lambda: victim not in world.newest, WAIT)
    figures = {"stayed": world.now - began if is_removed else inf, "views": world.newest.version - version}
    world.run(2.0)
    figures["evictions"] = was_evicted + count_evictions(world, others, formed)
    figures["messages"] = len(sent) / size
    return figures | ({"interruptions": len(leases.interrupted - {victim})} if leased else {})


def split_evenly(size, seed):
    world, members = form(size, seed)
    formed = world.now
    interrupt(world, [members[0::2], members[1::2]], world.rng.uniform(2.0, world.rng.choice((8.0, 25.0))))
    world.run(20.0)
    return {"evictions": count_evictions(world, members, formed), "healed": world.agreed()}


def split_briefly(size, seed):
    """The split ends before many voters can have found that they are no majority."""
    world, members = form(size, seed)
    formed = world.now
    interrupt(world, [members[0::2], members[1::2]], world.rng.uniform(4.0, 8.0))
    world.run(20.0)
    return {"evictions": count_evictions(world, members, formed)}


def lose_quorum(size, seed):
    """Return as ``stayed`` how long the last survivor has gone without ``QuorumLost``."""
    world, members = form(size, seed)
    began = world.now
    world.crash(members[: world.rng.randint((size + 1) // 2, size - 1)], silent=True)
    is_told = world.run_until(lambda: all(process.quorum_lost for process in world.live), WAIT)
    return {"stayed": world.now - began if is_told else inf}


STORIES = {
    **{
        f"{fault}/{background}/{size}{'/leases' * leased}": partial(tell, fault, background, size, leased)
        for fault, background, size, leased in product(FAULTS, BACKGROUNDS, SIZES, (False, True))
    },
    **{f"even split of {size}": partial(split_evenly, size) for size in (4, 6, 10, 20, 50)},
    "short even split of 22": partial(split_briefly, 22),
    **{f"no quorum among {size}": partial(lose_quorum, size) for size in (3, 4, 5, 10, 20, 50)},
}
