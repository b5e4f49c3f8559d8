"""Messages under random faults: never twice, always in order, and told of every gap.

``pytest --rapid-seeds 500 tests/features/messaging/test_worlds.py`` tries more.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from itertools import product
from math import inf

import pytest

import rapid
from rapid._features.messaging.inbox import Inbox
from rapid.testing import VirtualNetwork, virtual
from tests.support.virtual_signals import cancel_at_sigterm

FAULTY, CALM = 40.0, 60.0
"""Seconds with faults, and seconds for the consequences."""
FAULTS = ["crash", "power_off", "restart", "partition", "cut", "suspend", "block", "loss"]
TOLD_WITHIN = 30.0
"""Seconds after which a listener that runs has a message of a member of its view, or was told."""


class Block:
    """One stay of a member in the block, with all that it has published and was given."""

    def __init__(self, world, cluster):
        self.world, self.cluster, self.number = world, cluster, len(world.blocks)
        self.entered = self.ended = inf
        self.published = []
        """The time of each message."""
        self.events = []
        self.delay = world.network.random.choice([0, 0, 0.3])
        world.blocks.append(self)

    @property
    def excused(self):
        """Seconds for which this listener may have stood still, or worked off earlier messages."""
        pauses = (one for one in self.world.network.faults if one.kind in ("suspend", "block"))
        stopped = sum(one.ended - one.began for one in pauses if str(self.cluster.endpoint) in one.hosts)
        return stopped + self.delay * len(self.events)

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
                for _ in range(network.random.choice(self.world.bursts) if network.now < FAULTY else 0):
                    padding = b" " * network.random.choice([1, 900])
                    peers.publish(b"%d %d" % (self.number, len(self.published)) + padding)
                    self.published.append(network.now)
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
            elif number and self.world.blocks[sender].published[number - 1] > self.entered:
                assert was_told, f"block {self.number} at {at}: silent gap at the beginning"
            last[sender], told[sender] = number, False

    def check_told(self):
        """Each message that was published during this stay has arrived, or ``missed`` was called after it."""
        world = self.world
        got = {event[1:] for event in self.events}
        told = [at for at, sender, _ in self.events if sender is None]
        for sender in world.blocks:
            seen = world.seen[self.cluster, sender.cluster]
            for number, at in enumerate(sender.published):
                if at <= self.entered or (sender.number, number) in got:
                    continue
                where = f"block {self.number}: silent gap at {number} of block {sender.number}, at {at}"
                if (since := next((when for when in seen if when >= at), None)) is None:
                    # the sender is gone for good, and so the listener had to be told when it was removed
                    assert not seen or seen[-1] < self.entered or max(told, default=-inf) >= seen[-1], where
                else:
                    assert any(at <= when <= since + TOLD_WITHIN + self.excused for when in told), where


class World:
    def __init__(self, network, faults=(*FAULTS, "long_cut", "cut_and_leave")):
        self.network, self.blocks = network, []
        self.faults = [getattr(self, kind, kind) for kind in faults]
        # the overflows of bursts call missed so often that they would hide a call that is lacking
        self.bursts = network.random.choice([[1], [1, 1, 1, 20]])
        self.seen = defaultdict(list)
        """For a listener and a sender, the times at which the sender was in the listener's view."""

    async def watch_views(self):
        while True:
            clusters = dict.fromkeys(block.cluster for block in self.blocks)
            for listener, sender in product(clusters, repeat=2):
                if rapid.Member(sender.endpoint, sender.node_id) in listener.view:
                    self.seen[listener, sender].append(self.network.now)
            await asyncio.sleep(0.25)

    async def app(self, cluster):
        cancel_at_sigterm()
        random = self.network.random
        with suppress(rapid.StateError):  # it has left
            while True:
                until = self.network.now + random.expovariate(1 / random.choice([3, 25]))
                await Block(self, cluster).run(until if until < FAULTY else inf)
                await asyncio.sleep(random.uniform(0, 3))

    async def long_cut(self, address, seconds):
        with self._cut_one_link(address):
            await asyncio.sleep(1.5 * TOLD_WITHIN)

    async def cut_and_leave(self, address, seconds):
        with self._cut_one_link(address):
            await asyncio.sleep(seconds)
            # the kit does not know that this fault costs a vote
            if [len(one.status.view or ()) for one in self.network.members] == [5] * 5:
                (await self.network.stop(address)).end()

    def _cut_one_link(self, address):
        others = [one for one in self.network.members if str(one.endpoint) != address]
        return self.network.cut(address, self.network.random.choice(others))

    async def run(self):
        network = self.network
        network.link(latency=(0.001, network.random.choice([0.002, 0.1])))
        await network.start(5, app=self.app)
        watching = asyncio.create_task(self.watch_views())
        await network.inject_faults(FAULTY, kinds=self.faults, intensity=1)
        await asyncio.sleep(CALM)
        watching.cancel()
        staying = [one for one in self.blocks if one.ended == inf and one.cluster in network.members]
        assert any(number is not None for block in staying for _, _, number in block.events)
        for block in self.blocks:
            block.check_order()
        for block in staying:
            block.check_told()


@pytest.mark.slow
@virtual(seeds=3)
async def test_listeners_get_messages_in_order_or_are_told(network):
    await World(network).run()


def repeat_batches(monkeypatch):
    accept = Inbox.accept

    def accept_again(self, sender, batch):
        if batch.origin in self._streams and batch.payloads:
            self._streams[batch.origin].expected = batch.first
        accept(self, sender, batch)

    monkeypatch.setattr(Inbox, "accept", accept_again)


def hide(words):
    def plant(monkeypatch):
        add = Inbox._add_gap
        monkeypatch.setattr(Inbox, "_add_gap", lambda s, stream, why: words in why or add(s, stream, why))

    return plant


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "faults"),
    [
        (repeat_batches, FAULTS),
        (hide("did not arrive"), FAULTS),
        (hide("too slow"), FAULTS),
        (hide("is silent"), ["long_cut"]),
        (hide("has left"), ["cut_and_leave"]),
    ],
)
def test_a_planted_bug_is_found(plant, faults, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="silent gap|out of order"):  # noqa: PT012 - any seed may fail
        for seed in range(40):
            VirtualNetwork(seed=seed, shrink=False).run(lambda network: World(network, faults).run())
