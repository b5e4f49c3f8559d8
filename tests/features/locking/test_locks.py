"""What a user of ``rapid.locks`` can rely on, beyond the rules of the proof."""

import asyncio
import dataclasses
import gc
import pickle
import threading
import weakref

import pytest

import rapid
from rapid import blocking
from rapid._features.locking import claims, grantor, table
from rapid._member.runtime.services import services_of
from rapid.testing import virtual
from tests.features.locking.stage import Stage


@virtual
async def test_a_lock_can_be_tried_and_costs_no_view_change(network, monkeypatch):
    names, open_table = [], table.Table.open
    monkeypatch.setattr(table.Table, "open", lambda self: (names.append(self._locks), open_table(self)))
    stage = Stage(network)
    _, a, b = await stage.start(3)
    version, granted = a.view.version, a.stats["locks_granted"]
    for _ in range(20):
        async with stage.blocks[a].try_hold("x") as held:
            assert (held.name, held.valid) == ("x", True)
            async with stage.blocks[b].try_hold("x") as refused:
                assert refused is None
        assert not held.valid
        async with stage.blocks[b].hold("x", timeout=0) as later:  # a release is in force when it returns
            assert later.token > held.token
            with pytest.raises(rapid.WaitTimeout, match="is held"):
                async with stage.blocks[a].hold("x", timeout=0):
                    pass
    assert a.view.version == version
    assert a.stats["locks_granted"] == granted + 20
    assert names
    assert not any(names), "a released name takes memory"


@virtual
async def test_the_next_holder_starts_within_six_seconds_of_a_kill(network):
    stage = Stage(network)
    first, _, b, c, _ = await stage.start(5)
    await stage.acquire(c)
    for killed, following in ((c, first), (first, b)):
        waiter = stage.request(following)
        await network.crash(killed)
        await stage.granted(waiter, within=6)


@virtual
async def test_hung_applications_delay_nobody_and_keep_their_locks(network):
    stage = Stage(network)
    first, _, b = await stage.start(3)
    holder = await stage.acquire(first)
    network.block(first, 20)
    await stage.acquire(b, "other", within=0.1)
    await asyncio.sleep(21)
    assert holder.holds


@pytest.mark.parametrize("released_after", [1.02, 5])
@virtual
async def test_a_waiter_whose_loop_is_blocked_gets_no_grant_after_its_timeout(network, released_after):
    stage = Stage(network)
    _, a, b = await stage.start(3)
    async with stage.blocks[a].hold("x"):
        # the search for the second request pauses after the first
        expired = [stage.request(b, timeout=0.99), stage.request(b, timeout=1)]
        await asyncio.sleep(0.01)
        network.block(b, 60)
        waiter = stage.request(a)
        await asyncio.sleep(released_after - 0.01)
    await stage.granted(waiter, within=0.1)
    for request in expired:
        await request.task
        assert isinstance(request.error, rapid.WaitTimeout)
    assert b.stats["locks_granted"] == 0


@virtual
async def test_an_expired_writer_whose_loop_is_blocked_keeps_no_reader_out(network):
    stage = Stage(network)
    _, a, b = await stage.start(3)
    await stage.acquire(a, limit=9)
    stage.request(b, timeout=1)
    await asyncio.sleep(0.01)
    network.block(b, 60)
    await stage.acquire(a, limit=9, within=1.1)


@pytest.mark.parametrize("moment", ["entry", "exit"])
@virtual
async def test_a_block_can_be_entered_right_after_a_cancellation(network, moment):
    member, *_ = await network.start(3)
    cleaning = []

    async def clean_up_slowly(locks):
        with pytest.raises(rapid.LeaseLost):  # noqa: PT012 - raised at the exit
            async with locks.hold("x"):
                cleaning.append(True)
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(3)
                    cleaning.clear()

    with pytest.raises(TimeoutError):  # noqa: PT012 - raised at the entry or the exit
        async with asyncio.timeout(0 if moment == "entry" else None) as limit, rapid.locks(member) as locks:
            holder = asyncio.create_task(clean_up_slowly(locks))
            await network.until(lambda: cleaning)
            limit.reschedule(asyncio.get_running_loop().time() + 0.1)
    async with rapid.locks(member) as again, again.hold("x", timeout=10):
        assert not cleaning
    if moment == "exit":
        await holder


@virtual
async def test_a_member_that_leaves_cancels_its_holders_and_frees_their_locks_at_once(network):
    stage = Stage(network)
    first, a, _ = await stage.start(3)
    await network.add()  # a member without the block
    holder, waiter, refused = await stage.acquire(first), stage.request(a), stage.request(first)
    await asyncio.sleep(0.1)
    leaving = network.spawn(first, first.leave())
    await stage.granted(waiter, within=1.9)
    await leaving
    assert isinstance(holder.error, rapid.LeaseLost)
    assert isinstance(refused.error, rapid.StateError)
    stage.check()


@virtual
async def test_a_closed_member_ends_its_holders_and_its_block(network):
    stage = Stage(network)
    _, a, _ = await stage.start(3)
    holder = await stage.acquire(a, step=100)
    await a.close()
    stage.exits[a].set()
    await network.until(lambda: a not in stage.blocks, timeout=0.5)
    assert isinstance(holder.error, rapid.LeaseLost)


@virtual
async def test_a_restart_with_state_frees_the_locks_of_the_earlier_process(network):
    stage = Stage(network)
    _, a, b = await stage.start(3, durable=True)
    await stage.acquire(a)
    waiter = stage.request(b)
    again = await network.restart(a)
    await stage.granted(waiter, within=4)
    await network.until(lambda: again in stage.blocks)
    await stage.acquire(again, "other", within=4)


@virtual
async def test_nested_locks_are_lost_with_one_error_and_leave_the_task_uncancelled(network):
    stage = Stage(network)
    _, a, _ = await stage.start(3)
    locks = stage.blocks[a]

    async def nest():
        async with locks.hold("x"), locks.hold("y"):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await asyncio.sleep(1)
            await asyncio.gather(asyncio.sleep(0), asyncio.sleep(0.1))
            network.partition(a)
            await asyncio.sleep(10)

    with pytest.raises(rapid.LeaseLost, match="'x' is lost"):
        await nest()
    assert asyncio.current_task().cancelling() == 0
    with pytest.raises(rapid.WaitTimeout, match="lost its quorum"):
        async with locks.try_hold("x"):
            pass


@virtual
async def test_a_body_whose_host_has_slept_takes_no_step_and_gets_one_error(network):
    stage = Stage(network)
    _, a, b = await stage.start(3)

    async def outlast():
        async with stage.blocks[a].hold("x"):
            network.suspend(a, sleep=True)
            await asyncio.sleep(0.001)
            pytest.fail("a step without the lock")

    async def lose():
        with pytest.raises(rapid.LeaseLost, match="'x' is lost"):
            await outlast()
        return asyncio.current_task().cancelling()

    losing = network.spawn(a, lose())
    await asyncio.sleep(0.1)
    await stage.acquire(b)
    network.resume(a)
    assert await losing == 0


@virtual
async def test_a_cancellation_by_the_application_survives_the_loss_of_the_lock(network):
    stage = Stage(network)
    _, a, _ = await stage.start(3)

    async def be_cancelled_twice():
        async with stage.blocks[a].hold("x"):
            network.partition(a)
            try:
                await asyncio.sleep(60)
            finally:
                asyncio.current_task().cancel()

    await asyncio.wait([task := network.spawn(a, be_cancelled_twice())])
    assert task.cancelled()


@virtual
async def test_a_lock_is_free_when_an_error_leaves_its_body(network):
    stage = Stage(network)
    _, a, b = await stage.start(3)
    network.link(a, latency=0.1)
    with pytest.raises(KeyError):
        async with stage.blocks[a].hold("x"):
            raise KeyError
    async with stage.blocks[b].try_hold("x") as held:
        assert held is not None


@virtual
async def test_locks_that_are_stuck_are_logged(network, caplog, monkeypatch):
    async def refuse(self, sender, payload):
        if self._member_lease in silent:
            raise rapid.NotExecuted("no room")
        return await answer(self, sender, payload)

    silent, answer = [], claims.Claims.answer
    monkeypatch.setattr(claims.Claims, "answer", refuse)
    stage = Stage(network)
    _, a, b = await stage.start(3)
    silent.append(services_of(a).lease)
    with pytest.raises(rapid.LeaseLost):  # noqa: PT012 - raised at the exit
        async with stage.blocks[b].hold("x"):
            stage.exits[b].set()
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(1)
            await asyncio.sleep(15)
    assert "locks wait for a member that does not answer" in caplog.text
    assert "a block of locks waits for its holders" in caplog.text


@virtual
async def test_requests_past_a_limit_are_refused_at_once(network, monkeypatch):
    monkeypatch.setattr(claims, "CLAIMS_LIMIT", 3)
    monkeypatch.setattr(table, "WAITERS_LIMIT", 2)
    stage = Stage(network)
    _, a, b = await stage.start(3)
    await stage.acquire(a)
    *waiting, fourth_claim = [stage.request(a) for _ in range(3)]
    await asyncio.sleep(0.01)
    third_waiter = stage.request(b)
    await asyncio.sleep(0.01)
    assert [one.error for one in waiting] == [None, None]
    assert [type(one.error) for one in (fourth_claim, third_waiter)] == [rapid.Overloaded] * 2
    assert a.stats["locks_refused"] == b.stats["locks_refused"] == 1


@virtual
async def test_a_burst_is_granted_in_batches_and_leaves_no_garbage(network, monkeypatch):
    monkeypatch.setattr(grantor, "BATCH", 3)
    stage = Stage(network)
    _, a, _ = await stage.start(3)
    seen = []

    async def note(name):
        async with stage.blocks[a].hold(name) as held:
            seen.append(weakref.ref(held))

    gc.disable()
    try:
        async with asyncio.timeout(0.1):
            await asyncio.gather(*(note(str(name)) for name in range(20)))
        await asyncio.sleep(2 * claims.PARK)
        assert [ref() for ref in seen] == [None] * 20
    finally:
        gc.enable()


@virtual
async def test_misuse_is_explained(network):
    member = await network.add()
    with pytest.raises(rapid.StateError, match="not entered"):
        await rapid.locks(member).hold("x").__aenter__()
    async with rapid.locks(member) as locks, rapid.locks(member, "other") as separate:
        for arguments in (
            {"name": 7},
            {"name": "\ud800"},
            {"name": "é" * 128},
            {"limit": 0},
            {"timeout": "soon"},
        ):
            with pytest.raises(rapid.SettingsError, match=f"^{next(iter(arguments))}"):
                await locks.hold(**{"name": "x"} | arguments).__aenter__()
        with pytest.raises(rapid.StateError, match="already in"):
            async with rapid.locks(member):
                pass
        async with locks.hold("\0é\n", timeout="20s"), separate.hold("\0é\n", timeout=1):
            pass
    with pytest.raises(rapid.StateError, match="has ended"):
        async with locks.hold("x"):
            pass
    async with rapid.locks(member) as again, again.hold("x", timeout=4) as held:
        assert held.valid


async def test_a_thread_shares_the_block_of_an_event_loop():
    def take(seconds):
        with locks.hold_blocking("x", timeout=seconds) as held:
            return held.token

    cluster = rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local())
    async with cluster, rapid.locks(cluster) as locks:
        async with locks.hold("x", timeout=60) as held:
            with pytest.raises(rapid.WaitTimeout):
                await asyncio.to_thread(take, 0)
        assert await asyncio.to_thread(take, 60) > held.token
        with pytest.raises(rapid.StateError, match="event loop"):
            take(0)


def test_tokens_of_locks_are_fencing_tokens():
    view, later = (rapid.FencingToken("ab" * 16, version) for version in (9, 10))
    tokens = [view, rapid.LockToken(view.cluster_id, 9, 2), rapid.LockToken(view.cluster_id, 9, 256), later]
    backwards = tokens[::-1]
    assert sorted(backwards) == sorted(backwards, key=bytes) == tokens
    for token in tokens:
        assert rapid.FencingToken.parse(str(token)) == rapid.FencingToken.from_bytes(bytes(token)) == token
        assert pickle.loads(pickle.dumps(token)) == token
    assert dataclasses.asdict(view) == {"cluster_id": view.cluster_id, "version": 9}
    with pytest.raises(rapid.TokenError):
        rapid.LockToken.parse(str(view))


def test_threads_take_turns_and_are_told_to_stop():
    inside, tokens, errors, holds = [], [], [], threading.Event()

    def take_turns():
        for _ in range(10):
            with locks.hold("x", timeout=60) as held:
                inside.append(held)
                with locks.try_hold("x") as refused:
                    errors.extend(filter(None, [refused, len(inside) - 1]))
                tokens.append(inside.pop().token)

    def hold_until_stopped():
        try:
            with locks.hold("x", timeout=60) as held:
                holds.set()
                held.stop.wait(60)
        except rapid.LeaseLost as error:
            errors.append(type(error))

    with blocking.Cluster("127.0.0.1:0", settings=rapid.Settings.local(lease=4)) as cluster:
        with blocking.locks(cluster) as locks:
            threads = [threading.Thread(target=take_turns) for _ in range(3)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            (stopped := threading.Thread(target=hold_until_stopped)).start()
            assert holds.wait(60)
        stopped.join()
    assert errors == [rapid.LeaseLost]
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 30


def test_a_holder_that_crashes_in_the_test_kit_reports_no_overrun(caplog):
    async def main(network):
        holders = []

        async def hold(cluster):
            async with rapid.locks(cluster) as locks, locks.hold("x"):
                holders.append(cluster)
                await asyncio.Event().wait()

        await network.start(3, app=hold)
        await network.until(lambda: holders)
        await network.crash(holders[0])
        await network.until(lambda: len(holders) == 2)

    rapid.testing.VirtualNetwork(seed=0).run(main)
    assert "after its lease had ended" not in caplog.text
