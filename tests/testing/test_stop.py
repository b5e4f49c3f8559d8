"""``network.stop`` delivers SIGTERM as a supervisor does."""

import asyncio
import os
import signal
import sys
from contextlib import asynccontextmanager

import pytest
from starlette.applications import Starlette

import rapid
from rapid.testing import LeftSimulation, VirtualNetwork, virtual


def on_loop(callback):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, callback)


def with_signal(callback):
    loop = asyncio.get_running_loop()
    signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(callback))


async def launch(network, seed, app, **options):
    async def main(address):
        async with rapid.Cluster(address, seeds=[seed.endpoint], **options) as cluster:
            await app(cluster)

    size, program = seed.view.size, network.launch(main)
    await seed.wait_for(size + 1)
    await asyncio.sleep(1)
    return program


async def add(network, seed, app, **options):
    member = await network.add(app=app, **options)
    await asyncio.sleep(1)
    return member


@pytest.mark.parametrize("start", [launch, add])
@pytest.mark.parametrize("install", [on_loop, with_signal])
@virtual
async def test_only_the_stopped_program_drains_and_then_leaves(network, install, start):
    seed, drained = await network.add(), []

    async def app(cluster):
        install((stop := asyncio.Event()).set)
        await stop.wait()
        await asyncio.sleep(5)
        drained.append(cluster.endpoint)

    first, second = [await start(network, seed, app) for _ in range(2)]
    began = network.now
    assert not (await network.stop(first)).killed
    assert drained == [first.endpoint]
    assert 5 < network.now - began < 6
    assert set(seed.view.endpoints) == {seed.endpoint, second.endpoint}
    assert "failed=" not in network.timeline()


@pytest.mark.parametrize("start", [launch, add])
@virtual
async def test_without_a_handler_the_library_hands_off_halts_the_program_and_leaves(network, start):
    seed, events = await network.add(), []

    async def handle(shard, payload, token):
        return b""

    async def save(shard):
        return b"state"

    async def restore(shard, state):
        events.append(state)

    async def app(cluster):
        on_loop(lambda: events.append("handled"))
        assert asyncio.get_running_loop().remove_signal_handler(signal.SIGTERM)
        try:
            async with rapid.shards(cluster, 16, name="carts", handle=handle, save=save, restore=restore):
                await asyncio.Future()
        finally:
            events.append("finally")

    first, _ = [await start(network, seed, app) for _ in range(2)]
    await asyncio.sleep(20)
    events.clear()
    await network.stop(first)
    assert first.endpoint not in seed.view
    await asyncio.sleep(1)
    assert set(events) == {b"state"}
    assert "failed=" not in network.timeline()


@virtual
async def test_the_library_leaves_while_the_event_loop_is_blocked(network):
    seed, member = await network.start(2)
    network.block(member, 100)
    began = network.now
    await network.stop(member)
    await seed.wait_for(predicate=lambda view: view.size == 1)
    assert network.now - began < 1


@virtual
async def test_a_member_that_does_not_leave_at_sigterm_dies(network):
    seed, _ = await network.start(2)
    await network.stop(await network.add(leave_at_sigterm=False))
    await network.until(lambda: "failed=" in network.timeline() and seed.view.size == 2)


@pytest.mark.parametrize("handler", [signal.SIG_IGN, lambda *_: None], ids=["ignores", "goes on"])
@virtual
async def test_a_program_that_does_not_end_is_killed_after_the_grace_period(network, handler):
    async def main(address):
        signal.signal(signal.SIGTERM, handler)
        await asyncio.Future()

    program = network.launch(main)
    await asyncio.sleep(1)
    assert (await network.stop(program, grace=5)).killed == (str(program.endpoint),)
    assert network.now == pytest.approx(6, abs=0.01)
    assert "has not ended in 5 s" in network.timeline()


@virtual
async def test_a_crash_ends_the_wait_for_a_suspended_process(network):
    *_, member = await network.start(3)
    network.suspend(member)
    stopping = asyncio.create_task(network.stop(member))
    assert not (await asyncio.wait([stopping], timeout=1))[0]
    await network.crash(member)
    await asyncio.wait_for(stopping, 0.1)


@pytest.mark.parametrize("handler", [lambda *_: sys.exit(0), signal.default_int_handler])
@virtual
async def test_a_handler_that_exits_unwinds_the_program(network, handler):
    seed = await network.add()

    async def app(cluster):
        signal.signal(signal.SIGTERM, handler)
        await asyncio.Future()

    await network.stop(await launch(network, seed, app))
    await seed.wait_for(predicate=lambda view: view.size == 1, timeout=0.1)


@virtual
async def test_a_restarted_process_has_no_handler(network):
    found = []

    async def main(address):
        found.append(signal.signal(signal.SIGTERM, print))
        found.append(signal.getsignal(signal.SIGTERM))

    program = network.launch(main)
    await asyncio.sleep(1)
    await network.restart(program)
    await asyncio.sleep(1)
    assert found == [signal.SIG_DFL, print] * 2


@virtual
async def test_a_web_application_can_chain_the_handler_of_its_server(network):
    events = []

    def create_app(member):
        @asynccontextmanager
        async def lifespan(app):
            of_server = signal.getsignal(signal.SIGTERM)
            signal.signal(signal.SIGTERM, lambda *given: (events.append("signal"), of_server(*given)))
            async with member():
                yield
                events.append("shutdown")

        return Starlette(lifespan=lifespan)

    await network.stop(*await network.serve(1, create_app))
    assert events == ["signal", "shutdown"]


def test_the_error_of_a_handler_fails_the_run_and_the_real_handler_is_untouched():
    async def app(cluster):
        with_signal(lambda: 1 / 0)
        await asyncio.Future()

    async def main(network):
        await network.stop(await add(network, None, app))

    before = signal.getsignal(signal.SIGTERM)
    with pytest.raises(ZeroDivisionError):
        VirtualNetwork().run(main)
    assert signal.getsignal(signal.SIGTERM) is before


@pytest.mark.parametrize(
    "send",
    [lambda number: os.kill(os.getpid(), number), lambda number: signal.raise_signal(number)],
    ids=["kill", "raise_signal"],
)
def test_a_program_that_signals_itself_fails_the_run_and_spares_the_real_process(send):
    async def main(network):
        on_loop(print)
        send(signal.SIGTERM)

    received = []
    before = signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    try:
        with pytest.raises(LeftSimulation):
            VirtualNetwork().run(main)
    finally:
        signal.signal(signal.SIGTERM, before)
    assert not received


@virtual
async def test_an_async_handler_is_refused_as_by_asyncio(network):
    with pytest.raises(TypeError):
        on_loop(asyncio.Event().wait)


@virtual
async def test_sigint_has_pythons_handler_unless_the_program_sets_another(network):
    loop = asyncio.get_running_loop()
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    assert signal.signal(signal.SIGINT, signal.SIG_DFL) is signal.default_int_handler
    assert signal.getsignal(signal.SIGINT) is signal.SIG_DFL
    loop.add_signal_handler(signal.SIGINT, print)
    loop.remove_signal_handler(signal.SIGINT)
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.parametrize("start", [launch, add])
def test_a_failure_shows_each_change_of_metadata_once_and_the_kill_of_a_hung_drain(start):
    async def app(cluster):
        on_loop((stop := asyncio.Event()).set)
        await cluster.update(set={"role": "worker", "zone": "a"})
        async with rapid.singleton(cluster, idle, name="job"):
            await stop.wait()
            await cluster.update(set={"zone": "b"}, remove=["role"])
            await asyncio.Future()

    async def idle(token):
        await asyncio.Future()

    async def main(network):
        seed, other = await network.start(2)
        hung = await start(network, seed, app)
        stop = await network.stop(other, hung)
        assert stop.killed == (str(hung.endpoint),)
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError) as caught:
        VirtualNetwork().run(main)
    lines = [line.split(maxsplit=1)[1] for line in caught.value.__notes__[0].splitlines()[1:]]
    assert [line for line in lines if "metadata" in line or "kill" in line] == [
        "m3   metadata changed set={'role': 'worker', 'zone': 'a'}",
        "m3   metadata changed set={'zone': 'b'} removed=role",
        "m3   metadata changed set={'rapid.stopping': ''}",
        "test WARNING: kill m3, which has not ended in 30 s",
    ]
