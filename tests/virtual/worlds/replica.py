"""The user's program, as one process runs it. Its functions report each of their steps to the ledger."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from itertools import repeat
from math import inf

import rapid
from tests.virtual.worlds.bodies import works_in_a_callback
from tests.virtual.worlds.plan import Schedule

STEP = 1.0
"""Seconds between two steps of a running shard."""
CLEAN_UP_GRACE = 0.15
"""Seconds for which a process that was stopped may still clean up after its cancellation."""


class Replica:
    """One process on one host, with its member and its blocks."""

    def __init__(self, world, host, *, works=True):
        self.world, self.host, self.works = world, host, works
        self.network, self.ledger, self.plan = world.network, world.ledger, world.plan
        self.name, self.cluster = self.network.name(host), None
        self.blocks, self.callers, self.terms = {}, {}, {}
        self.is_settled = self.is_leaving = self.is_broken = False
        self.stopped_until = self.slept_until = -inf
        self._entered = {}
        self._leave = asyncio.Event()
        self._leaves_within_blocks = False
        self.task = self.network.spawn(host, self._main())

    def __str__(self):
        return self.name

    @property
    def is_running(self):
        return self.network.now > self.stopped_until + CLEAN_UP_GRACE

    def find_owner(self, name, shard):
        block = self.blocks.get(name) or self.callers.get(name)
        owner = block and (block.owner() if shard is None else block.owner(shard))
        return owner and owner.endpoint

    # what a story does

    async def enter(self, spec):
        entered, end = asyncio.Event(), asyncio.Event()
        self._entered[spec.name] = end, self.network.spawn(self.host, self._hold(spec, entered, end))
        await entered.wait()

    async def exit(self, spec):
        end, task = self._entered.pop(spec.name)
        self.network.note(f"{self} ends {spec.name}")
        end.set()
        await asyncio.wait([task])
        if not task.cancelled():
            task.result()

    async def leave(self, *, within_blocks):
        self.network.note(f"{self} leaves", within_blocks=within_blocks)
        self.is_leaving, self._leaves_within_blocks = True, within_blocks
        self._leave.set()
        await self.task

    def call(self, item, *, is_patient=True):
        """Start a call from this process, through its working block or through one that only calls."""
        name = item[0]
        if block := (self.blocks.get(name) if self.works else self.callers.get(name)):
            self.network.spawn(self.host, self._call(block, item, b"outer", is_patient))

    # the process

    async def _main(self):
        world, plan = self.world, self.plan
        state = world.folder / str(self) if plan.durable and self.works else None
        cluster = rapid.Cluster(
            self.host,
            seeds=world.seeds,
            bootstrap_expect=1,  # so that a restarted seed founds second clusters
            settings=self.network.settings,
            state=state,
            votes=self.works,
            self_check=(lambda: not self.is_broken) if plan.checks else None,
        )
        specs = [*plan.works, *plan.schedules] if self.works else []
        async with cluster, AsyncExitStack() as callers:
            called = [work.calls for work in plan.works if work.calls != work.name]
            for work in plan.works:
                if work.name in called or (work.stateful and work.shards and not self.works):
                    block = rapid.shards(cluster, work.shards, name=work.name, even=work.even)
                    self.callers[work.name] = await callers.enter_async_context(block)
            self.cluster = cluster
            for spec in specs:
                await self.enter(spec)
            await self._leave.wait()
            if self._leaves_within_blocks:
                await cluster.leave()
            await asyncio.gather(*map(self.exit, specs))
            await cluster.leave()

    async def _hold(self, spec, entered, end):
        async with self._create_block(spec) as block:
            self.network.note(f"entered {spec.name}")
            self.blocks[spec.name] = block
            entered.set()
            await end.wait()
            del self.blocks[spec.name]

    def _create_block(self, spec):
        if isinstance(spec, Schedule):
            options = {"max_lateness": spec.max_lateness, "at_least_once": spec.at_least_once}
            job = partial(self._tick, spec)
            return rapid.schedule(self.cluster, job, every=spec.every, name=spec.name, **options)
        functions = {"run": self._run}
        if spec.drain is not None:
            functions["drain"] = self._drain
        if spec.stateful:
            handle = lambda *arguments: self._handle(block, *arguments)  # noqa: E731 (one expression)
            functions |= {"handle": handle, "save": self._save, "restore": self._restore}
        given = (spec,) if spec.shards else (spec, None)
        options = {name: partial(function, *given) for name, function in functions.items()}
        options |= {"name": spec.name, "handoff_timeout": spec.handoff_timeout}
        options["cancel_tasks"] = spec.body is works_in_a_callback
        if spec.shards:
            block = rapid.shards(self.cluster, spec.shards, even=spec.even, **{"name": "", **options})
        else:
            block = rapid.singleton(self.cluster, **{"name": "", **options})
        return block

    # the functions of its blocks

    async def _take(self, term, most):
        """Work for up to so many seconds."""
        if most:
            await asyncio.sleep(most * min(1.0, 1.5 * self.network.random.random()))
        self.ledger.step(term)

    async def _restore(self, work, shard, state):
        item = work.name, shard
        term = self.terms[item] = self.ledger.begin(self, item, self.cluster.lease.token)
        number, _, padding = (state or b"").partition(b":")
        self.ledger.restores(term, None if state is None else int(number), len(padding))
        with self.ledger.working(term):
            await self._take(term, work.restore)
        term.is_restored = True

    async def _run(self, work, shard, token):
        item = work.name, shard
        if not work.stateful:
            self.terms[item] = self.ledger.begin(self, item, token)
        term = self.terms[item]
        self.ledger.runs(term, is_stateful=work.stateful)
        with self.ledger.working(term):
            try:
                await work.body(repeat(STEP), partial(self.ledger.step, term))
            finally:
                term.is_moving = True
                self.world.on_move(term)
                if work.clean_up:
                    await asyncio.sleep(work.clean_up)

    async def _drain(self, work, shard, token):
        term = self.terms[work.name, shard]
        term.is_moving = True
        self.network.note(f"drains {term.item}")
        self.world.on_move(term)
        with self.ledger.working(term):
            await self._take(term, work.drain)

    async def _save(self, work, shard):
        term = self.terms[work.name, shard]
        self.ledger.saves(term)
        with self.ledger.working(term):
            await self._take(term, work.save)
        term.is_saved = True
        self.network.note(f"saved {term.item}")
        return b"%d:" % term.number + bytes(work.size)

    async def _handle(self, block, work, shard, payload, token):
        term, (kind, number) = self.terms[work.name, shard], payload.split()
        self.ledger.handles(term, int(number))
        term.handlers += 1
        try:
            with self.ledger.working(term):
                await self._take(term, work.handle)
                if work.calls is not None and kind == b"outer":
                    self.ledger.counts["nested calls"] += 1
                    item = self.network.random.choice(self.plan.work(work.calls).items)
                    await self._call(self.callers.get(work.calls, block), item, b"nested", True)
                    self.ledger.step(term)
        finally:
            term.handlers -= 1
        return number

    async def _call(self, block, item, kind, is_patient):
        call = self.ledger.calls(self, item, is_patient=is_patient)
        timeout = 40.0 if is_patient else self.network.random.uniform(0.01, 0.5)
        shard = () if item[1] is None else (item[1],)
        try:
            outcome = await block.call(*shard, b"%s %d" % (kind, call.number), timeout=timeout)
        except rapid.CallError as error:
            outcome = error
        # the member's end fails its own calls, except those that its last handlers make
        self.ledger.ends(call, outcome, caller_stayed=kind == b"nested" or not self.is_leaving)

    async def _tick(self, schedule, tick, token):
        term = self.ledger.begin(self, (schedule.name, None), token)
        run = self.world.ticks.starts(schedule, tick, term)
        with self.ledger.working(term):
            await self._take(term, schedule.takes)
        run.is_finished = True
