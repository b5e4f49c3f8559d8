"""Stories of healthy owners beside faults. Real members each hold a lock and run shards, in virtual time."""

import asyncio
from contextlib import suppress
from functools import partial

import rapid
import rapid.testing
from tests.support.virtual_signals import cancel_at_sigterm
from tests.virtual.worlds.availability import measure


class Workers:
    def __init__(self, network):
        self.network, self.random = network, network.random
        self.clusters, self.holding = {}, set()
        self.figures = {}

    async def work(self, cluster):
        cancel_at_sigterm()
        self.clusters[str(cluster.endpoint)] = cluster
        async with (
            rapid.locks(cluster) as locks,
            rapid.shards(cluster, 8, lambda *_: asyncio.Event().wait(), name=""),
        ):
            while True:
                with suppress(rapid.LeaseLost, rapid.WaitTimeout):
                    # a new name, because only a grant shows that the grantor works
                    async with locks.hold(f"{cluster.endpoint} {self.network.now}", timeout=30):
                        self.holding.add(cluster)
                        await asyncio.Event().wait()
                self.holding.discard(cluster)

    async def update(self, address, seconds=0):
        async def update(cluster):
            with suppress(rapid.StateError, rapid.WaitTimeout):
                await cluster.update(metadata={"at": str(self.network.now)}, timeout=10)

        if self.network.status(address):
            await asyncio.wait([self.network.spawn(address, update(self.clusters[address]))])

    def is_whole(self):
        size = len(self.network.members)
        return all(one in self.holding and one.view.size == size for one in self.clusters.values())


async def idle(workers, members):
    network, frames = workers.network, []
    # no public call counts frames
    network._wires.trace = frames.append
    await asyncio.sleep(30)
    workers.figures["frames"] = len(frames) / 30 / len(members)


async def pause(seconds, workers, members):
    for member in 4 * members:
        await asyncio.sleep(workers.random.uniform(1, 3))
        with workers.network.suspend(member):
            await asyncio.sleep(seconds)


async def power_off(count, workers, members, then=None):
    with await workers.network.crash(*members[:count], silent=True):
        await asyncio.sleep(workers.random.uniform(0, 3))
        if then == "update":
            await workers.update(str(members[-1].endpoint))
        elif then == "leave":
            (await workers.network.stop(members[-1])).end()
        await asyncio.sleep(15)


async def lose(fraction, workers, members):
    with workers.network.link(loss=fraction):
        await asyncio.sleep(60)


async def replace_all_beside_a_bad_link(workers, members):
    """Each member is the grantor in turn, and one of them cannot reach a bystander. The link stays cut."""
    network = workers.network
    # enough of them that one link stays below the low watermark, and removes nobody
    bystander, *_ = [await network.add() for _ in range(5)]
    network.cut(members[0], bystander)
    network.cut(bystander, members[0])
    for member in members[1:]:
        await network.stop(member)
        del workers.clusters[str(member.endpoint)]
    await network.add(app=workers.work)


async def strike_at_random(workers, members):
    kinds = ["crash", "power_off", "partition", "restart", workers.update]
    await workers.network.inject_faults(40, kinds=kinds, recovery=0)


def tell(size, story, seed):
    async def main(network):
        workers = Workers(network)
        members = list(await network.start(size, app=workers.work))
        await network.until(lambda: len(workers.holding) == size)
        await asyncio.sleep(network.random.uniform(2, 4))
        network.random.shuffle(members)
        await story(workers, members)
        await asyncio.sleep(3)
        with suppress(rapid.WaitTimeout):
            await network.until(workers.is_whole, 120)
        found = measure(network, healed=workers.is_whole())
        figures = {name: getattr(found, name) for name in ("evictions", "interruptions", "healed")}
        return figures | workers.figures | ({"stayed": max(found.stays)} if found.stays else {})

    return rapid.testing.VirtualNetwork(seed=seed, shrink=False).run(main)


STORIES = {
    "5 owners are idle": partial(tell, 5, idle),
    "3 owners pause 12 times for 0.5 s": partial(tell, 3, partial(pause, 0.5)),
    "3 owners pause 12 times for 1 s": partial(tell, 3, partial(pause, 1.0)),
    "1 of 3 owners loses power": partial(tell, 3, partial(power_off, 1)),
    "2 of 5 owners lose power": partial(tell, 5, partial(power_off, 2)),
    "3 of 7 owners lose power": partial(tell, 7, partial(power_off, 3)),
    "1 of 3 owners updates beside a dead host": partial(tell, 3, partial(power_off, 1, then="update")),
    "1 of 4 owners updates beside a dead host": partial(tell, 4, partial(power_off, 1, then="update")),
    "1 of 5 owners leaves beside a dead host": partial(tell, 5, partial(power_off, 1, then="leave")),
    "4 owners are replaced beside one bad link": partial(tell, 4, replace_all_beside_a_bad_link),
    "5 owners, at 1 % TCP loss": partial(tell, 5, partial(lose, 0.01)),
    "5 owners, at 10 % TCP loss": partial(tell, 5, partial(lose, 0.1)),
    "5 owners, at 30 % TCP loss": partial(tell, 5, partial(lose, 0.3)),
    "5 owners, random faults of a minority and updates": partial(tell, 5, strike_at_random),
}
