"""One crossed world: random faults of the test kit, and then the checks that all work goes on and ends."""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import rapid
from rapid.testing.deadline import Deadline
from rapid.testing.nemesis import ALL_KINDS
from tests.support.virtual_signals import cancel_at_sigterm
from tests.virtual.worlds.crossed.lasting import LASTING, bound
from tests.virtual.worlds.crossed.oracle import Oracle, Violation
from tests.virtual.worlds.crossed.worker import BLOCKS, SHARDS, Worker

FAULTY = 25.0
"""Seconds with faults."""


@dataclass(frozen=True)
class Plan:
    members: int
    voters: int
    seeds: int
    durable: bool
    keep_quorum: bool
    intensity: float
    lease: float
    latency: float
    loss: float
    drain: float
    even: bool
    at_least_once: bool
    eager: bool
    checks: bool
    balanced: bool
    """Whether the only seed is one address that is balanced over the voters."""
    lasting: str | None
    """The fault that strikes one member at the end, and stays."""
    cancels: str | None
    """The block that has ``cancel_tasks``, beside the lock b."""


def draw_plan(random: Random) -> Plan:
    members = random.choice([1, 2, 2, 3, 3, 3, 3, 4, 4, 5])
    voters = random.choice([members, members, 3 if members > 3 else 1])
    return Plan(
        members,
        voters,
        seeds=min(voters, random.choice([1, 3, 3])),
        durable=random.random() < 0.4,
        keep_quorum=voters >= 3 and random.random() < 0.5,
        intensity=random.choice([1, 2, 3]),
        lease=random.choice([0.5, 2.0, 2.0, 2.0, 12.0]),
        latency=random.choice([0.001, 0.01]),
        loss=random.choice([0, 0, 0, 0.01]),
        drain=random.choice([0, 0, 0.2, 1.5]),
        even=random.random() < 0.5,
        at_least_once=random.random() < 0.3,
        eager=random.random() < 0.5,
        checks=random.random() < 0.5,
        balanced=random.random() < 0.15,
        lasting=random.choice(list(LASTING)) if voters >= 3 and random.random() < 0.5 else None,
        cancels=random.choice([None, "singleton", "singleton", "shards", "schedule"]),
    )


class World:
    def __init__(self, network, plan, folder):
        self.network, self.plan, self.folder, self.random = network, plan, folder, network.random
        self.oracle = Oracle(network, plan)
        self.addresses = [network.address() for _ in range(plan.members)]
        self.seeds = [network.address()] if plan.balanced else self.addresses[: plan.seeds]
        self.workers, self.starts = {}, Counter()
        self.broken_until = dict.fromkeys(self.addresses, 0.0)
        """Until when the self-check of each host fails, also in a new process."""
        self.is_busy, self.has_healed = True, False

    async def run(self):
        network, plan = self.network, self.plan
        network.link(latency=(plan.latency / 5, plan.latency))
        loss = network.link(loss=plan.loss)
        if plan.balanced:
            network.balance(self.seeds[0], self.addresses[: plan.voters])
        for address in self.addresses:
            network.launch(self._run_program, address)
        await self._expect(self._is_whole, "the blocks are not entered")
        own = dict.fromkeys([self.re_enter, self.cancel_block, self.update], 2)
        if plan.checks:
            own |= {self.fall_sick: 5, self.all_fall_sick: 1}
        await network.inject_faults(
            FAULTY,
            kinds=ALL_KINDS | own,
            intensity=plan.intensity,
            keep_quorum=plan.keep_quorum,
            recovery=150,
        )
        self.is_busy, self.has_healed = False, True
        if plan.lease < 1:  # two retransmissions outlast such a lease, so the loss is a fault that must end
            loss.end()
        await self._check_progress()
        if plan.lasting:
            await self._check_lasting_fault()
        await network.stop(*self.addresses, grace=90 + 6 * plan.lease)
        if killed := [entry.event for entry in network.events if entry.event.startswith("kill ")]:
            raise Violation("programs end", killed[0])

    async def _run_program(self, address):
        cancel_at_sigterm()
        self.starts[address] += 1
        votes = address in self.addresses[: self.plan.voters]
        state = self.folder / self.network.name(address) if votes and self.plan.durable else None
        self.workers[address] = worker = Worker(self, address)
        await worker.run(seeds=self.seeds, settings=self.network.settings, votes=votes, state=state)

    # planned changes, which the kit draws among its faults

    async def re_enter(self, address, seconds):
        if stay := self.workers[address].stays.get(self.random.choice(BLOCKS)):
            stay[0].set()

    async def cancel_block(self, address, seconds):
        if stay := self.workers[address].stays.get(self.random.choice(BLOCKS)):
            for _ in range(self.random.choice([1, 2, 5])):
                stay[1].cancel()
                await asyncio.sleep(self.random.choice([0, 0.001, 0.05, 0.2]))

    async def update(self, address, seconds):
        async def update(cluster):
            with suppress(rapid.StateError, rapid.WaitTimeout):
                await cluster.update(metadata={"weight": self.random.choice("125")}, timeout=10)

        if self.network.status(address) and (cluster := self.workers[address].cluster):
            await asyncio.wait([self.network.spawn(address, update(cluster))])

    async def fall_sick(self, address, seconds):
        self.broken_until[address] = max(self.broken_until[address], self.network.now + seconds)
        await asyncio.sleep(seconds)

    async def all_fall_sick(self, address, seconds):
        await asyncio.gather(*(self.fall_sick(one, seconds) for one in self.addresses))

    # progress

    def _is_whole(self):
        return len(self.workers) == self.plan.members and all(
            len(one.blocks) == len(BLOCKS) and len(one.cluster.view.offers) == self.plan.members
            for one in self.workers.values()
        )

    async def _expect(self, condition, problem):
        deadline = Deadline(self.network, 90)
        while not condition():
            if deadline.has_passed():
                raise Violation("work resumes", problem)
            await asyncio.sleep(0.2)

    async def _check_progress(self):
        await self._expect(self._is_whole, "the blocks are not entered again")
        counts, before = self.oracle.counts, self.oracle.counts.copy()
        prober = self.random.choice(list(self.workers.values()))
        await self.network.spawn(prober.address, self._probe(prober))
        for name in ("turns: schedule", "steps of the leader"):
            await self._expect(lambda name=name: counts[name] > before[name], f"no more {name}")

        def has_heard(one):
            return one.heard.get(prober.name) == prober.sent - 1 or prober.name in one.told

        await self._expect(lambda: all(map(has_heard, self.workers.values())), "a message does not arrive")

    async def _check_lasting_fault(self):
        """Each item runs somewhere beside a quorum, whatever one member suffers for good."""
        network, victim = self.network, self.random.choice(self.addresses)
        other = self.workers[self.random.choice([one for one in self.addresses if one != victim])]
        with await LASTING[self.plan.lasting](network, victim, other):
            await asyncio.sleep(bound(network.settings) + self.plan.drain)
            since = network.now
            await asyncio.sleep(3)
            for item in ("singleton", *(f"shard {shard}" for shard in range(SHARDS))):
                if self.oracle.last_step(item) < since:
                    raise Violation("work goes on", f"{item} runs nowhere after {self.plan.lasting}")
            if not await network.spawn(other.address, other.lock("inner", patience=10)):
                raise Violation("work goes on", f"{other} gets no lock after {self.plan.lasting}")

    async def _probe(self, worker):
        for shard in range(SHARDS):
            # a lease of a crashed owner may outlast the first call
            if not (await worker.call(shard) or await worker.call(shard)):
                raise Violation("work resumes", f"{worker} cannot call shard {shard}")
        for name in ("a", "b", "inner"):
            if not await worker.lock(name, patience=60):
                raise Violation("work resumes", f"{worker} does not get the lock {name}")
        await worker.publish()
