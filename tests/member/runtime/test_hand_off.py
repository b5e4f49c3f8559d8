"""Every ending hands off the contexts that are still open, and a handled SIGTERM cuts no other work."""

import asyncio
import signal
from collections import Counter
from contextlib import AsyncExitStack, suppress

import pytest

import rapid
import rapid.testing
from tests.support.markers import slow_for

SHARDS, BACKLOG = 12, 100


class Replica:
    """A program whose features run in a background task, so that its member ends while they are open."""

    def __init__(self, service, address):
        self.service, self.address = service, address
        self.ending = self.cluster = self.peers = self.locks = None

    async def main(self, address):
        service, self.ending = self.service, asyncio.get_running_loop().create_future()
        if service.handles_sigterm:
            signal.signal(signal.SIGTERM, lambda *_: None)
        state = service.folder and service.folder / f"{service.seeds.index(address)}.sqlite"
        with suppress(ZeroDivisionError):
            async with rapid.Cluster(address, seeds=service.seeds, state=state) as self.cluster:
                self.serving = asyncio.create_task(self.serve())
                await (await self.ending)(self.cluster)

    async def serve(self):
        cluster, service = self.cluster, self.service

        async def run(item, token):
            service.owners[item] = self.address
            await asyncio.Future()

        async def drain(item, token):
            await asyncio.sleep(0.5)
            self.peers.publish(b"drained")
            service.drained += 1

        async def save(item):
            return b"state"

        async def restore(item, state):
            service.restored[item] = state

        async def call_shard(item, payload, token):
            return await handle(None, payload)

        async def handle(sender, payload):
            if payload == b"slow":
                await asyncio.sleep(1)
            elif payload == b"leave":
                await cluster.leave()
            else:
                service.received[self.address, payload[:7]] += 1
            return b"answered"

        async def tick(tick, token):
            service.ticks.append(round(tick.timestamp()))

        mine = {"where": lambda member: str(member.endpoint) in service.seeds[:2]}
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            self.peers = await enter(rapid.messages(cluster, "news", handle))
            self.locks = await enter(rapid.locks(cluster))
            self.shards = await enter(
                rapid.shards(
                    cluster,
                    SHARDS,
                    run,
                    name="carts",
                    even=True,
                    handle=call_shard,
                    drain=drain,
                    save=save,
                    restore=restore,
                )
            )
            for name in "abcdef":
                await enter(
                    rapid.singleton(
                        cluster,
                        lambda token, name=name: run(name, token),
                        name=name,
                        save=lambda name=name: save(name),
                        restore=lambda state, name=name: restore(name, state),
                        **mine,
                    )
                )
            await enter(rapid.schedule(cluster, tick, name="ticks", every=1, **mine))
            await asyncio.Future()


class Service:
    def __init__(self, network, count=3, *, folder=None, handles_sigterm=False):
        self.network, self.folder, self.handles_sigterm = network, folder, handles_sigterm
        self.seeds = [network.address() for _ in range(count)]
        self.owners, self.restored, self.received, self.ticks, self.drained = {}, {}, Counter(), [], 0
        self.replicas = [Replica(self, address) for address in self.seeds]

    async def start(self):
        for replica in self.replicas:
            self.network.launch(replica.main, replica.address)
        await self.network.until(lambda: len(self.owners) == SHARDS + 6, 60)
        await asyncio.sleep(5)
        self.restored.clear()
        self.received.clear()
        self.drained = 0
        return self.replicas

    def list_items(self, replica):
        return [item for item, owner in self.owners.items() if owner == replica.address]


async def return_from_block(cluster):
    pass


async def raise_in_block(cluster):
    raise ZeroDivisionError


ENDINGS = {"exit": return_from_block, "error": raise_in_block, "leave": rapid.Cluster.leave}


@pytest.mark.parametrize("durable", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.parametrize("ending", slow_for([*ENDINGS, "sigterm", "handled sigterm"], "error", "sigterm"))
@rapid.testing.virtual
async def test_each_ending_finishes_each_feature(network, ending, durable, tmp_path):
    handles = ending == "handled sigterm"
    service = Service(network, folder=tmp_path if durable else None, handles_sigterm=handles)
    *candidates, staying = await service.start()
    stopping = max(candidates, key=lambda replica: len(service.list_items(replica)))
    items = service.list_items(stopping)
    shard = next(item for item in items if isinstance(item, int))
    assert any(isinstance(item, str) for item in items)
    network.link(latency=0.02)

    async def publish():
        for _ in range(BACKLOG):
            stopping.peers.publish(b"backlog" + bytes(40_000))

    calls = [
        network.spawn(staying.address, staying.peers.call(stopping.address, b"slow")),
        network.spawn(staying.address, staying.shards.call(shard, b"slow")),
    ]
    await asyncio.sleep(0.2)
    await network.spawn(stopping.address, publish())
    if ending in ENDINGS:
        stopping.ending.set_result(ENDINGS[ending])
        await network.until(lambda: not stopping.cluster.status.state.is_live, 8)
    else:
        stop = await network.stop(stopping.address, grace=8)
        assert bool(stop.killed) is handles
    await asyncio.sleep(15)

    async def lock():
        async with staying.locks.hold("invoice", timeout=1):
            return True

    assert [await call for call in calls] == [b"answered"] * 2
    assert {item: service.restored.get(item) for item in items} == dict.fromkeys(items, b"state")
    assert None not in service.restored.values()
    assert service.received[staying.address, b"backlog"] == BACKLOG
    assert service.received[staying.address, b"drained"] == service.drained > 0
    assert service.ticks == list(range(service.ticks[0], service.ticks[-1] + 1))
    assert await network.spawn(staying.address, lock())


@pytest.mark.parametrize("way", ["call", "message", "shard"])
@rapid.testing.virtual
async def test_leave_inside_a_handler_does_not_wait_for_itself(network, way):
    service = Service(network)
    stopping, _, staying = await service.start()
    items = service.list_items(stopping)

    async def ask():
        with suppress(rapid.OutcomeUnknown):  # the member ends before the handler does
            if way == "call":
                await staying.peers.call(stopping.address, b"leave")
            elif way == "shard":
                await staying.shards.call(next(item for item in items if isinstance(item, int)), b"leave")

    async def publish():
        async def leave(sender, payload):
            await stopping.cluster.leave()

        async with rapid.messages(stopping.cluster, "orders", leave) as orders:
            orders.publish(b"")
            await asyncio.Future()

    network.spawn(*((stopping.address, publish()) if way == "message" else (staying.address, ask())))
    await network.until(lambda: staying.cluster.view.size == 2, 2)
    await asyncio.sleep(1)
    assert {item: service.restored.get(item) for item in items} == dict.fromkeys(items, b"state")


@pytest.mark.parametrize("count", slow_for([1, 3], 1))
@pytest.mark.parametrize("kind", ["singleton", "shards", "schedule", "lock"])
@rapid.testing.virtual
async def test_a_program_that_finishes_its_job_after_sigterm_is_not_cut(network, kind, count):
    seeds, working, finished = [network.address() for _ in range(count)], [], []

    async def main(address):
        asked, done = asyncio.Event(), asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)

        async def job(*_):
            if done.is_set():  # a further tick
                return
            working.append(address)
            try:
                await asked.wait()
                await asyncio.sleep(20)
                finished.append(list(working))
            finally:
                working.remove(address)
            done.set()

        async with (
            rapid.Cluster(address, seeds=seeds, bootstrap_expect=count) as cluster,
            AsyncExitStack() as stack,
        ):
            if kind == "singleton":
                await stack.enter_async_context(rapid.singleton(cluster, job, name="job"))
            elif kind == "shards":
                await stack.enter_async_context(rapid.shards(cluster, 1, job, name="job"))
            elif kind == "schedule":
                await stack.enter_async_context(rapid.schedule(cluster, job, name="job", every=1))
            else:
                async with rapid.locks(cluster) as locks, locks.hold("job", timeout=None):
                    await job()
            await done.wait()

    for address in seeds:
        network.launch(main, address)
    await network.until(lambda: bool(working), 30)
    await asyncio.sleep(5)
    (owner,) = working
    stop = await network.stop(owner)
    assert (finished, stop.killed) == ([[owner]], ())


class Carts:
    """A program with state that goes on for some seconds after its SIGTERM."""

    def __init__(self, network, count, seconds):
        self.network, self.seconds, self.restored = network, seconds, {}
        self.seeds = [network.address() for _ in range(count)]

    async def main(self, address):
        async def run(item, token):
            await asyncio.Future()

        async def save(item):
            return b"state"

        async def restore(item, state):
            self.restored[item] = address, state

        async with (
            rapid.Cluster(address, seeds=self.seeds, bootstrap_expect=len(self.seeds)) as cluster,
            rapid.shards(cluster, SHARDS, run, name="carts", save=save, restore=restore),
        ):
            asked = asyncio.Event()
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)
            await asked.wait()
            await asyncio.sleep(self.seconds)

    async def start(self):
        for address in self.seeds:
            self.network.launch(self.main, address)
        await self.network.until(lambda: len(self.restored) == SHARDS, 60)
        await asyncio.sleep(5)


@pytest.mark.parametrize("delay", slow_for([5, 20], 20))
@pytest.mark.parametrize("count", [1, 3])
@rapid.testing.virtual
async def test_state_waits_for_a_successor_while_its_program_goes_on(network, count, delay):
    await (carts := Carts(network, count, 25)).start()
    stop = asyncio.create_task(network.stop(*carts.seeds))
    await asyncio.sleep(delay)
    network.launch(carts.main, successor := network.address())
    assert not (await stop).killed
    assert carts.restored == dict.fromkeys(range(SHARDS), (successor, b"state"))


@pytest.mark.parametrize("count", slow_for([1, 3], 3))
@rapid.testing.virtual
async def test_the_wait_for_a_successor_ends_with_the_program(network, count, caplog):
    await (carts := Carts(network, count, 3)).start()
    assert not (await network.stop(*carts.seeds, grace=4)).killed
    assert "state was not handed off" in caplog.text


@rapid.testing.virtual
async def test_a_slow_hand_off_after_a_handled_sigterm_delays_no_other_call(network):
    contexts, draining = {}, []

    async def app(cluster):
        async def run(item, token):
            await asyncio.Future()

        async def drain(item, token):
            draining.append(item)
            await asyncio.sleep(8)

        async def answer(*_):
            return b""

        signal.signal(signal.SIGTERM, lambda *_: None)
        async with (
            rapid.messages(cluster, "news", answer) as contexts[cluster],
            rapid.shards(cluster, SHARDS, run, name="carts", even=True, drain=drain, save=answer),
        ):
            await asyncio.Future()

    stopping, staying, _ = await network.start(3, app=app)
    await asyncio.sleep(10)
    draining.clear()
    stop = asyncio.create_task(network.stop(stopping, grace=12))
    for _ in range(23):
        await network.spawn(staying, contexts[staying].call(stopping.endpoint, b"", timeout=0.5))
        await asyncio.sleep(0.5)
    await stop
    assert draining


@rapid.testing.virtual
async def test_an_exit_during_the_early_hand_off_keeps_to_the_stop_timeout(network):
    contexts = {}

    async def app(cluster):
        async def hang(*_):
            await asyncio.Future()

        async def save(item):
            return b""

        asked = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)
        async with (
            rapid.messages(cluster, "news", hang) as news,
            rapid.shards(cluster, 3, name="carts", even=True, handle=hang, save=save) as carts,
        ):
            contexts[cluster] = news, carts
            await asked.wait()
            await asyncio.sleep(2.5)

    async def call(context, target):
        with suppress(rapid.CallError):
            await context.call(target, b"", timeout=20)

    stopping, staying, _ = await network.start(3, app=app)
    await asyncio.sleep(10)
    news, carts = contexts[staying]
    for context, target in [(news, stopping.endpoint), *((carts, shard) for shard in range(3))]:
        network.spawn(staying, call(context, target))
    await asyncio.sleep(0.1)
    assert not (await network.stop(stopping, grace=8)).killed


@rapid.testing.virtual
async def test_a_schedule_moves_away_from_a_program_that_outlasts_sigterm(network):
    seeds, runners = [network.address() for _ in range(3)], []

    async def main(address):
        async def tick(tick, token):
            runners.append(address)

        signal.signal(signal.SIGTERM, lambda *_: None)
        async with (
            rapid.Cluster(address, seeds=seeds) as cluster,
            rapid.schedule(cluster, tick, name="job", every=1),
        ):
            await asyncio.Future()

    for address in seeds:
        network.launch(main, address)
    await network.until(lambda: len(runners) > 3, 30)
    owner = runners[-1]
    stop = asyncio.create_task(network.stop(owner, grace=10))
    await network.until(lambda: runners[-1] != owner, 5)
    assert (await stop).killed == (owner,)
