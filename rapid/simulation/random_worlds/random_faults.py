"""Random worlds with up to some dozens of members and any combination of faults."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, override

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import GossipBatch, Message
from rapid.protocol.outputs import Event, Evicted, JoinFailed
from rapid.settings import Settings
from rapid.simulation.engine.process import Process
from rapid.simulation.links import BLACK_HOLE, HEALTHY, LAN, Flap, Link, LongTail, Uniform
from rapid.simulation.random_worlds.base import RECOVERY_TIMEOUT, RandomWorld
from rapid.simulation.random_worlds.checks import unsettled
from rapid.simulation.world import ANY

STEPS: dict[str, Callable[[GossipBatch], bool]] = {
    "vote": lambda batch: bool(batch.votes),
    "prepare": lambda batch: bool(batch.prepares),
    "promise": lambda batch: bool(batch.promises),
    "accept": lambda batch: bool(batch.accepts),
}
"""For each step of the consensus, whether a member takes it by sending a gossip batch."""
PATHS = (
    "fast_decisions",
    "classic_decisions",
    "learned_decisions",
    "classic_rounds",
    "second_classic_rounds",
    "implicit_alerts",
    "reinforcements",
    "gossip_exchanges",
    "gossip_floods",
    "random_syncs",
    "catch_up_requests",
    "cuts_caught_up",
    "joins_from_address_in_use",
    "joins_rejected",
    "late_gossip",
    "Evicted",
    "Left",
    "QuorumLost",
    "QuorumRestored",
    "epoch_resets_proposed",
    "unstable_subjects_expired",
    "node_ids_renewed",
    "seeds_probed",
    "other_clusters_found",
    "merges",
    "snapshots_installed",
    "connections_not_opened",
    "packets_retransmitted",
    "health_checks",
    "messages_injected",
)
"""Counters of protocol paths that a large run must cover. None of them may stay 0."""


class RandomFaults(RandomWorld):
    """A cluster with a few random faults, which must recover once these are over.

    Safety is checked all the time, and liveness after the faults. Processes that failed to join in time are
    restarted, as a supervisor does, and so are evicted processes that do not rejoin.
    """

    stream = "swarm"
    shrinks = 0.5

    @override
    def prepare(self) -> None:
        rng = self.rng
        # with L above a third of K, losing a few observers keeps the reports of a crash below L
        k = rng.randint(4, 10)
        settings = rng.choice(
            (
                Settings.lan(),
                Settings.lan(),
                Settings.local(),
                Settings.lan(k=k, h=4, l=rng.randint(1, k // 3)),
                Settings.lan(full_mesh_limit=rng.randint(1, 12), gossip_interval=0.05),
                Settings.lan(view_history=1, fast_round_timeout=0.2, coordinator_stagger=0.02),
            )
        )
        if self.is_shrunk:  # most large paths begin beyond this limit
            settings = replace(settings, full_mesh_limit=min(settings.full_mesh_limit, 1 + self.seed % 7))
        # members are removed again and again when replies take longer than the probe timeout
        quick = settings.probe_timeout < 0.5
        latency = LAN if quick else rng.choice((LAN, LAN, Uniform(0.0, 0.2), LongTail(0.001, 0.05)))
        self.create_world(settings, latency=latency, rejoin=rng.random() < 0.7)
        self.size = rng.choice((rng.randint(3, 8), rng.randint(3, 12), rng.randint(9, 30)))
        self.merging = False
        self.members = self.populate()
        self.world.counts["second_classic_rounds"] = 0
        self.armed_fault: tuple[str, Callable[[Endpoint], None]] | None = None
        self._leaving: dict[Process, None] = {}
        self._incompatible: dict[Endpoint, None] = {}
        self.world.subscribe(self._supervise)
        self.world.watch(self._watch)

    def populate(self) -> list[Endpoint]:
        """Add members with one of several kinds of seeds.

        A first seed that restarts while it cannot reach the others bootstraps a separate cluster, as
        designed. So processes with several seeds are certain to end up in one cluster only when clusters
        merge.
        """
        world, size, way = self.world, self.size, self.rng.random()
        first = [f"m{number}:7400" for number in range(3)]
        self.merging = way >= 0.4
        if not self.merging:
            return world.add_members(size)
        if way < 0.7:
            return world.add_members(size, seeds=first, merge=True)
        if way < 0.85:
            return world.add_members(size, seeds=first, merge=True, expected=self.rng.randint(2, 3))
        # these two bootstrap separate clusters, which only a merge can unite
        one = world.add(first[0], seeds=first, merge=True)
        other = world.add(first[1], seeds=first[1:], merge=True)
        return [one, other, *world.add_members(size - 2, seeds=first, merge=True)]

    # -- running the world

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        world.start(over=rng.choice((0.0, 0.5, 5.0)))
        if rng.random() < 0.8:
            self._agree()
        faults = self.draw_faults()
        for _ in range(rng.randint(1, 8)):
            self.begin_one_of(faults)(self)
            world.run(rng.choice((0.0, rng.random(), rng.uniform(0.0, 8.0), rng.uniform(0.0, 30.0))))
        self._calm()

    def draw_faults(self) -> dict[str, Callable[[Any], None]]:
        """Draw the kinds of faults that this world may have."""
        return {name: FAULTS[name] for name in self.rng.sample(list(FAULTS), self.rng.randint(1, 5))}

    def _calm(self) -> None:
        """Heal the network and restart crashed processes, so that every view can regain its quorum."""
        rng, world = self.rng, self.world
        self.armed_fault = None
        world.heal()
        world.slow(ANY, 0.0)
        for host in world.hosts:
            if host.process is None and host.endpoint not in self._incompatible and self.returns():
                world.restart(host.endpoint, after=rng.random())
        if not world.run_until(world.agreed, RECOVERY_TIMEOUT):
            # a view may have lost its quorum, and its members must then have been notified. Processes that
            # find no cluster restart repeatedly, so they need not all be running
            self.settle_by(lambda: unsettled(world), world.now + 30.0)
            world.counts["clusters_without_quorum"] += 1
        self.settle()

    def returns(self) -> bool:
        """Return whether the next crashed process restarts after the faults."""
        return True

    def _supervise(self, endpoint: Endpoint, event: Event) -> None:
        if isinstance(event, JoinFailed) and endpoint not in self._incompatible:
            views = [view for process in self.world.live if (view := process.membership) is not None]
            # where all views have lost their quorum, no cluster could admit the next process
            if not views or any(map(self.world.has_quorum, views)):
                self.world.restart(endpoint, after=0.5 + self.rng.random())
        elif isinstance(event, Evicted) and not event.rejoining:
            self._replace(self.world.processes_of(endpoint)[-1])

    def _replace(self, evicted: Process) -> None:
        """Restart an evicted process once no view lists it. Until then, others may need its decision."""
        if not evicted.alive:
            return
        endpoint, node_id = evicted.host.endpoint, evicted.node_id
        for process in self.world.live:
            view = process.configuration
            member = None if view is None else view.member(endpoint)
            if member is not None and member.node_id == node_id:
                self.world.after(0.5 + self.rng.random(), lambda: self._replace(evicted))
                return
        self.world.restart(endpoint, after=0.5 + self.rng.random())

    def _agree(self) -> None:
        """Wait for agreement. It must be reached if the newest view has a quorum."""
        world = self.world
        if not self.await_recovery(world.agreed):
            if world.newest is None or world.has_quorum(world.newest):
                world.violated("liveness", f"no agreement within {RECOVERY_TIMEOUT} s: {world.summary()}")
            world.counts["clusters_without_quorum"] += 1

    # -- parts of the faults

    def _watch(self, sender: Endpoint, message: Message) -> None:
        if not isinstance(message, GossipBatch):
            return
        if any(prepare.rank.round > 2 for prepare in message.prepares):
            self.world.counts["second_classic_rounds"] += 1
        if self.armed_fault is not None:
            step, strike = self.armed_fault
            if STEPS[step](message):
                self.armed_fault = None
                self.world.after(0.0, lambda: strike(sender))

    def sample_running(self, part: float = 0.5) -> list[Endpoint]:
        """Pick up to the fraction ``part`` of the members, running or not, but never all."""
        most = max(1, int(len(self.members) * part))
        return self.rng.sample(self.members, min(len(self.members) - 1, self.rng.randint(1, most)))

    def running(self, part: float = 0.5) -> list[Endpoint]:
        """Pick each running member with the probability ``part``."""
        hosts = [host for host in self.world.hosts if host.process is not None]
        return [host.endpoint for host in hosts if self.rng.random() < part]

    def pair(self) -> tuple[Endpoint, Endpoint]:
        one, other = self.rng.sample(self.members, 2)
        return one, other

    def rate(self) -> float:
        return self.rng.choice((0.01, 0.1, 0.3, 0.8))

    def lossy(self) -> Link:
        """Return a link that loses messages, or in half of the worlds the packets of a TCP connection."""
        return Link(loss=self.rate(), tcp=self.tcp)

    def spare(self) -> list[Endpoint]:
        """Return running members in random order, as many as can fail while every view keeps its majority."""
        world = self.world
        running = [process for process in world.live if process not in self._leaving]
        current = {(process.host.endpoint, process.node.node_id) for process in running}
        spare = len(running) - 1
        for process in world.live:
            view = process.configuration
            if view is None:
                continue
            alive = sum((member.endpoint, member.node_id) in current for member in view.members)
            spare = min(spare, alive - view.size // 2 - 1)
        return self.rng.sample([process.host.endpoint for process in running], max(0, spare))

    def victims(self) -> list[Endpoint]:
        spare = self.spare()
        return spare[: self.rng.randint(1, len(spare))] if spare else []

    def leave(self) -> None:
        victims = self.victims()[:3]
        for victim in victims:
            process = self.world.processes_of(victim)[-1]
            self._leaving[process] = None
        self.world.leave(victims)

    def strike_down(self, sender: Endpoint) -> None:
        if self.spare() and self.is_alive(sender):
            self.world.crash(sender, silent=self.rng.random() < 0.5)

    def split(self, sender: Endpoint | None = None) -> None:
        members = self.rng.sample(self.members, len(self.members))
        at = self.rng.randint(1, len(members) - 1)
        self.world.partition([members[:at], members[at:]])

    def bridge(self) -> None:
        """Partition the members into two groups that have exactly one member in common."""
        members = self.rng.sample(self.members, len(self.members))
        at = self.rng.randint(1, len(members) - 1)
        self.world.partition([members[1:at], members[at:]], bridges=members[:1])

    def swizzle(self) -> None:
        """Cut off members one after another, and reconnect them in another order."""
        world, chosen = self.world, self.sample_running()
        for clog in (True, False):
            link = BLACK_HOLE if clog else HEALTHY
            for member in self.rng.sample(chosen, len(chosen)):
                delay = self.rng.uniform(0.0, 5.0) + (0.0 if clog else 5.0)
                world.after(delay, partial(world.link, member, ANY, link))

    def join(self) -> None:
        # if the others can merge into another cluster, a member that cannot would be left without a quorum
        fresh = self.world.add_members(self.rng.randint(1, 8), merge=self.merging)
        self.members += fresh
        self.world.start(fresh, over=self.rng.random())

    def incompatible_joiner(self) -> None:
        """Start a process with other watermarks, which must be rejected."""
        settings = self.world.settings
        if settings.h < settings.k:
            other = replace(settings, h=settings.k)
        elif settings.l < settings.h:
            other = replace(settings, h=settings.h - 1)
        else:
            other = (
                replace(settings, l=settings.l - 1) if settings.l > 1 else replace(settings, k=settings.k - 1)
            )
        address = Endpoint(f"misfit{len(self.world.hosts)}", 7400)
        self.world.add(address, settings=other)
        self._incompatible[address] = None
        self.world.start(address)

    def strike_on_step(self, strike: Callable[[Endpoint], None]) -> None:
        """Crash some members, and call ``strike`` on the next sender of a randomly chosen consensus step."""
        self.armed_fault = (self.rng.choice(list(STEPS)), strike)
        if victims := self.victims():
            self.world.crash(victims)

    def flap(self) -> Flap:
        return Flap(self.rng.uniform(0.1, 20.0), self.rng.uniform(0.1, 20.0), self.world.now)


class Reduced(RandomFaults):
    """Random faults after which half of the crashed processes, or all of them, are not restarted."""

    stream = "reduced"

    @override
    def prepare(self) -> None:
        super().prepare()
        self.share = self.rng.choice((0.0, 0.5))

    @override
    def returns(self) -> bool:
        if self.rng.random() < self.share:
            return True
        self.begin_fault("no restart")
        return False


FAULTS: dict[str, Callable[[RandomFaults], None]] = {
    "crash": lambda s: s.world.crash(s.victims()),
    "machine failure": lambda s: s.world.crash(s.victims(), silent=True),
    "restart": lambda s: s.world.restart(s.victims(), after=s.rng.choice((0.0, 0.1, 60.0 * s.rng.random()))),
    "leave": RandomFaults.leave,
    "join": RandomFaults.join,
    "incompatible joiner": RandomFaults.incompatible_joiner,
    "pause": lambda s: s.world.pause(s.running(), s.rng.choice((0.3, 2.0, 5.0, 10.0, 20.0))),
    "slow": lambda s: s.world.slow(s.sample_running(), s.rng.choice((0.001, 0.02))),
    "drift": lambda s: s.world.drift(s.sample_running(), s.rng.uniform(0.95, 1.05)),
    "loss": lambda s: s.world.link(ANY, ANY, s.lossy()),
    "ingress loss": lambda s: s.world.link(ANY, s.sample_running(), s.lossy()),
    "egress loss": lambda s: s.world.link(s.sample_running(), ANY, s.lossy()),
    "one-way black hole": lambda s: s.world.black_hole(*s.pair(), both=False),
    "two-way black hole": lambda s: s.world.black_hole(*s.pair()),
    "isolation": lambda s: s.world.isolate(s.sample_running(0.3)),
    "partition": RandomFaults.split,
    "partition with a bridge": RandomFaults.bridge,
    "swizzle": RandomFaults.swizzle,
    "flapping ingress": lambda s: s.world.link(ANY, s.sample_running(), Link(loss=1.0, flap=s.flap())),
    "flapping link": lambda s: s.world.link(*s.pair(), Link(loss=1.0, flap=s.flap()), both=True),
    "duplication": lambda s: s.world.link(ANY, ANY, Link(duplication=s.rate())),
    "reordering": lambda s: s.world.link(ANY, ANY, Link(reordering=s.rate(), late=Uniform(0.0, 1.0))),
    "old messages": lambda s: s.world.link(ANY, ANY, Link(duplication=0.1, late=Uniform(0.0, 3600.0))),
    "latency": lambda s: s.world.link(s.sample_running(), ANY, Link(latency=LongTail(0.05, 0.2))),
    "healing": lambda s: s.world.heal(),
    "crash at a step": lambda s: s.strike_on_step(s.strike_down),
    "partition at a step": lambda s: s.strike_on_step(s.split),
}
"""All faults, by name. None of them leaves the cluster without a quorum permanently."""
