"""The program of a crossed world. Handlers and ticks take locks, holders call shards, and ticks publish."""

import asyncio
from contextlib import ExitStack, suppress
from contextvars import ContextVar, copy_context
from functools import partial
from itertools import repeat

import rapid
from tests.virtual.worlds.bodies import sleeps, swallows
from tests.virtual.worlds.bystanders import Bystander, Starter
from tests.virtual.worlds.crossed.strays import CLEANUP_TIMEOUT, Helper, Scheduler

BLOCKS = ("messages", "locks", "shards", "singleton", "schedule")
SHARDS = 4
COMMIT = 0.03
"""Seconds of the leader's clean-up."""
present_block = ContextVar("present_block", default="")
"""The block whose work takes a lock. With ``cancel_tasks``, it has no bystanders."""
present_ticks = ContextVar("present_ticks", default=())
"""The starter of the tick that takes a lock, if any. The body's tasks belong to that schedule too."""


class Worker:
    """One run of the program. Each block lives in a task of its own, so that it can be entered again."""

    def __init__(self, world, address):
        self.world, self.oracle, self.random = world, world.oracle, world.network.random
        self.address, self.name = address, f"{world.network.name(address)}.{world.starts[address]}"
        self.cluster = None
        self.blocks, self.stays, self.turns, self.starters = {}, {}, {}, {}
        self.bystander = Bystander(
            self._report_bystander, partial(self.oracle.counts.update, ["reconnections"])
        )
        works = {"singleton": "singleton", "schedule": "schedule", "shard": "shards", "handler": "shards"}
        spared = [work for work, block in works.items() if block != world.plan.cancels]
        self.starts_bystander = self.random.choice([*spared, "lock"])
        self.sent = 0
        self.heard, self.told = {}, set()
        """The last message of each sender, and the senders for which ``missed`` was called since."""

    def __str__(self):
        return self.name

    async def _check(self):
        if self.world.network.now >= self.world.broken_until[self.address]:
            return True
        await self._pause(0, 0, 60)  # some checks hang
        return False

    def _require_health(self, token):
        view = self.cluster.view
        if view.token == token and view.member(self.address).sick:
            self.oracle.violate("sick members rest", f"{self} begins work in view {view.version}")

    async def run(self, **options):
        if self.world.plan.checks:
            options["self_check"] = rapid.SelfCheck(self._check, interval=0.5)
        async with (
            rapid.Cluster(self.address, bootstrap_expect=1, **options) as self.cluster,
            asyncio.TaskGroup() as tasks,
        ):
            for kind in BLOCKS:
                tasks.create_task(self._keep(kind))
            tasks.create_task(self._use())

    async def _keep(self, kind):
        while True:
            self.stays[kind] = asyncio.Event(), asyncio.create_task(self._stay(kind))
            try:
                await self.stays[kind][1]
            except asyncio.CancelledError:
                if asyncio.current_task().cancelling():
                    raise
            await self._pause(0, 0.05, 1)

    async def _stay(self, kind):
        await asyncio.sleep(0)  # an eager task would not find its event yet
        async with self._create_block(kind) as self.blocks[kind]:
            try:
                await self.stays[kind][0].wait()
            finally:
                del self.blocks[kind]

    def _create_block(self, kind):
        cluster, plan = self.cluster, self.world.plan
        options = {"cancel_tasks": plan.cancels == kind}
        match kind:
            case "messages":
                self.heard, self.told = {}, set()
                return rapid.messages(
                    cluster, "news", self._listen, missed=lambda: self.told.update(self.heard)
                )
            case "locks":
                return rapid.locks(cluster)
            case "singleton":
                return rapid.singleton(cluster, self._lead, name="leader", **options)
            case "schedule":
                options["at_least_once"] = plan.at_least_once
                return rapid.schedule(cluster, self._tick, name="_tick", every=3, **options)
        options |= {"handle": self._handle, "save": self._save, "restore": self._restore}
        drain = self._drain if plan.drain else None
        return rapid.shards(
            cluster, SHARDS, self._consume, drain=drain, even=plan.even, **{"name": "", **options}
        )

    def _pause(self, *seconds):
        return asyncio.sleep(self.random.choice(seconds))

    def _use_client(self, work, *starters):
        if work == self.starts_bystander:
            self.bystander.start(*starters)

    def _find_starter_of_ticks(self):
        lease, lapses = self.cluster.lease, self.cluster.stats.get("lease_lapses")

        def is_lost():  # the counter remembers a loss after a late renewal
            is_ending = lease.remaining <= self.world.plan.lease / 10 + 1e-6
            return is_ending or self.cluster.stats.get("lease_lapses") != lapses

        if lease not in self.starters or self.starters[lease].ends_tasks:
            self.starters[lease] = Starter(is_lost)
        return self.starters[lease]

    def _start_scheduler(self, turn, block):
        return Scheduler(self.oracle, turn, cancel_tasks=self.world.plan.cancels == block)

    def _report_bystander(self, promise, how):
        if self.blocks:  # otherwise the process ends
            self.oracle.violate(promise, f"on {self}, {how}")

    # exclusive work

    async def _lead(self, token):
        self._require_health(token)
        turn, _ = self.oracle.begin("singleton", self, token)
        self._use_client("singleton")
        self._start_scheduler(turn, "singleton")
        work = self.random.choice([sleeps, sleeps, swallows])(
            repeat(0.5), partial(self._step_as_leader, turn)
        )
        await asyncio.gather(work, self._commit_at_end(turn))

    async def _commit_at_end(self, turn):
        """A clean-up that fits into the lease comes before the next owner."""
        network, lease = self.world.network, self.cluster.lease
        try:
            await asyncio.Future()
        except asyncio.CancelledError:
            deadline = network.now + lease.remaining / 2
            await asyncio.sleep(COMMIT)
            if network.now < deadline:
                self.oracle.counts["commits"] += 1
                self.oracle.step(turn)
            raise

    def _step_as_leader(self, turn):
        self.oracle.step(turn)
        self.oracle.counts["steps of the leader"] += 1

    async def _tick(self, tick, token):
        turn, _ = self.oracle.begin("schedule", self, token)
        self.oracle.tick(tick, turn)
        with self._find_starter_of_ticks() as starter:
            self._use_client("schedule", starter)
            present_block.set("schedule")
            present_ticks.set((starter,))
            scheduler = self._start_scheduler(turn, "schedule")
            await self.random.choice([self.lock, self.call, self.publish])()
        self.oracle.step(turn)
        scheduler.stop()  # the next tick may come under the same lease

    async def _restore(self, shard, state):
        self.turns[shard], before = self.oracle.begin(f"shard {shard}", self, self.cluster.lease.token)
        self.oracle.restore(self.turns[shard], before, state)

    async def _consume(self, shard, token):
        self._require_health(token)
        self.oracle.step(turn := self.turns[shard], resumes=True)
        self._use_client("shard")
        if shard == 0:
            self._start_scheduler(turn, "shards")
        while True:
            await asyncio.sleep(0.9)
            self.oracle.step(turn)

    async def _drain(self, shard, token):
        await asyncio.sleep(self.world.plan.drain)
        self.oracle.step(self.turns[shard])

    async def _save(self, shard):
        self.oracle.step(turn := self.turns.pop(shard))
        return b"%d" % turn.number

    async def _handle(self, shard, payload, token):
        self.oracle.handle(payload)
        self.oracle.step(turn := self.turns[shard])
        self._use_client("handler")
        present_block.set("shards")
        if self.world.is_busy and self.random.random() < 0.3:
            await self.lock("inner")
        await self._pause(0, 0.05, 0.3)
        self.oracle.step(turn)
        return payload

    async def _listen(self, sender, payload):
        if payload.isdigit():
            self.oracle.handle(payload)
            return payload
        name, number = payload.decode().split()
        last = self.heard.get(name, int(number) - 1)
        if int(number) <= last or (int(number) > last + 1 and name not in self.told):
            self.oracle.violate("messages", f"{self} gets {number} after {last} of {name}")
        self.heard[name] = int(number)
        self.told.discard(name)
        self.oracle.counts["messages"] += 1
        return None

    # what clients do; some give up at any point

    async def _use(self):
        while self.world.is_busy:
            await self._pause(0.1, 0.5, 1.5)
            with suppress(TimeoutError):
                async with asyncio.timeout(self.random.choice([None, None, None, 0.0005, 0.002, 0.1])):
                    await self.random.choice([self.lock, self.call, self.publish, self._ask])()

    async def lock(self, name=None, patience=None):
        if (locks := self.blocks.get("locks")) is None:
            return False
        name, patience = name or self.random.choice("ab"), patience or self.random.choice([0, 1, 3])
        hangs = self.random.random() < 0.01
        limit = CLEANUP_TIMEOUT if hangs else None
        with suppress(rapid.LeaseLost, rapid.WaitTimeout, rapid.StateError), ExitStack() as afterwards:
            async with locks.hold(
                name, timeout=patience, cancel_tasks=name == "b", cleanup_timeout=limit
            ) as held:
                starter, ticks = Starter(held.stop.is_set), present_ticks.get()
                if present_block.get() != self.world.plan.cancels:
                    loop = asyncio.get_running_loop()
                    # the next request survives even a lost lock
                    afterwards.callback(loop.call_soon, self.bystander.request, copy_context(), *ticks)
                    if name != "b":
                        self._use_client("lock", starter, *ticks)
                turn, _ = self.oracle.begin(f"lock {name}", self, held.token)
                with ExitStack() as at_end:
                    if name in ("a", "b"):
                        self._start_strays(turn, held, at_end, afterwards, hangs=hangs)
                    await self._work_under_lock(name, turn)
            return True
        return False

    def _start_strays(self, turn, held, at_end, afterwards, *, hangs):
        scheduler = Scheduler(self.oracle, turn, cancel_tasks=held.name == "b")
        at_end.callback(lambda: held.stop.is_set() or scheduler.stop())  # a loss leaves it running
        if self.world.is_busy and (hangs or self.random.random() < 0.2):
            helper = Helper(self.oracle, self.world.plan.lease, hangs=hangs)
            at_end.callback(helper.task.cancel)
            afterwards.callback(setattr, helper, "is_released", True)

    async def _work_under_lock(self, name, turn):
        for _ in range(self.random.choice([1, 1, 3, 10]) if name in ("a", "b") else 1):
            await asyncio.sleep(0.2)
            self.oracle.step(turn)
        if name in ("a", "b") and self.random.random() < 0.3:
            await self.call()
            self.oracle.step(turn)

    async def call(self, shard=None):
        shard = self.random.randrange(SHARDS) if shard is None else shard
        block = self.blocks.get("shards")
        return block is not None and await self.oracle.call(partial(block.call, shard, timeout=25))

    async def _ask(self):
        if (peers := self.blocks.get("messages")) and peers.members:
            await self.oracle.call(partial(peers.call, self.random.choice(peers.members)))

    async def publish(self):
        if peers := self.blocks.get("messages"):
            with suppress(rapid.StateError):
                peers.publish(f"{self} {self.sent}".encode())
                self.sent += 1
