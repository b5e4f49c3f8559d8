"""One world: its processes, the load on them, and the wait until all work runs again."""

import asyncio
import logging
from contextlib import contextmanager
from math import inf

import rapid
from rapid.testing.deadline import Deadline
from tests.virtual.worlds.bodies import SWALLOWING
from tests.virtual.worlds.ledger import Ledger
from tests.virtual.worlds.replica import Replica
from tests.virtual.worlds.ticks import Ticks
from tests.virtual.worlds.troubles import Trouble

POLL = 0.1
CALLS_PER_SECOND = 1.0
LINGERS = 10.0
"""Seconds after the end of a fault for which its reports may still get a member evicted."""
SETTLES_WITHIN = 90.0
"""Seconds after its last fault or change within which a cluster must run all work again."""


class Stuck(Exception):
    """The story cannot go on."""


class World:
    def __init__(self, network, plan, folder):
        self.network, self.plan, self.folder, self.random = network, plan, folder, network.random
        self.ledger = Ledger(network, plan)
        self.hosts = []
        self.ticks = Ticks(self.ledger, self.hosts)
        self.replicas = {}
        """The process on each host."""
        self.seeds = []
        self.moved = asyncio.Event()
        self.last_crash = -inf
        """Set when an item begins to move."""
        self._late_evictions = []
        self._versions = set()
        self._events_seen = 0
        self._called = [item for work in plan.works if work.stateful for item in work.items]

    @property
    def workers(self):
        return [replica for replica in self.replicas.values() if replica.works]

    async def begin(self):
        plan = self.plan
        self.network.link(latency=(plan.latency / 2, plan.latency), bandwidth=plan.bandwidth)
        hosts = [self.add_host() for _ in range(plan.members)]
        self.seeds = hosts[: plan.seeds]
        for host in hosts:
            self.start(host)
        if plan.gateway:
            self.start(self.add_host(), works=False)
        self._background = [asyncio.create_task(step()) for step in (self._load, self._watch)]
        await self.settle()

    async def end(self):
        """Check what must have happened by now."""
        await self.settle()
        began = self.network.now
        self.ticks.compare_clocks()
        for schedule in self.plan.schedules:
            runs, limit = self.ticks.runs[schedule.name], 2 * schedule.every + min(self.ticks.skew, 30) + 3
            # after its owner's crash, a schedule waits out the lease like any other work
            limit += max(0.0, self.last_crash + 1.1 * self.plan.lease / (1 - self.plan.drift) + 1 - began)
            await self.wait(
                lambda runs=runs: runs and runs[-1].term.began > began,
                "every tick",
                f"{schedule.name} does not tick",
                limit,
            )
            self.ticks.check_gaps(schedule)
        swallows = any(work.body in SWALLOWING for work in self.plan.works)
        for entry in self.network.events:
            if swallows and entry.event.startswith("exclusive work goes on after the lease"):
                self.ledger.counts["swallowed cancellations"] += 1
            elif entry.level >= logging.ERROR and not self.ledger.troubles.between(entry.time, entry.time):
                self.ledger.violate("no error", f"{entry.who} logged {entry.event!r} at {entry.time:.3f}")

    def add_host(self):
        host, drift = self.network.address(), self.plan.drift
        if drift:
            self.network.drift(host, 1 + self.random.choice([-drift, drift]))
        self.hosts.append(host)
        return host

    def start(self, host, *, works=True):
        self.replicas[host] = Replica(self, host, works=works)

    async def kill(self, replica, *, silent=False):
        replica.stopped_until, self.last_crash = inf, self.network.now
        del self.replicas[replica.host]
        await self.network.crash(replica.host, silent=silent)

    @contextmanager
    def trouble(self, *replicas, is_wide=False):
        trouble = Trouble([replica.host for replica in replicas], self.network.now, is_wide=is_wide)
        self.ledger.troubles.append(trouble)
        for replica in replicas:
            replica.is_settled = False
        yield trouble
        trouble.ended = min(trouble.ended, self.network.now)

    def on_move(self, term):
        """Aim a call at an item that moves just now."""
        self.moved.set()
        if term.item in self._called and self.random.random() < 0.6:
            self._call(term.item)

    async def wait(self, condition, promise, problem, limit=SETTLES_WITHIN):
        deadline = Deadline(self.network, limit)
        while not condition():
            if deadline.has_passed():
                self.ledger.violate(
                    promise, f"after {limit:g} s {problem() if callable(problem) else problem}"
                )
                raise Stuck
            await asyncio.sleep(POLL)

    async def settle(self, without=()):
        """Wait until these members agree on a view of themselves, and each item runs on its owner."""

        def present():
            return [replica for replica in self.replicas.values() if replica not in without]

        await self.wait(
            lambda: not self._find_problem(present()), "work resumes", lambda: self._find_problem(present())
        )
        for replica in present():
            replica.is_settled = True
        while self._late_evictions and not without:
            self._late_evictions.pop().ended = self.network.now

    def _find_problem(self, replicas):
        hosts = sorted(replica.host for replica in replicas)
        for replica in replicas:
            if replica.task.done():
                replica.task.result()
            if replica.cluster is None or not replica.cluster.status.is_ready:
                return f"{replica} is not ready: {replica.cluster and replica.cluster.status}"
            if replica.cluster.status.outranked_by is not None:  # its work is about to stop
                return f"{replica} is outranked"
            if sorted(map(str, replica.cluster.view.endpoints)) != hosts:
                return f"{replica} has other members: {replica.cluster.view}"
        for work in self.plan.works:
            for item in work.items:
                owners = {one.find_owner(*item) for one in replicas if work.name in one.blocks}
                owner = self.replicas.get(str(owners.pop())) if len(owners) == 1 else None
                term = owner and owner.terms.get(item)
                if not (term and term.functions and term.is_restored == work.stateful and not term.is_moving):
                    return f"{item} does not run on its owner, {owner}"
        return None

    def _call(self, item):
        if callers := [one for one in self.replicas.values() if one.is_running and not one.is_leaving]:
            self.random.choice(callers).call(item, is_patient=self.random.random() < 0.8)

    async def _load(self):
        while True:
            await asyncio.sleep(self.random.expovariate(CALLS_PER_SECOND))
            self._call(self.random.choice(self._called))

    def _check_eviction(self, host, at):
        """An eviction is a failure. It needs a fault as its cause, and prolongs one that seemed over."""
        troubles = self.ledger.troubles
        if troubles.between(at, at, [host]):
            return
        if causes := troubles.between(at - LINGERS, at, [host]):
            self.ledger.counts["late evictions"] += 1
            self._late_evictions.append(late := Trouble([host], causes[-1].ended))
            troubles.append(late)
        else:
            self.ledger.violate("stays a member", f"{self.network.name(host)} was evicted without a fault")

    async def _watch(self):
        network = self.network
        while True:
            await asyncio.sleep(POLL)
            events = network.events
            for entry in events[self._events_seen :]:
                version = entry.fields.get("cluster_id"), entry.fields.get("version")
                if entry.event == "view changed" and version not in self._versions:
                    self._versions.add(version)
                    for host in entry.fields["failed"]:
                        self._check_eviction(host, entry.time)
            self._events_seen = len(events)
            if self.ledger.troubles.between(network.now, network.now):
                for replica in self.replicas.values():
                    self.ledger.watch_owners(replica)


def is_member(replica, view):
    member = view.member(replica.cluster.endpoint)
    return isinstance(member, rapid.Member) and member.node_id == replica.cluster.node_id
