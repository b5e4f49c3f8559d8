"""Random worlds of locks: python -m tests.virtual.worlds locks --seeds 0-4999 --jobs 2.

Clients on every member hold, try, time out and cancel, while members crash, restart, leave, join, sleep and
are cut off. Their bodies may swallow a cancellation, or start tasks. The faults prefer the grantor and the
holders, and often overlap.
"""

import asyncio
from collections import Counter
from random import Random

import rapid
from rapid.testing import VirtualNetwork
from tests.features.locking.stage import Hold, Stage
from tests.support.virtual_signals import cancel_at_sigterm
from tests.virtual.worlds.availability import measure
from tests.virtual.worlds.bodies import BODIES, SWALLOWING, sleeps, works_in_a_callback
from tests.virtual.worlds.run import silenced_log

LIMITS = {"a": [1], "b": [1], "pair": [2], "mixed": [1, 3, 3]}
OUTAGES = ("partition", "cut", "suspend", "sleep", "slow", "loss", "block")
ENDS = ("crash", "power_off", "restart")
"""These occur only with a quorum: a seed that restarts without one may found a second cluster."""


class World(Stage):
    def __init__(self, network):
        super().__init__(network)
        self.random, self.counts = network.random, Counter()
        self.is_busy, self.is_whole, self.clients = True, False, {}
        self.body = Random(f"body {network.seed}").choice(BODIES)

    @property
    def members(self):
        return self.network.members

    async def app(self, cluster):
        cancel_at_sigterm()
        self.clients[cluster] = [self.network.spawn(cluster, self.run_client(cluster)) for _ in range(2)]
        while True:
            await super().app(cluster)
            await asyncio.sleep(self.random.choice([0.001, 0.5, 3]))

    async def join(self, *_):
        address = self.network.address()
        self.network.drift(address, self.random.choice([0.91, 1, 1, 1.09]))
        await self.network.add(address, app=self.app, durable=self.network.seed % 4 == 3)

    async def reenter(self, address, seconds):
        for member in self.members:
            if str(member.endpoint) == address and member in self.exits:
                self.exits[member].set()

    async def run_client(self, member):
        random = self.random
        while self.is_busy:
            await asyncio.sleep(random.expovariate(2))
            if member not in self.blocks:
                continue
            name = random.choice(list(LIMITS))
            hold = Hold(member, name, random.choice(LIMITS[name]))
            pauses, patience = [0.2] * random.choice([1, 1, 5, 40]), random.choice([None, None, 0, 0.01, 2])
            self.holds.append(hold)
            body = random.choice([sleeps, self.body])
            try:
                async with asyncio.timeout(random.choice([None, None, None, 0.001, 0.02, 1])):
                    await self.use(
                        hold, pauses, body, timeout=patience, cancel_tasks=body is works_in_a_callback
                    )
            except (TimeoutError, rapid.LeaseLost, rapid.StateError) as error:
                self.counts[type(error).__name__] += 1
                hold.error = error

    async def settle(self):
        def is_whole(member):
            view = member.status.view
            is_exiting = member not in self.exits or self.exits[member].is_set()
            return (
                member.status.is_ready
                and view.size == len(view.offers) == len(self.members)
                and not is_exiting
            )

        await self.network.until(lambda: all(map(is_whole, self.members)))
        self.is_whole = True
        # progress: each member gets a lock of its own
        for member in self.members:
            await self.network.until(lambda member=member: member in self.blocks)
            await self.finish(await self.acquire(member, "probe", within=100))

    async def disturb(self):
        """Inject a few faults, mostly at the grantor and the holders, and wait for the recovery."""
        random, members, self.is_whole = self.random, self.members, False
        holders = [hold.member for hold in self.holds if hold.holds]
        likely = [one for one in (self.grantor(), *holders[-2:]) if one in members]
        victims = dict.fromkeys(
            likely[: random.choice([1, 3])] + random.sample(members, random.choice([0, 2]))
        )
        lost = {member: member.stats["locks_lost"] for member in members}
        keep_quorum = random.random() < 0.85
        kinds = dict.fromkeys([*OUTAGES, self.reenter], 1)
        if keep_quorum:
            kinds |= dict.fromkeys(ENDS, 1.5) | {self.join: int(len(members) < 6)}
        faults = await self.network.inject_faults(
            14,
            kinds=kinds,
            intensity=random.choice([0.3, 1, 3]),
            longest=30,
            keep_quorum=keep_quorum,
            members=victims or members,
        )
        self.counts.update(fault.kind for fault in faults)
        await self.settle()
        # a view change beside a failed voter that is not removed yet may outlast a short lease
        if keep_quorum and len(faults) == 1 and faults[0].kind not in ("cut", "slow", "loss"):
            for member in members:
                if self.network.name(member) not in faults[0].hosts:
                    assert member.stats["locks_lost"] == lost[member], (
                        f"a bystander lost a lock to {faults[0]}"
                    )

    async def run(self, network):
        random = self.random
        network.link(latency=random.choice([(0.0002, 0.001), (0.005, 0.03)]))
        for _ in range(random.choice([3, 3, 4, 5, 5])):
            await self.join()
        await self.settle()
        for _ in range(random.randint(1, 2)):
            await asyncio.sleep(random.uniform(0, 2))
            await self.disturb()
        self.is_busy = False
        # progress: all who wait without a timeout are served, and no grant is left behind
        async with asyncio.timeout(150):
            await asyncio.gather(*(task for member in self.members for task in self.clients[member]))
        for name in LIMITS:
            await self.finish(await self.acquire(self.members[0], name, within=20))
        self.check()
        overruns = sum(member.stats["exclusive_overruns"] for member in self.members)
        # a body that swallows its cancellation gets the next one only when the lease ends
        may_overrun = self.counts.keys() & {"suspend", "sleep", "block"} or self.body in SWALLOWING
        assert may_overrun or not overruns, "a body outlived its lease"
        self.counts[self.body.__name__] += 1
        self.counts["grants"] = sum(hold.held is not None for hold in self.holds)


def run_seed(seed, *, shrink=False):
    """Return the seed, its error or None, what occurred, and how available the cluster was."""
    lease = Random(seed).choice([2.0, 2.0, 12.0])  # a long lease outlasts its member's removal
    network = VirtualNetwork(rapid.Settings.lan(lease=lease), seed=seed, time_limit=900, shrink=shrink)
    worlds, failure = [], None

    async def run(network):
        worlds.append(World(network))
        await worlds[-1].run(network)

    try:
        with silenced_log():
            network.run(run)
    except Exception as error:
        failure = error
    return seed, failure, worlds[0].counts, measure(network, healed=worlds[0].is_whole)
