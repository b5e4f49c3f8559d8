"""Random worlds in which a spike of load or delay hits a cluster with leases, on two shared cores.

An overload must end with its cause: within ``RECOVERY`` seconds every owner works again, and the members send
no more than they did before. ``python -m tests.virtual.worlds spikes`` runs a range of seeds.

A world has 12 to 60 members, which use a third of the two cores while idle. The spike is up to 10 s of load,
delay or a wave of updates. Afterwards messages must fall back to 1.25 times their idle rate. A wave in a full
mesh gets 60 s to recover, because each alert goes to every member.
"""

from dataclasses import replace
from random import Random

from rapid.protocol.outputs import Installed, LeaseRenewed
from rapid.simulation import Link, Processors, Uniform, World
from rapid.simulation.world import ANY
from tests.protocol.lease.worlds import MARGIN

RECOVERY = 30.0
"""Seconds from the end of a spike until the cluster is calm."""
CALM = 4.0
"""Seconds for which the messages are counted, and for which all work must run."""
MORE = 1.25
"""The factor by which the messages may exceed those before the spike."""
COSTS = "received", "sent", "connected", "accepted", "failed", "view", "view_member"


class Service:
    """A cluster whose idle traffic takes ``load`` of two cores. The first ``owners`` members use leases."""

    def __init__(self, size, *, voters=None, owners=None, load=1 / 3, seed=1):
        self.world = world = World(seed, processors=Processors(cores=2), trace_limit=0)
        voters = size if voters is None else voters
        self.members = [world.add(f"m{n}:7400", votes=n < voters) for n in range(size)]
        self.owners = self.members[::-1][:owners]
        self.sent, self.keepers, self._until, self._lapsed_at = 0, set(), {}, -1.0
        world.start()
        world.expect_agreement(120.0)
        world.subscribe(self._follow)
        world.watch(self._count)
        for owner in self.owners:
            world.update(owner, metadata={"rapid.work": f'[["shards","",{world.settings.lease}]]'})
            world.call(world.processes_of(owner)[-1], lambda node, now: node.use_lease(True, now))
        world.run(12.0)
        self._scale = 1.0
        self.multiply_costs(0.01)
        cpu = world.cpu
        world.run(CALM)
        self._scale = 0.01 * load * 2 * CALM / (world.cpu - cpu)
        self.multiply_costs(1.0)
        self.idle = 0
        for _ in range(4):  # members slow down for a while when the costs rise, so one count may be too low
            sent = self.sent
            world.run(CALM)
            self.idle = max(self.idle, self.sent - sent)
        self.keepers.clear()

    def multiply_costs(self, factor):
        measured = replace(Processors.measured(cores=2), prompt_timers=True)
        costs = {name: getattr(measured, name) * self._scale * factor for name in COSTS}
        self.world.set_processors(replace(measured, **costs))

    def _count(self, sender, message):
        self.sent += 1
        if type(message).__name__ == "LeaseQuery":
            self.keepers.add(sender)

    def _follow(self, address, event):
        process = self.world.processes_of(address)[-1]
        if isinstance(event, LeaseRenewed):
            if self._is_idle(address):
                self._lapsed_at = self.world.now
            self._until[address] = event.until
        elif isinstance(event, Installed):
            view = event.configuration
            release = lambda node, now: node.release(view.cluster_id, view.version, now)  # noqa: E731 - short
            self.world.after(0.0, lambda: self.world.call(process, release))

    def _is_idle(self, owner):
        now = self.world.processes_of(owner)[-1].clock(self.world.now)
        return now >= self._until.get(owner, now) - MARGIN * self.world.settings.lease

    def works_since(self, start):
        """Return whether all owners have had a lease without interruption since that time."""
        return self._lapsed_at < start and not any(map(self._is_idle, self.owners))

    def measure_recovery(self, limit=RECOVERY):
        """Return the seconds until the cluster is calm, or None if it is not within the limit."""
        world, began = self.world, self.world.now
        while (start := world.now) <= began + limit:
            sent = self.sent
            world.run(CALM)
            if self.works_since(start) and world.agreed() and self.sent - sent <= MORE * self.idle:
                return start - began
        return None

    # -- the spikes

    def load(self, rng, seconds):
        """Other programs take most of the CPU time."""
        self.multiply_costs(rng.uniform(2.0, 5.0))
        self.world.run(seconds)
        self.multiply_costs(1.0)

    def delay(self, rng, seconds):
        delay = rng.choice((0.08, rng.uniform(0.02, 0.25), rng.uniform(0.25, 1.0)))
        self.world.link(ANY, ANY, Link(latency=Uniform(0.8 * delay, 1.2 * delay)))
        self.world.run(seconds)
        self.world.heal()

    def freeze(self, rng, seconds):
        """The whole machine stands still, as in a live migration."""
        self.world.pause(ANY, seconds / 3)
        self.world.run(seconds / 3)

    def slow_keeper(self, rng, seconds):
        self.world.slow(keeper := self.world.newest.first_voter, rng.uniform(0.002, 0.01))
        self.world.run(seconds)
        self.world.slow(keeper, 0.0)

    def wave(self, rng, seconds):
        """All members update their metadata while the CPU is short."""
        for member in self.members:
            self.world.update(member, metadata={**self.world.newest.member(member).metadata, "ready": "yes"})
        self.load(rng, seconds)


SPIKES = Service.load, Service.delay, Service.freeze, Service.slow_keeper, Service.wave


def run_world(seed):
    """Return what happened, the seconds until the cluster was calm or None, and the number of keepers."""
    rng = Random(seed)
    size = rng.choice((12, 20, 30, 40, 60, 60))
    voters, owners = rng.choice((size, size, size, 5)), rng.choice((size, size, size // 2, 2))
    spike, seconds = SPIKES[seed % len(SPIKES)], rng.uniform(1.0, 10.0)
    service = Service(size, voters=voters, owners=owners, seed=seed)
    spike(service, rng, seconds)
    story = f"{spike.__name__} for {seconds:.1f} s; {size} members, {voters} voters, {owners} owners"
    # in a full mesh each alert goes to all members, so the wave's own work takes long on slow cores
    is_mesh_wave = spike is Service.wave and voters == size <= service.world.settings.full_mesh_limit
    return story, service.measure_recovery(RECOVERY * (2 if is_mesh_wave else 1)), len(service.keepers)
