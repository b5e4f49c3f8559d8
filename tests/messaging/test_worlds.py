"""Messages under random faults: never twice, always in order, and told of every gap.

``pytest --rapid-seeds 500 tests/messaging/test_worlds.py`` tries more.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from math import inf

import pytest

import rapid
from rapid.messaging.inbox import Inbox
from rapid.testing import VirtualNetwork, virtual

FAULTY, CALM = 40.0, 60.0
"""Seconds with faults, and seconds for the consequences."""


class Block:
    """One stay of a member in the block, with all that it has published and was given."""

    def __init__(self, world, cluster):
        self.world, self.cluster, self.number = world, cluster, len(world.blocks)
        self.entered = self.ended = inf
        self.published = []
        """For each message its time, and the blocks whose members had the sender in their view."""
        self.events = []
        self.delay = world.network.random.choice([0, 0, 0.3])
        world.blocks.append(self)

    async def handle(self, sender, payload):
        self.events.append((self.world.network.now, *map(int, payload.split()[:2])))
        await asyncio.sleep(self.delay)

    def missed(self):
        self.events.append((self.world.network.now, None, None))

    async def run(self, until):
        network = self.world.network
        async with rapid.messages(
            self.cluster, "t", self.handle, missed=self.missed, queue_limit=9000
        ) as peers:
            self.entered = network.now
            while network.now < until:
                for _ in range(network.random.choice([1, 1, 1, 20]) if network.now < FAULTY else 0):
                    me = rapid.Member(self.cluster.endpoint, self.cluster.node_id)
                    known = [one for one in self.world.blocks if me in one.cluster.view]
                    padding = b" " * network.random.choice([1, 900])
                    peers.publish(b"%d %d" % (self.number, len(self.published)) + padding)
                    self.published.append((network.now, known))
                await asyncio.sleep(network.random.uniform(0.1, 2))
            self.ended = network.now

    def check_order(self):
        """Each number follows the one before it, or a call of ``missed``."""
        last, told = {}, defaultdict(lambda: False)
        was_told = False
        for at, sender, number in self.events:
            if sender is None:
                was_told = True
                told.update(dict.fromkeys(last, True))
                continue
            if sender in last:
                assert number > last[sender], f"block {self.number} at {at}: repeated or out of order"
                assert number == last[sender] + 1 or told[sender], f"block {self.number} at {at}: silent gap"
            elif number and self.world.blocks[sender].published[number - 1][0] > self.entered:
                assert was_told, f"block {self.number} at {at}: silent gap at the beginning"
            last[sender], told[sender] = number, False

    def check_told(self):
        """A listener that is still there has each message, or was told after it was published."""
        got = {event[1:] for event in self.events}
        told = max((at for at, sender, _ in self.events if sender is None), default=-inf)
        for sender in self.world.blocks:
            for number, (at, known) in enumerate(sender.published):
                if at > max(self.entered, told) and self in known:
                    assert (sender.number, number) in got, (
                        f"block {self.number}: silent gap at {number} of block {sender.number}, at {at}"
                    )


class World:
    def __init__(self, network):
        self.network, self.blocks = network, []

    async def app(self, cluster):
        random = self.network.random
        with suppress(rapid.StateError):  # it has left
            while True:
                until = self.network.now + random.expovariate(1 / 25)
                await Block(self, cluster).run(until if until < FAULTY else inf)
                await asyncio.sleep(random.uniform(0, 3))

    async def strike(self, victim, other):
        network, random = self.network, self.network.random
        match random.choice(["crash", "leave", "partition", "cut", "suspend", "block"]):
            case "crash":
                await network.crash(victim, silent=random.random() < 0.5)
            case "leave":
                with suppress(rapid.LeaveTimeout):
                    await victim.leave()
            case "partition":
                network.partition(victim)
            case "cut":
                network.cut(victim, other)
            case "suspend":
                network.suspend(victim)
            case "block":
                network.block(victim, random.uniform(0, 12))
        await asyncio.sleep(random.uniform(0.5, 15))
        network.heal()
        network.resume(victim)
        if victim not in network.members:
            await network.add(app=self.app)

    async def run(self):
        network = self.network
        network.link(latency=(0.001, network.random.choice([0.002, 0.1])))
        await network.start(5, app=self.app)
        while network.now < FAULTY:
            await self.strike(*network.random.sample(network.members, 2))
            await asyncio.sleep(network.random.uniform(0, 8))
        await asyncio.sleep(CALM)
        staying = [one for one in self.blocks if one.ended == inf and one.cluster in network.members]
        assert any(number is not None for block in staying for _, _, number in block.events)
        for block in self.blocks:
            block.check_order()
        for block in staying:
            block.check_told()


@virtual(seeds=3)
async def test_listeners_get_messages_in_order_or_are_told(network):
    await World(network).run()


def repeat_batches(monkeypatch):
    accept = Inbox.accept

    def accept_again(self, sender, batch, now):
        if batch.session in self._streams and batch.payloads:
            self._streams[batch.session].expected = batch.first
        accept(self, sender, batch, now)

    monkeypatch.setattr(Inbox, "accept", accept_again)


def hide(words):
    def plant(monkeypatch):
        add = Inbox._add_gap
        monkeypatch.setattr(Inbox, "_add_gap", lambda s, stream, why: words in why or add(s, stream, why))

    return plant


@pytest.mark.verify
@pytest.mark.parametrize("plant", [repeat_batches, hide("did not arrive"), hide("too slow")])
def test_a_planted_bug_is_found(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="silent gap|out of order"):  # noqa: PT012
        for seed in range(40):
            VirtualNetwork(seed=seed).run(lambda network: World(network).run())
