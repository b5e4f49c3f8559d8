"""An asynchronous block lasts as long as a thread says."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs

from rapid import StateError
from rapid._features.work.loop_context import LoopContext


def test_the_block_lasts_from_enter_to_exit() -> None:
    steps: list[str] = []

    @asynccontextmanager
    async def block() -> AsyncIterator[None]:
        steps.append("entered")
        yield
        await asyncio.sleep(0)
        steps.append("ended")

    on_loop = LoopContext(block())
    on_loop.enter()
    assert steps == ["entered"]
    assert on_loop.exit() is None
    assert steps == ["entered", "ended"]
    assert on_loop.exit() is None
    with pytest.raises(StateError, match="once"):
        on_loop.enter()


def test_an_error_at_the_beginning_is_raised() -> None:
    @asynccontextmanager
    async def block() -> AsyncIterator[None]:
        raise KeyError("mine")
        yield

    with pytest.raises(KeyError, match="mine"):
        LoopContext(block()).enter()


def test_an_error_within_the_block_is_logged_at_once_and_returned_at_the_end() -> None:
    fail = threading.Event()

    @asynccontextmanager
    async def block() -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_raise_after(fail))
            yield

    on_loop = LoopContext(block())
    on_loop.enter()
    with capture_logs() as logs:
        fail.set()
        # nobody has asked the block to end
        assert isinstance(on_loop._ended.exception(timeout=10), ExceptionGroup)
    assert [entry["log_level"] for entry in logs] == ["error"]
    assert isinstance(on_loop.exit(), ExceptionGroup)


async def _raise_after(event: threading.Event) -> None:
    await asyncio.to_thread(event.wait)
    raise KeyError("mine")


def test_a_block_without_a_thread_raises(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    @asynccontextmanager
    async def block() -> AsyncIterator[None]:
        yield

    monkeypatch.setattr(threading.Thread, "start", fail)
    with pytest.raises(StateError, match="can't start new thread"):
        LoopContext(block()).enter()
