"""Users test their own work in virtual time: each fault does what it does to a real process."""

import asyncio
import gc
import random
import socket
import sys
import threading
from contextlib import AsyncExitStack, suppress
from datetime import timedelta

import pytest

import rapid
import rapid.blocking
from rapid.testing import LeftSimulation, VirtualNetwork, virtual


async def tick(network, times, every=0.1):
    while True:
        await asyncio.sleep(every)
        times.append(network.now)


@virtual(seeds=2)
async def test_a_job_fails_over_and_a_killed_one_does_not_clean_up(network) -> None:
    steps = []

    async def app(cluster):
        async def job(token):
            steps.append(("began", cluster))
            try:
                await asyncio.Event().wait()
            finally:
                steps.append(("ended", cluster))

        async with rapid.singleton(cluster, job, name=""):
            await asyncio.Event().wait()

    await network.start(3, app=app)
    await asyncio.sleep(10)
    _, first = steps[-1]
    steps.clear()
    await network.crash(first)
    await asyncio.sleep(30)
    [(step, second)] = steps
    assert step == "began"
    assert second is not first
    assert first not in network.members


@virtual
async def test_a_block_that_the_test_enters_dies_with_its_member(network) -> None:
    members = await network.start(3)
    times = {member: [] for member in members}
    async with AsyncExitStack() as blocks:
        for member in members:
            job = lambda token, member=member: tick(network, times[member])  # noqa: E731 - binds the member
            await blocks.enter_async_context(rapid.singleton(member, job, name=""))
        await asyncio.sleep(10)
        first = max(members, key=lambda member: times[member][-1:])
        await network.crash(first)
        crashed = network.now
        await asyncio.sleep(20)
        assert crashed - 0.2 < times[first][-1] <= crashed
        assert max(times[member][-1:] for member in members) > [crashed + 19]


@virtual
async def test_the_blocks_of_a_crashed_member_run_nothing_and_fail_their_calls(network) -> None:
    a, b, _ = await network.start(3)

    async def handle(shard, payload, token):
        return await asyncio.sleep(float(payload), b"")

    async with rapid.shards(a, 1, name="", handle=handle) as owner, rapid.shards(b, 1, name="") as caller:
        await caller.call(0, b"0")
        call = asyncio.create_task(caller.call(0, b"5", timeout=None))
        await asyncio.sleep(1)
        assert owner.running == (0,)
        await network.crash(a, b)
        assert owner.running == ()
        with pytest.raises(rapid.OutcomeUnknown):
            await call
        with pytest.raises(rapid.NotExecuted):
            await caller.call(0, b"0", timeout=None)


@virtual
async def test_a_process_can_kill_itself_and_its_tasks_count_as_cancelled(network) -> None:
    a, steps = await network.add(), []

    async def work():
        await network.crash(a)
        steps.append("went on")

    task = network.spawn(a, work())
    await asyncio.wait([task])
    await asyncio.sleep(1)
    assert task.cancelled()
    assert not steps


@virtual
async def test_a_task_that_work_spawns_elsewhere_is_not_under_its_lease(network) -> None:
    a, spawned = await network.add(), []

    async def job(token):
        spawned.append(network.spawn(network.address(), asyncio.sleep(30, "done")))
        await asyncio.Event().wait()

    async with rapid.singleton(a, job, name=""):
        await network.until(lambda: spawned)
        network.block(a, 10)
        assert await spawned[0] == "done"


@pytest.mark.parametrize("durable", [False, True])
@virtual
async def test_a_restart_runs_the_app_again_and_keeps_the_identity_with_state(network, durable) -> None:
    runs = []

    async def app(cluster):
        runs.append(cluster)

    a, _, c = await network.start(3, app=app, durable=durable, metadata={"role": "x"})
    before = c.node_id
    again = await network.restart(c)
    await network.until(lambda: again.status.state is rapid.MemberState.HEALTHY and again in runs)
    await network.until(lambda: a.view.digest == again.view.digest)
    assert (again.endpoint, again.me.metadata["role"]) == (c.endpoint, "x")
    assert (again.node_id == before) is durable


@pytest.mark.parametrize(("silent", "least", "most"), [(False, 0, 2.5), (True, 2.5, 10)])
@virtual
async def test_a_refusing_port_is_noticed_sooner_than_a_silent_host(network, silent, least, most) -> None:
    a, _, c = await network.start(3)
    await asyncio.sleep(5)
    began = network.now
    await network.crash(c, silent=silent)
    await network.until(lambda: a.view.size == 2)
    assert least < network.now - began < most


@pytest.mark.parametrize(("sleep", "woken"), [(False, 20), (True, 25)])
@virtual
async def test_a_suspended_process_takes_no_step_and_is_evicted(network, sleep, woken) -> None:
    a, _, c = await network.start(3)
    began, times = network.now, []
    network.spawn(c, tick(network, times, every=5))
    await asyncio.sleep(0.001)
    network.suspend(c, sleep=sleep)
    await asyncio.sleep(20)
    assert not times
    assert a.view.size == 2
    network.resume(c)
    await network.until(lambda: times and a.view.size == 3)
    assert times[0] - began == pytest.approx(woken, abs=0.01)


@virtual
async def test_a_blocked_event_loop_does_not_stop_the_member(network) -> None:
    a, _, c = await network.start(3)
    began, view, times = network.now, a.view, []
    network.spawn(c, tick(network, times))
    network.block(c, "30s")
    await network.until(lambda: times)
    assert times[0] - began == pytest.approx(30.1, abs=0.01)
    assert a.view == view


@pytest.mark.parametrize("fault", ["partition", "inward", "outward"])
@virtual
async def test_a_member_behind_broken_links_is_evicted_and_returns(network, fault) -> None:
    a, _, c = await network.start(3)
    if fault == "partition":
        network.partition(c)
    else:
        network.cut(*((None, c) if fault == "inward" else (c, None)))
    await network.until(lambda: a.view.size == 2)
    await asyncio.sleep(20)
    assert a.view.member(c.endpoint) is None
    network.heal()
    await network.until(lambda: a.view.size == 3)


@virtual
async def test_a_one_way_cut_lets_the_other_direction_through(network) -> None:
    a, b = await network.start(2)
    received = []

    async def handle(shard, payload, token):
        received.append(payload)
        return b""

    async with rapid.shards(a, 1, name="", handle=handle), rapid.shards(b, 1, name="") as block:
        await block.call(0, b"first")
        network.cut(a, b)
        with pytest.raises(rapid.OutcomeUnknown):
            await block.call(0, b"second", timeout=0.5)
        network.heal()
    assert received == [b"first", b"second"]


@pytest.mark.parametrize(
    ("link", "size", "least", "most"),
    [
        ({"latency": "50ms"}, 1, 0.0999, 0.101),
        ({"bandwidth": 1e6}, 3_000_000, 3.0, 3.1),
        # a window of 2 MiB for each round trip
        ({"latency": 0.05}, 8 << 20, 0.3999, 0.6),
    ],
)
@virtual
async def test_latency_bandwidth_and_the_window_bound_a_response(network, link, size, least, most) -> None:
    a, b = await network.start(2)
    network.link(**link)

    async def handle(shard, payload, token):
        return bytes(int(payload))

    async with rapid.shards(a, 1, name="", handle=handle), rapid.shards(b, 1, name="") as block:
        await block.call(0, b"0")
        began = network.now
        assert len(await block.call(0, b"%d" % size)) == size
        assert least <= network.now - began <= most
        assert a.view.size == 2


@virtual
async def test_a_large_response_on_a_slow_link_does_not_hold_up_other_connections(network) -> None:
    a, b = await network.start(2)
    network.link(bandwidth=1e6)

    async def handle(shard, payload, token):
        return bytes(int(payload))

    async with rapid.shards(a, 1, name="", handle=handle), rapid.shards(b, 1, name="") as block:
        await block.call(0, b"0")
        large = asyncio.create_task(block.call(0, b"4000000"))
        for number in range(3):
            began = network.now
            await b.update(metadata={"number": str(number)})
            assert network.now - began < 0.6
        assert not large.done()
        assert len(await large) == 4_000_000


@virtual
async def test_the_code_of_a_member_runs_on_its_clocks(network) -> None:
    a, b = await network.start(2)

    async def measure():
        loop, true, wall = asyncio.get_running_loop(), network.now, network.wall_clock()
        own = loop.time()
        await asyncio.sleep(10)
        return network.now - true, loop.time() - own, (network.wall_clock() - wall).total_seconds()

    fast, plain = network.spawn(a, measure()), network.spawn(b, measure())
    await asyncio.sleep(5)
    network.drift(a, 1.25)
    network.jump(a, -timedelta(hours=1))
    assert await fast == pytest.approx((9, 10, 10 - 3600), abs=0.001)
    assert await plain == pytest.approx((10, 10, 10), abs=0.001)


@virtual
async def test_a_member_that_the_test_creates_runs_on_its_host(network) -> None:
    a, address = await network.add(), network.address()
    async with rapid.Cluster(address, seeds=[a.endpoint]) as own:
        await network.crash(address)
        assert own.status.state is rapid.MemberState.CLOSED
    with pytest.raises(rapid.SettingsError, match="not on this virtual network"):
        await rapid.Cluster("127.0.0.1:0").start()


@virtual
async def test_a_busy_wait_sees_time_pass(network) -> None:
    sleeping = asyncio.create_task(asyncio.sleep(1))
    while not sleeping.done():  # noqa: ASYNC110 - the busy loop is under test
        await asyncio.sleep(0)
    assert network.now < 1.1


def connect_to_own_port():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.connect(server.getsockname())


@pytest.mark.parametrize(
    ("escape", "needs"),
    [
        (lambda network: asyncio.to_thread(print), "a thread"),
        (lambda network: threading.Thread(target=print).start(), "a thread"),
        (lambda network: asyncio.start_server(print, "127.0.0.1", 0), "a socket"),
        (lambda network: connect_to_own_port(), "a socket"),
        (lambda network: asyncio.create_subprocess_exec(sys.executable, "-V"), "a process"),
    ],
)
def test_code_that_leaves_the_simulation_fails_the_run_even_if_it_hides_the_error(escape, needs) -> None:
    async def main(network):
        with suppress(Exception):
            await escape(network)

    with pytest.raises(LeftSimulation, match=f"needs {needs}.*rapid.testing.Network"):
        VirtualNetwork().run(main)
    connect_to_own_port()  # other code is not affected


def test_a_failure_has_the_seed_and_the_timeline() -> None:
    async def app(cluster):
        await asyncio.sleep(20)
        raise KeyError("mine")

    async def main(network):
        _, b, _ = await network.start(3, app=app)
        await network.crash(b)
        await asyncio.sleep(100)

    with pytest.raises(KeyError) as failure:
        VirtualNetwork(seed=17).run(main)
    [note] = failure.value.__notes__
    assert "seed 17, at 20." in note
    assert "test crash m2" in note
    assert any("m3" in line and "failed=m2" in line for line in note.splitlines())
    assert "250." not in note


def test_a_subscription_from_the_last_instant_of_a_process_causes_no_warning(recwarn):
    async def main(network):
        [member] = await network.start(1)

        async def subscribe():
            member.subscribe(lambda change: None)
            await network.crash(member)

        network.spawn(member, subscribe())
        await asyncio.sleep(60)

    VirtualNetwork().run(main)
    gc.collect()
    assert not [str(warning.message) for warning in recwarn]


def test_no_clean_up_is_left_for_the_garbage_collector() -> None:
    ended = []

    async def app(cluster):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.Event().wait())
        finally:
            ended.append(cluster)

    async def main(network):
        a, _ = await network.start(2, app=app)
        await asyncio.sleep(1)
        await network.crash(a)
        assert not ended

    VirtualNetwork().run(main)
    assert len(ended) == 2


def test_an_error_that_no_task_handles_fails_the_run() -> None:
    async def fail():
        raise KeyError("mine")

    async def main(network):
        network.spawn(network.address(), fail())
        await asyncio.sleep(1)

    with pytest.raises(KeyError):
        VirtualNetwork().run(main)


def test_a_test_that_waits_for_ever_says_where() -> None:
    async def main(network):
        await network.add()
        await asyncio.Event().wait()

    with pytest.raises(rapid.WaitTimeout, match=r"time_limit=50 .* waits in main \(.*test_virtual_network"):
        VirtualNetwork(time_limit=50).run(main)


def test_a_seed_decides_the_order_of_sets_of_tasks_and_the_module_random() -> None:
    async def main(network):
        order = []

        async def child(number):
            try:
                await asyncio.Event().wait()
            finally:
                order.append(number)

        with suppress(TimeoutError):
            async with asyncio.timeout(1), asyncio.TaskGroup() as group:
                for number in range(50):
                    group.create_task(child(number))
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(1, n)) for n in range(50)])
        a, *_ = await network.start(3)
        return order, [task.result() for task in done], random.random(), a.node_id, network.digest

    state = random.getstate()
    first, _ballast = VirtualNetwork(seed=1).run(main), [asyncio.Event() for _ in range(999)]
    assert VirtualNetwork(seed=1).run(main) == first
    assert all(a != b for a, b in zip(VirtualNetwork(seed=2).run(main)[2:], first[2:], strict=True))
    assert random.getstate() == state


@virtual(eager=True)
async def test_eager_tasks_start_at_once_unless_their_process_is_suspended(network) -> None:
    a, b, _ = await network.start(3)
    network.suspend(b)

    async def answer():
        return 42

    assert network.spawn(a, answer()).result() == 42
    assert not network.spawn(b, answer()).done()


def test_mistakes_are_named() -> None:
    async def main(network):
        a = await network.add()
        for mistake, named in [
            (lambda: network.link(latency=-1), "latency"),
            (lambda: network.link(latency=(2, 1)), "latency"),
            (lambda: network.link(bandwidth=0), "bandwidth"),
            (lambda: network.drift(a, 0), "rate"),
            (lambda: network.jump(a, "soon"), "seconds"),
            (lambda: network.suspend(), "none given"),
            (lambda: network.spawn(a, main), "expected a coroutine"),
        ]:
            with pytest.raises(rapid.SettingsError, match=named):
                mistake()
        with pytest.raises(rapid.StateError, match="its own event loop"):
            VirtualNetwork().run(main)

    network = VirtualNetwork()
    with pytest.raises(rapid.StateError, match=r"network.run\(main\)"):
        asyncio.run(network.add())
    network.run(main)
    with pytest.raises(rapid.StateError, match="only once"):
        network.run(main)
    with pytest.raises(rapid.SettingsError, match="a parameter network"):
        virtual(tick.__call__)
