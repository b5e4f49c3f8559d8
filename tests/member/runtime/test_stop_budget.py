"""A stop has one budget: a member finishes calls, hands its state off and leaves within 8 s."""

import asyncio
from contextlib import AsyncExitStack, suppress

import pytest

import rapid
from rapid import Settings
from rapid._member.runtime.services import services_of
from rapid._member.runtime.services.stop import Stop
from rapid.testing import VirtualNetwork
from tests.support.internals import run_of

SHARDS, WORK, POLL = 8, b"3", b"60"
LOST = "state was not handed off"
leases = pytest.mark.parametrize("lease", [2, 4])


class Replica:
    """A program with nested contexts, the outermost first: "m" is for messages, and "s" for shards."""

    def __init__(self, network, nest, *, drain=0.0, save=0.0, options=None, **cluster):
        self.network, self.nest, self.seconds, self.options = network, nest, (drain, save), options or {}
        self.address, self.contexts, self.states, self.drained = network.address(), [], {}, set()
        self.stopping, self.arguments = asyncio.Event(), cluster

    async def start(self, *others):
        self.task = self.network.spawn(self.address, self._run([one.address for one in others]))
        await self.network.until(lambda: len(self.contexts) == len(self.nest))
        await asyncio.sleep(10 + sum(self.seconds))
        return self

    async def stop(self):
        began = self.network.now
        self.stopping.set()
        await self.task
        return self.network.now - began

    async def _run(self, seeds):
        async with AsyncExitStack() as stack:
            member = rapid.Cluster(self.address, **{"seeds": seeds, "bootstrap_expect": 1, **self.arguments})
            self.cluster = await stack.enter_async_context(member)
            handle = None if member.status.client else answer
            for name, kind in enumerate(self.nest):
                context = self._shards(name) if kind == "s" else rapid.messages(member, str(name), handle)
                self.contexts.append(await stack.enter_async_context(context))
            await self.stopping.wait()

    def _shards(self, name):
        async def handle(shard, payload, token):
            return await answer(None, payload)

        async def drain(shard, token):
            await asyncio.sleep(self.seconds[0])
            self.drained.add((name, shard))

        async def save(shard):
            await asyncio.sleep(self.seconds[1])
            return self.states.pop((name, shard))

        async def restore(shard, state):
            self.states[name, shard] = state

        functions = {"handle": handle, "drain": drain, "save": save, "restore": restore}
        return rapid.shards(self.cluster, SHARDS, name=str(name), even=True, **functions, **self.options)

    def mark(self):
        self.states.update(dict.fromkeys(self.states, b"kept"))
        return set(self.states)

    def has(self, items):
        return bool(items) and all(self.states.get(item) == b"kept" for item in items)

    def call(self, other, payloads, names=None):
        """Call each context of ``other`` ten times a second. Return the list of the calls that were cut."""
        cut = []

        async def once(name, target, payload):
            try:
                await self.contexts[name].call(target, payload, timeout=30)
            except rapid.NotExecuted:
                pass
            except rapid.CallError:
                cut.append((name, payload))

        async def keep_calling(name):
            shards = [shard for of, shard in other.states if of == name]
            async with asyncio.TaskGroup() as group:
                for _ in range(120):
                    for payload in payloads:
                        group.create_task(once(name, shards[0] if shards else other.address, payload))
                    await asyncio.sleep(0.1)

        for name in range(len(self.nest)) if names is None else names:
            self.network.spawn(self.address, keep_calling(name))
        return cut


async def answer(sender, payload):
    return await asyncio.sleep(float(payload), payload)


async def start_two(network, nest, **options):
    staying = await Replica(network, nest, **options).start()
    return staying, await Replica(network, nest, **options).start(staying)


def virtual(main):
    VirtualNetwork(seed=1).run(main)


@pytest.mark.first_case
@leases
@pytest.mark.parametrize("nest", ["m", "s", "sm", "ms", "smmmmm", "msmsms"])
def test_long_polls_cost_neither_the_hand_off_nor_the_calls_of_three_seconds(nest, lease):
    async def main(network):
        staying, stopping = await start_two(network, nest, save=0.2, settings=Settings(lease=lease))
        items, cut = stopping.mark(), staying.call(stopping, [WORK, POLL])
        await asyncio.sleep(1)
        assert await stopping.stop() < 8
        await asyncio.sleep(1)
        assert staying.cluster.view.size == 1
        assert "s" not in nest or (staying.has(items) and stopping.drained >= items)
        assert {payload for _, payload in cut} == {POLL}

    virtual(main)


def test_a_member_that_polls_itself_keeps_the_budget():
    async def main(network):
        staying, stopping = await start_two(network, "smmmm")
        items = stopping.mark()

        async def poll(context):
            with suppress(rapid.RapidError):
                await context.call(stopping.address, POLL, timeout=None)

        async def keep_polling():
            async with asyncio.TaskGroup() as group:
                while not stopping.task.done():
                    for context in stopping.contexts[1:]:
                        group.create_task(poll(context))
                    await asyncio.sleep(0.1)

        network.spawn(stopping.address, keep_polling())
        await asyncio.sleep(1)
        assert await stopping.stop() < 8
        assert staying.has(items)

    virtual(main)


def test_a_silent_listener_does_not_delay_each_context():
    async def main(network):
        staying, stopping = await start_two(network, "m" * 8)
        deaf = await Replica(network, "m" * 8).start(staying)
        network.block(deaf.address, 30)
        for context in stopping.contexts:
            context.publish(b"0")
        assert await stopping.stop() < 8

    virtual(main)


@pytest.mark.parametrize("nest", ["m", "s"])
def test_nobody_waits_for_a_caller_that_is_out_of_the_view(nest):
    async def main(network):
        staying, stopping = await start_two(network, nest)
        caller = await Replica(network, nest).start(staying)
        caller.call(stopping, [POLL])
        await asyncio.sleep(0.5)
        await caller.cluster.leave()
        assert await stopping.stop() < 0.5

    virtual(main)


@pytest.mark.first_case
@leases
def test_the_budget_cuts_neither_drain_nor_save(lease):
    async def main(network):
        staying, stopping = await start_two(network, "msm", drain=9, save=9, settings=Settings(lease=lease))
        items = stopping.mark()
        staying.call(stopping, [POLL])
        await asyncio.sleep(1)
        assert await stopping.stop() > 18
        assert staying.has(items)
        assert stopping.drained >= items

    virtual(main)


def test_calls_still_finish_after_a_drain_has_outlasted_the_budget():
    async def main(network):
        staying, stopping = await start_two(network, "ms", drain=9)
        cut = staying.call(stopping, [WORK], names=[0])
        await stopping.stop()
        await asyncio.sleep(1)
        assert not cut

    virtual(main)


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("nest", "options"),
    [("s", {"options": {"handoff_timeout": 17}}), ("sm", {"settings": Settings(stop_timeout=24)})],
)
def test_a_timeout_of_the_program_holds(nest, options):
    async def main(network):
        staying, stopping = await start_two(network, nest, **options)
        cut = staying.call(stopping, [b"9"])
        await asyncio.sleep(1)
        await stopping.stop()
        await asyncio.sleep(1)
        assert not cut

    virtual(main)


def test_a_long_poll_does_not_cost_the_drain_when_a_shard_moves_to_a_joiner():
    async def main(network):
        owner = await Replica(network, "s", drain=9).start()
        items = owner.mark()
        polls = [asyncio.create_task(owner.contexts[0].call(one, POLL, timeout=60)) for one in range(SHARDS)]
        joiner = await Replica(network, "s").start(owner)
        await asyncio.gather(*polls, return_exceptions=True)
        assert owner.drained == items - set(owner.states)
        assert joiner.has(owner.drained)

    virtual(main)


@leases
@pytest.mark.parametrize("reason", ["a client stays", "a directory", "successor_timeout"])
def test_the_wait_for_a_successor_is_part_of_the_budget(tmp_path, reason, lease):
    async def main(network):
        options = {"settings": Settings(lease=lease), "cluster_name": "shop"}
        if reason == "a directory":
            options["seeds"] = rapid.discovery.directory(tmp_path)
        own = {"successor_timeout": 12} if reason == "successor_timeout" else {}
        last = await Replica(network, "mssm", options=own, **options).start()
        if reason == "a client stays":
            client = await Replica(network, "m", votes=False, **options).start(last)
            client.call(last, [POLL])
        last.mark()
        assert 24 < await last.stop() < 25 if own else 6 < await last.stop() < 8
        assert LOST in network.timeline()

    virtual(main)


async def block_by_foreign_seeds(network):
    seeds = [Replica(network, "ss") for _ in range(3)]
    stopping, staying = seeds[-1], Replica(network, "ss")
    await asyncio.gather(*(one.start(*seeds) for one in (*seeds, staying)))
    stopping.mark()
    for one in seeds[:2]:
        await one.stop()
        await network.add(one.address, cluster_name="new", bootstrap_expect=1, seeds=[])
    return stopping, None


async def block_by_a_witness(network, **options):
    async def look_up():
        if outage.is_set():
            raise OSError("the platform does not answer")
        return [one.address for one in replicas]

    outage, witness = asyncio.Event(), rapid.discovery.witness(look_up, wait=14)
    replicas = [Replica(network, "ss", seeds=witness, bootstrap_expect=None, **options) for _ in range(3)]
    await asyncio.gather(*(one.start() for one in replicas))
    await network.until(lambda: sum(len(one.states) for one in replicas) == 2 * SHARDS)
    outage.set()
    return replicas[0], outage.clear


@pytest.mark.parametrize("way", ["exit", "leave"])
@pytest.mark.parametrize("block", [block_by_foreign_seeds, block_by_a_witness])
def test_a_member_whose_work_is_blocked_waits_for_a_lease_only_within_the_budget(block, way):
    async def main(network):
        stopping, _ = await block(network)
        await network.until(lambda: stopping.cluster.status.work_blocked and not stopping.cluster.lease.valid)
        began = network.now
        await (
            stopping.stop() if way == "exit" else network.spawn(stopping.address, stopping.cluster.leave())
        )
        assert network.now - began < 8
        assert LOST in network.timeline()

    virtual(main)


def test_a_stop_grows_steadily_with_the_handoff_timeout_and_its_default_changes_nothing():
    def measure(**options):
        async def main(network):
            staying, stopping = await start_two(network, "s", options=options)
            staying.call(stopping, [POLL])
            await asyncio.sleep(1)
            return await stopping.stop()

        return VirtualNetwork(seed=1).run(main)

    usual = measure()
    assert measure(handoff_timeout=10) == usual < 4
    assert measure(handoff_timeout=12) == pytest.approx(usual + 2, abs=0.1)


def test_a_handoff_timeout_of_the_program_outlasts_blocked_work():
    async def main(network):
        stopping, unblock = await block_by_a_witness(network, options={"handoff_timeout": 40})
        await network.until(lambda: stopping.cluster.status.work_blocked and not stopping.cluster.lease.valid)
        assert stopping.mark()
        unblock()
        assert await stopping.stop() > 8
        assert not stopping.states
        assert LOST not in network.timeline()

    virtual(main)


def test_state_is_worth_a_wait_beyond_the_budget_for_a_late_renewal():
    async def main(network):
        staying, stopping = await start_two(network, "s", settings=Settings(stop_timeout=1))
        items = stopping.mark()
        network.suspend(staying.cluster)
        await network.until(lambda: not stopping.cluster.lease.valid)
        asyncio.get_running_loop().call_later(2, network.resume, staying.cluster)
        assert await stopping.stop() > 2
        await asyncio.sleep(5)
        assert staying.has(items)

    virtual(main)


def test_the_last_server_keeps_the_budget_although_a_client_polls_it():
    async def main(network):
        last = await Replica(network, "mmm").start()
        client = await Replica(network, "mmm", client=True).start(last)
        client.call(last, [POLL])
        await asyncio.sleep(1)
        assert await last.stop() < 8

    virtual(main)


def test_the_last_member_of_fixed_seeds_waits_for_nobody():
    async def main(network):
        last = await Replica(network, "ss").start()
        last.mark()
        assert await last.stop() < 0.5
        assert LOST in network.timeline()

    virtual(main)


@leases
def test_state_survives_a_reload_whose_new_worker_takes_five_seconds(tmp_path, lease):
    async def main(network):
        seeds = rapid.discovery.directory(tmp_path)
        options = {"seeds": seeds, "cluster_name": "shop", "settings": Settings(lease=lease)}
        old = [await Replica(network, "ss", **options).start() for _ in range(2)]
        items = old[0].mark() | old[1].mark()
        stops = asyncio.gather(*(one.stop() for one in old))
        await asyncio.sleep(5)
        new = await Replica(network, "ss", **options).start()
        assert max(await stops) < 8
        assert new.has(items)

    virtual(main)


@pytest.mark.parametrize("seed", range(12))
def test_state_survives_when_its_successors_stop_too(seed):
    async def main(network):
        replicas = [Replica(network, "s") for _ in range(4)]
        for one, other, seconds in (0, 1, 0.04), (0, 2, 0.075), (1, 2, 0.105):
            ends = ([replica.address for replica in replicas[at::3]] for at in (one, other))
            network.link(*ends, latency=(seconds, seconds * 1.1), both=True)
        await replicas[0].start()
        await asyncio.gather(*(one.start(replicas[0]) for one in replicas[1:]))
        items = set().union(*(one.mark() for one in replicas))
        network.random.shuffle(replicas)

        async def stop(replica):
            await asyncio.sleep(network.random.uniform(0, 0.3))
            return await replica.stop()

        assert max(await asyncio.gather(*map(stop, replicas[1:]))) < 8
        await asyncio.sleep(5)
        assert replicas[0].has(items)

    VirtualNetwork(seed=seed).run(main)


def test_a_context_that_ends_alone_neither_delays_other_calls_nor_shortens_the_stop():
    async def main(network):
        caller, member = await network.start(2)
        delays = []

        async def keep_calling():
            while True:
                began = network.now
                await outer.call(member.me, b"0")
                delays.append(network.now - began)
                await asyncio.sleep(0.1)

        async with rapid.messages(caller, "outer") as outer, rapid.messages(caller, "inner") as inner:
            async with rapid.messages(member, "outer", answer):
                calling = asyncio.create_task(keep_calling())
                for _ in range(4):
                    async with rapid.messages(member, "inner", answer):
                        poll = asyncio.create_task(inner.call(member.me, POLL))
                        await asyncio.sleep(0.1)
                        began = network.now
                    assert 3 < network.now - began < 3.5
                    await asyncio.gather(poll, return_exceptions=True)
                await asyncio.sleep(2)
                calling.cancel()
                last = asyncio.create_task(outer.call(member.me, WORK))
                await asyncio.sleep(0.1)
            assert await last == WORK
        assert max(delays) < 0.1

    virtual(main)


def test_the_exits_of_other_tasks_delay_no_call():
    async def main(network):
        staying, serving = await start_two(network, "m")

        async def room(name):
            async with rapid.messages(serving.cluster, name, answer) as peers:
                poll = asyncio.create_task(peers.call(serving.address, POLL))
                await asyncio.sleep(0.1)
            await asyncio.gather(poll, return_exceptions=True)

        for number in range(20):
            network.spawn(serving.address, room(f"room {number}"))
            await asyncio.sleep(0.5)
            await staying.contexts[0].call(serving.address, b"0", timeout=0.1)

    virtual(main)


def test_the_budget_begins_when_the_server_receives_sigterm():
    async def main(network):
        staying, stopping = await start_two(network, "smm")
        items, cut = stopping.mark(), staying.call(stopping, [WORK, POLL])
        stop = services_of(stopping.cluster).shared(Stop)
        stop.asked_at = stop.clock()
        await asyncio.sleep(4)  # the server waits for its own requests
        assert 4 + await stopping.stop() < 8
        await asyncio.sleep(1)
        assert staying.has(items)
        assert {payload for _, payload in cut} == {POLL}

    virtual(main)


@pytest.mark.first_case
@leases
def test_sigterm_without_a_handler_finishes_calls_and_hands_off(lease):
    async def main(network):
        staying, stopping = await start_two(network, "msms", settings=Settings(lease=lease))
        items, cut = stopping.mark(), staying.call(stopping, [WORK, POLL])
        await asyncio.sleep(1)
        began, run = network.now, run_of(stopping.cluster)
        ends = run.hand_off()  # virtual time has no signals, so this calls what the handler calls
        await network.until(lambda: all(end.done() for end, _ in ends))
        network.block(stopping.address, 30)
        await network.until(run.depart().done)
        assert network.now - began < 4
        await network.crash(stopping.address)
        await asyncio.sleep(1)
        assert staying.has(items)
        assert {payload for _, payload in cut} == {POLL}

    virtual(main)


def test_a_process_that_ends_inside_the_context_logs_the_loss_of_its_state():
    async def main(network):
        _, ending = await start_two(network, "s")
        network.block(ending.address, 30)
        await network.until(run_of(ending.cluster).retire().done)
        assert LOST in network.timeline()

    virtual(main)


def test_sigterm_without_a_handler_sends_the_published_messages():
    async def main(network):
        listener, sender = await network.start(2)
        received = []
        async with (
            rapid.messages(listener, "news", lambda _, payload: received.append(payload)),
            rapid.messages(sender, "news") as peers,
        ):
            for _ in range(100):
                peers.publish(bytes(100_000))
            ends = run_of(sender).hand_off()
            await network.until(lambda: all(end.done() for end, _ in ends))
            assert len(received) == 100

    virtual(main)


def test_the_time_in_which_a_blocking_context_closes_its_loop_is_no_pause():
    async def main(network):
        budget = services_of(await network.add()).shared(Stop).find_budget()
        deadline = budget.begin_exit()
        budget.end_exit()
        await asyncio.sleep(budget.linger(1) + 0.1)
        assert budget.begin_exit() == deadline

    virtual(main)
