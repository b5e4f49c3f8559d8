"""A blocking function is called on a thread, and learns there when it has to end."""

import asyncio
import threading
from math import inf

import pytest

from rapid import Lease, LeaseLost, SettingsError
from rapid._features.work.on_thread import OnThread, Stop, requires_arguments
from rapid._member.process.clock import clock
from rapid._member.runtime.services.lease import current

WHAT = "a function"


async def test_the_arguments_and_an_event_are_passed_to_the_function() -> None:
    calls: list[tuple[object, ...]] = []

    def run(*arguments: object) -> None:
        calls.append((threading.current_thread().name, *arguments[:-1]))
        assert isinstance(arguments[-1], threading.Event)
        assert not arguments[-1].is_set()

    await OnThread("run", run, WHAT)("a", 1)
    assert calls == [("rapid work a", "a", 1)]


async def test_a_cancellation_sets_the_event_and_waits_until_the_function_has_ended() -> None:
    began, stopped, may_end = threading.Event(), threading.Event(), threading.Event()

    def run(stop: threading.Event) -> None:
        began.set()
        assert stop.wait()
        stopped.set()
        may_end.wait()

    task = asyncio.create_task(OnThread("run", run, WHAT)())
    await asyncio.to_thread(began.wait)
    for _ in range(2):
        task.cancel()
        await asyncio.to_thread(stopped.wait)
        assert not task.done()
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_what_the_function_raises_is_raised_also_after_a_cancellation() -> None:
    began = threading.Event()

    def run(stop: threading.Event) -> None:
        began.set()
        stop.wait()
        raise KeyError("mine")

    task = asyncio.create_task(OnThread("run", run, WHAT)())
    await asyncio.to_thread(began.wait)
    task.cancel()
    with pytest.raises(KeyError, match="mine"):
        await task


async def test_the_function_finds_the_lease_of_its_work() -> None:
    lease = Lease(lambda: inf)
    current.set(lease)
    found: list[object] = []
    await OnThread("run", lambda _: found.append(current.get()), WHAT)()
    assert found == [lease]


async def test_a_function_that_has_ended_because_of_its_lease_was_not_done() -> None:
    """The lease is valid again by then, so only the event can tell."""
    ends = [clock() + 100.0]
    current.set(Lease(lambda: ends[0]))

    def run(stop: threading.Event) -> None:
        ends[0] = clock()
        assert stop.wait(0.0)
        ends[0] = clock() + 100.0

    with pytest.raises(LeaseLost):
        await OnThread("run", run, WHAT)()


async def test_the_function_is_not_called_when_the_lease_has_ended_before() -> None:
    current.set(Lease(clock))
    with pytest.raises(LeaseLost):
        await OnThread("run", lambda _: pytest.fail("it was called"), WHAT)()


def test_the_event_is_set_from_the_end_of_the_lease_on() -> None:
    ends = inf
    stop = Stop(Lease(lambda: ends))
    assert not stop.is_set()
    assert not stop.wait(0.0)
    ends = clock()
    assert stop.wait(0.0)
    ends = inf
    assert stop.is_set(), "the function may have seen it, and has to end"


def test_what_cannot_be_called_is_refused() -> None:
    with pytest.raises(SettingsError, match="^run: 3"):
        OnThread("run", 3, WHAT)  # type: ignore[arg-type]  # on purpose


def test_an_annotation_may_name_a_class_that_only_type_checkers_import():
    def run(token: OnlyForTypeCheckers, stop): ...  # noqa: F821 - that is the case

    assert requires_arguments(run, 2)
