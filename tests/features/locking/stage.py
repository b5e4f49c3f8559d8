"""Members with locks in virtual time, and a record of who held what when."""

import asyncio
from dataclasses import dataclass
from math import inf

import rapid
from tests.virtual.worlds.bodies import sleeps


@dataclass(eq=False)
class Hold:
    member: rapid.Cluster
    name: str
    limit: int
    task: asyncio.Task = None
    held: rapid.HeldLock = None
    began: float = inf
    last_step: float = -inf
    ended: float = inf
    asked: float = -inf
    error: Exception = None
    done: bool = False
    """Set it to end the body."""

    @property
    def holds(self):
        return self.held is not None and self.ended == inf


class Stage:
    def __init__(self, network):
        self.network, self.blocks, self.exits, self.holds = network, {}, {}, []

    async def app(self, cluster):
        self.exits[cluster] = asyncio.Event()
        async with rapid.locks(cluster) as self.blocks[cluster]:
            await self.exits[cluster].wait()
        del self.blocks[cluster]

    async def start(self, count, **options):
        """Return the grantor, and then the other members in the order of their succession."""
        members = await self.network.start(count, app=self.app, **options)
        await self.network.until(lambda: all(len(one.view.offers) == count for one in members))
        await self.finish(await self.acquire(members[0], "ready"))
        await asyncio.sleep(1)
        ranked = []
        while rest := [one for one in members if one not in ranked]:
            endpoints = [one.endpoint for one in rest]
            leader = rest[0].view.leader(name="rapid.locks:", where=lambda m, at=endpoints: m.endpoint in at)
            ranked.append(rest[endpoints.index(leader.endpoint)])
        return ranked

    def grantor(self):
        runs = [
            one for one in self.blocks for block in one.work if block.kind == "singleton" and block.running
        ]
        return runs[-1] if runs else None

    async def use(self, hold, pauses, body=sleeps, **options):
        """Take a step after each of ``pauses``, under a lock."""
        network = self.network

        def step():
            hold.last_step = network.now

        hold.asked = network.now
        async with self.blocks[hold.member].hold(hold.name, limit=hold.limit, **options) as hold.held:
            hold.began = hold.last_step = network.now
            try:
                await body(pauses, step)
            finally:
                hold.ended = network.now

    def request(self, member, name="x", *, limit=1, step=0.05, **options):
        hold = Hold(member, name, limit)

        async def run():
            try:
                await self.use(hold, iter(lambda: None if hold.done else step, None), **options)
            except rapid.RapidError as error:
                hold.error = error

        hold.task = self.network.spawn(member, run())
        self.holds.append(hold)
        return hold

    async def acquire(self, member, name="x", *, within=60, **options):
        hold = self.request(member, name, **options)
        await self.granted(hold, within)
        return hold

    async def granted(self, hold, within=60):
        deadline = self.network.now + within
        while hold.held is None:
            assert hold.error is None, hold.error
            assert self.network.now < deadline, f"no grant within {within} s"
            await asyncio.sleep(0.01)

    async def finish(self, hold):
        hold.done = True
        await hold.task

    def check(self):
        """No body took a step while more than its limit were between their first and last steps."""
        begun = sorted((one for one in self.holds if one.held), key=lambda one: one.began)
        for at, hold in enumerate(begun):
            earlier = [one for one in begun[:at] if one.name == hold.name]
            beside = [one for one in earlier if one.last_step > hold.began]
            assert len(beside) < min(one.limit for one in (hold, *beside)), f"too many holders of {hold.name}"
            # the grants of a semaphore may arrive in another order
            for one in earlier:
                if one.held.token.cluster_id == hold.held.token.cluster_id:
                    is_ordered = 1 in (one.limit, hold.limit) or one.began < hold.asked
                    rises = (
                        one.held.token < hold.held.token if is_ordered else one.held.token != hold.held.token
                    )
                    assert rises, f"a token of {hold.name} does not rise"
