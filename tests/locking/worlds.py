"""Random worlds of locks: python -m tests.locking.worlds --seeds 0-4999 --jobs 2.

Clients on every member hold, try, time out and cancel, while members crash, restart, leave, join, sleep and
are cut off. Their bodies may swallow a cancellation, or start tasks. The faults prefer the grantor and the
holders, and often overlap.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import multiprocessing
import sys
from collections import Counter
from contextlib import nullcontext, suppress
from random import Random

import rapid
from rapid.testing import VirtualNetwork
from tests.locking.stage import Hold, Stage
from tests.worlds.__main__ import parse_seeds
from tests.worlds.bodies import BODIES, SWALLOWING, sleeps, works_in_a_callback

LIMITS = {"a": [1], "b": [1], "pair": [2], "mixed": [1, 3, 3]}
ENDS = ("kill", "power", "leave")
OUTAGES = ("partition", "one_way", "suspend", "sleep", "slow")
HARMLESS = ("hang", "reenter", "join")
"""These cost no vote, so they may accompany any other fault."""
FAULTS = (*ENDS, *OUTAGES, *HARMLESS, "restart", "no_quorum")


class World(Stage):
    def __init__(self, network):
        super().__init__(network)
        self.random, self.members, self.counts = network.random, [], Counter()
        self.is_busy, self.clients = True, {}
        self.is_durable = network.seed % 4 == 3
        self.struck, self.events = set(), 0
        self.body = Random(f"body {network.seed}").choice(BODIES)

    async def app(self, cluster):
        while not cluster.lease_client.closed and cluster.status.state is not rapid.MemberState.LEAVING:
            await super().app(cluster)
            await asyncio.sleep(self.random.choice([0.001, 0.5, 3]))

    async def join(self):
        address = self.network.address()
        self.network.drift(address, self.random.choice([0.91, 1, 1, 1.09]))
        self.adopt(await self.network.add(address, app=self.app, durable=self.is_durable))

    def adopt(self, member):
        self.members.append(member)
        self.clients[member] = [self.network.spawn(member, self.run_client(member)) for _ in range(2)]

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
            view = member.view
            return member.status.is_ready and view.size == len(view.offers) == len(self.members)

        await self.network.until(lambda: all(map(is_whole, self.members)))
        # progress: each member gets a lock of its own
        for member in self.members:
            await self.network.until(lambda member=member: member in self.blocks)
            await self.finish(await self.acquire(member, "probe", within=100))

    def choose_victim(self):
        holders = [hold.member for hold in self.holds if hold.holds]
        spared = [one for one in self.members if one not in self.struck]
        likely = [one for one in (self.grantor(), self.grantor(), *holders[-2:]) if one in spared]
        self.struck.add(victim := self.random.choice([*likely, self.random.choice(spared)]))
        return victim

    async def strike(self, fault, delay=0.0):
        await asyncio.sleep(delay)
        network, victim, pause = self.network, self.choose_victim(), self.random.choice([0.3, 1.7, 4, 14])
        if self.is_durable and fault in ("kill", "power"):
            fault = "restart"  # a dead voter would keep its seat, and three of them the quorum
        if fault == "restart" and not self.is_durable:
            fault = "kill"  # a seed without a state file may found a second cluster
        self.counts[fault] += 1
        if fault in (*ENDS, "restart"):
            await self.replace(victim, fault, pause)
        elif fault == "join":
            await self.join()
        elif fault == "reenter":
            self.exits[victim].set()
            await network.until(lambda: not self.exits[victim].is_set())
        elif fault == "hang":
            network.block(victim, pause)
            await asyncio.sleep(pause)
        elif fault in ("suspend", "sleep"):
            network.suspend(victim, sleep=fault == "sleep")
            await asyncio.sleep(pause)
            network.resume(victim)
        else:
            await self.disturb_links(victim, fault, pause)

    async def replace(self, victim, fault, pause):
        network = self.network
        self.members.remove(victim)
        if fault == "leave":
            with suppress(rapid.LeaveTimeout):
                await network.spawn(victim, victim.leave())
        await network.crash(victim, silent=fault == "power")
        self.blocks.pop(victim, None)
        if fault == "restart":
            await asyncio.sleep(pause)
            self.adopt(await network.restart(victim))
        else:
            if pause > 2:
                await network.until(
                    lambda: all(one.view.member(victim.endpoint) is None for one in self.members)
                )
            else:
                self.events += 1
            await self.join()

    async def disturb_links(self, victim, fault, pause):
        network, other = self.network, self.random.choice([one for one in self.members if one is not victim])
        if fault == "partition":
            network.partition(victim)
        elif fault == "no_quorum":
            network.partition(*self.members)
        elif fault == "one_way":
            network.cut(*self.random.sample([victim, other], 2))
        else:
            network.link(victim, other, latency=(0.05, 0.6))
        await asyncio.sleep(pause)
        network.heal()
        network.link(victim, other, latency=(0.0002, 0.001))

    async def disturb(self):
        """Strike with one fault, or with two at nearly the same time, and wait for the recovery."""
        random, self.struck = self.random, set()
        lost = {member: member.stats["locks_lost"] for member in self.members}
        faults = [self.strike(first := random.choice(FAULTS))]
        if random.random() < 0.6 and first != "no_quorum":
            # the second fault must leave a quorum
            second = random.choice((*ENDS, *OUTAGES[:4], *HARMLESS) if len(self.members) >= 5 else HARMLESS)
            faults.append(self.strike(second, random.choice([0, 0.05, 0.7, 2.5, 5])))
        self.events = len(faults)
        await asyncio.gather(*faults)
        await self.settle()
        # a view change beside a failed voter that is not removed yet may outlast a short lease
        if self.events == 1 and first not in ("no_quorum", "one_way", "slow"):
            for member in lost.keys() - self.struck:
                assert member.stats["locks_lost"] == lost[member], (
                    f"a bystander's lock did not survive {first}"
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
        may_overrun = self.counts.keys() & {"suspend", "sleep", "hang"} or self.body in SWALLOWING
        assert may_overrun or not overruns, "a body outlived its lease"
        self.counts[self.body.__name__] += 1
        self.counts["grants"] = sum(hold.held is not None for hold in self.holds)


def run_seed(seed):
    """Return the seed, its error or None, what occurred, and the hash of its timeline."""
    lease = Random(seed).choice([2.0, 2.0, 12.0])  # a long lease outlasts its member's removal
    network = VirtualNetwork(rapid.Settings.lan(lease=lease), seed=seed, time_limit=900)
    world, failure, logger = World(network), None, logging.getLogger("rapid")
    disabled, logger.disabled = logger.disabled, True
    try:
        network.run(world.run)
    except Exception as error:
        failure = error
    finally:
        logger.disabled = disabled
    return seed, failure, world.counts, network.digest


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default="0-99", help="as 17, 0-99 or 3,5,10-20")
    parser.add_argument("--jobs", type=int, default=1, help="processes to run them in")
    parser.add_argument("--timeline", action="store_true", help="raise the first failure, with its events")
    options = parser.parse_args()
    occurred, failed = Counter(), 0
    with (
        multiprocessing.get_context("spawn").Pool(options.jobs) if options.jobs > 1 else nullcontext() as pool
    ):
        for seed, failure, counts, _ in (pool.imap if pool else map)(run_seed, options.seeds):
            occurred += counts
            if failure is not None and options.timeline:
                raise failure
            if failure is not None:
                failed += 1
                print(f"seed {seed}: {failure!r:.300}", flush=True)
    print("occurred:", ", ".join(f"{name} {count}" for name, count in sorted(occurred.items())))
    print(f"{failed} of {len(options.seeds)} worlds failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
