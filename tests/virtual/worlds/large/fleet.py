"""A large cluster in three zones or regions. Each member has a core of its own, at the measured costs."""

from math import inf
from random import Random

from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.lease.offers import OFFERS, Offer, encode_offers
from rapid.protocol.outputs import Evicted, LeaseRenewed
from rapid.settings import Settings
from rapid.simulation import Link, Processors, Uniform, World
from rapid.simulation.random_worlds.checks import EndNotifications, Stability
from rapid.simulation.random_worlds.exclusive_work import ExclusiveWork

ZONES = 0.002, 0.002, 0.002
REGIONS = 0.03, 0.08, 0.15
"""The round trips between the three places, in seconds."""
CLEAN_UP = 0.1
"""The part of a lease before its end at which work is cancelled."""
FIRST_PROBES = 7.0
"""Seconds after a mass join until every member probes at the usual rate."""


class Fleet:
    """The world checks at all times that healthy members stay, and that no item has two owners.

    Without a ``lease`` nobody does exclusive work.
    """

    def __init__(self, seed, size, round_trips=ZONES, lease=2.0):
        self.rng = Random(f"{seed}/fleet")
        self.round_trips, self.lease = round_trips, lease
        self.offers = {OFFERS: encode_offers([Offer("shards", "items", lease)])} if lease else {}
        settings = Settings(lease=lease) if lease else Settings()
        self.world = world = World(seed, settings, processors=Processors.measured(members=1))
        self.places = [], [], []
        self.stability = Stability(world)
        EndNotifications(world)
        self.work = ExclusiveWork(world, self.rng, share=1.0 if lease else 0.0, drain=0.01)
        self._until, self._spare, self._dismissed = {}, {}, set()
        world.subscribe(self._follow)
        self.start(size)
        world.expect_agreement(60.0)
        # the first leases follow the embargo, and queue up at a keeper that has no connections yet
        world.run(max(FIRST_PROBES, embargo_time(settings) + 1.3 * settings.lease) + self.rng.random())
        self._spare.clear()

    @property
    def healthy(self):
        """The members that run, stay, and have no fault."""
        members = (one.host.endpoint for one in self.world.live if one.membership)
        return [one for one in members if one not in self.stability.suspects]

    @property
    def is_settled(self):
        """Whether all members have the view that they should."""
        world = self.world
        waits = any(one.node.wanted or one.host.endpoint in self._dismissed for one in world.live)
        return world.agreed() and not waits

    @property
    def root(self):
        return self.world.newest.voters[0]

    @property
    def keeper(self):
        return self.world.newest.first_voter

    def start(self, count, over=0.0):
        """Start new members in all places. Like a registry, the newest view names their seeds."""
        world = self.world
        listed = world.newest.endpoints if world.newest else ()
        seeds = [*self.rng.sample(listed, 2), self.rng.choice(self.healthy)] if listed else None
        new = []
        for number in range(len(world.hosts), len(world.hosts) + count):
            new.append(world.add(f"m{number}:7400", seeds=seeds, metadata=self.offers))
            self._place(new[-1], number % 3)
        world.start(new, over=over)

    def _place(self, member, place):
        for other, members in enumerate(self.places):
            if other != place and members:
                seconds = self.round_trips[place + other - 1]
                self.world.link(
                    member, members, Link(latency=Uniform(seconds / 2, seconds * 0.55)), both=True
                )
        self.places[place].append(member)

    def stop(self, members):
        self.dismiss(members)
        self.world.leave(members)

    def dismiss(self, members):
        """Expect the removal of these members, although they still run."""
        self.stability.suspects.update(dict.fromkeys(members))
        self._dismissed.update(members)

    def cut_off(self, members, seconds):
        """Separate these members from all others for a while. They may be removed, and then return."""
        world = self.world
        self.stability.suspects.update(dict.fromkeys(members))
        world.partition([members, [host.endpoint for host in world.hosts if host.endpoint not in members]])
        world.after(seconds, lambda: world.network.divide(world.hosts, []))

    def acquit(self):
        """Count all members as healthy again, and forget how close their leases came to their end."""
        self.stability.suspects.clear()
        self._spare.clear()

    def measure_spare(self):
        """Return the least seconds by which each healthy owner's work has escaped a cancellation."""
        return {one: self._find_spare(one) for one in self.healthy if one in self._until}

    def _find_spare(self, member):
        now = self.world.processes_of(member)[-1].clock(self.world.now)
        left = self._until.get(member, inf) - CLEAN_UP * self.lease - now
        return min(left, self._spare.get(member, inf))

    def _follow(self, member, event):
        if isinstance(event, LeaseRenewed):
            self._spare[member] = self._find_spare(member)
            self._until[member] = event.until
        elif isinstance(event, Evicted):  # it owns nothing until it is back; Stability judges the removal
            self._until.pop(member, None)
