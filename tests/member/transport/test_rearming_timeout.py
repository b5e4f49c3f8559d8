"""A limit to waits in turn."""

import asyncio

import pytest

from rapid._member.transport.rearming_timeout import RearmingTimeout


async def forever() -> None:
    await asyncio.Event().wait()


async def test_a_wait_that_takes_too_long_is_ended() -> None:
    timeout = RearmingTimeout(0.01)
    for _ in range(2):
        with pytest.raises(TimeoutError), timeout:
            await forever()
    task = asyncio.current_task()
    assert task is not None
    assert not task.cancelling()


async def test_waits_in_turn_have_each_their_time() -> None:
    loop = asyncio.get_running_loop()
    timeout = RearmingTimeout(0.2)
    began = loop.time()
    for _ in range(8):
        with timeout:
            await asyncio.sleep(0.05)
    assert loop.time() - began > timeout.seconds
    began = loop.time()
    with pytest.raises(TimeoutError), timeout:
        await forever()
    assert loop.time() - began >= timeout.seconds


async def test_what_ends_by_itself_is_left_alone() -> None:
    timeout = RearmingTimeout(0.01)
    with pytest.raises(ValueError, match="its own"), timeout:
        raise ValueError("its own")
    # the timer finds nobody waiting
    await asyncio.sleep(0.03)
    with timeout:
        assert await asyncio.sleep(0, "value") == "value"


async def test_who_cancels_the_task_is_heard() -> None:
    timeout = RearmingTimeout(60)

    async def wait() -> None:
        with timeout:
            await forever()

    task = asyncio.create_task(wait())
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    timeout.close()


async def test_a_closed_one_has_no_timer() -> None:
    timeout = RearmingTimeout(0.01)
    with timeout:
        await asyncio.sleep(0)
    timeout.close()
    timeout.close()
    assert timeout._timer is None


async def test_timeouts_that_begin_at_different_times_wake_the_loop_together(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loop, timers = asyncio.get_running_loop(), list[float]()
    with monkeypatch.context() as clock:
        clock.setattr(loop, "call_at", lambda at, callback: timers.append(at))
        for now in (101.0, 104.5, 109.0, 111.0):
            clock.setattr(loop, "time", lambda now=now: now)
            with RearmingTimeout(10):
                pass
    assert timers == [110, 110, 110, 120]
