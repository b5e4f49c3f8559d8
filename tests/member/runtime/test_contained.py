"""What the application's own code raises, whatever it is, ends nothing but that call."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Cluster, Settings, blocking
from rapid._member.runtime.contained import DETECTOR_REPLACED, ContainedDetector
from rapid.detection.failure_detector import FailureDetector, WindowedDetector
from rapid.testing import virtual
from rapid.views.view import ViewChange
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()


class Odd(BaseException):
    """Of the application's own."""


ERRORS = [ValueError, asyncio.CancelledError, SystemExit, KeyboardInterrupt, GeneratorExit, Odd]


async def awaits_what_was_cancelled(_: object = None) -> None:
    job = asyncio.ensure_future(asyncio.sleep(10))
    job.cancel()
    await job


def raising(error: type[BaseException]) -> Callable[..., Any]:
    def call(*_: object) -> None:
        raise error

    return call


def raising_later(error: type[BaseException]) -> Callable[..., Any]:
    async def call(*_: object) -> None:
        await asyncio.sleep(0)
        raise error

    return call


async def joins_and_leaves(cluster: Cluster, times: int = 2) -> None:
    for _ in range(times):
        async with Cluster(ANY, seeds=[cluster.endpoint], settings=LOCAL):
            pass


@pytest.mark.first_case
@pytest.mark.parametrize(
    "raises",
    [*map(raising, ERRORS), *map(raising_later, ERRORS), awaits_what_was_cancelled],
    ids=[f"{when}{error.__name__}" for when in ("", "later ") for error in ERRORS] + ["awaited"],
)
async def test_a_subscriber_is_called_with_each_change_whatever_it_raises(raises: Callable[..., Any]) -> None:
    seen: list[rapid.Change] = []

    def callback(change: rapid.Change) -> Any:
        seen.append(change)
        return raises(change)

    async with Cluster(ANY, settings=LOCAL) as cluster:
        with capture_logs() as logs:
            cluster.subscribe(callback)
            await joins_and_leaves(cluster)
            await until(lambda: len(seen) == 5)
            await until(lambda: cluster.stats["callbacks_failed"] == 5)
        failed = [line for line in logs if line["event"] == "a subscriber's callback failed"]
        assert len(failed) == 5


@pytest.mark.parametrize("error", ERRORS)
def test_a_blocking_subscriber_is_called_with_each_change_whatever_it_raises(
    error: type[BaseException],
) -> None:
    seen: list[rapid.Change] = []
    enough = threading.Event()

    def callback(change: rapid.Change) -> None:
        seen.append(change)
        if len(seen) == 3:
            enough.set()
        raise error

    with blocking.Cluster(ANY, settings=LOCAL) as cluster:
        cluster.subscribe(callback)
        with blocking.Cluster(ANY, seeds=[cluster.endpoint], settings=LOCAL):
            pass
        assert enough.wait(15)


async def test_a_subscription_whose_task_is_cancelled_ends_though_its_callback_raises_for_that() -> None:
    entered = asyncio.Event()

    async def callback(change: rapid.Change) -> None:
        entered.set()
        try:
            await asyncio.sleep(60)
        finally:
            raise OSError("of the clean-up")

    async with Cluster(ANY, settings=LOCAL) as cluster:
        before = asyncio.all_tasks()
        cluster.subscribe(callback)
        await entered.wait()
        tasks = asyncio.all_tasks() - before
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert asyncio.all_tasks() == before


@pytest.mark.parametrize("error", ERRORS)
async def test_a_seed_provider_may_raise_anything(error: type[BaseException]) -> None:
    async with Cluster(ANY, settings=LOCAL) as founder:
        asked = 0

        async def provide() -> list[rapid.Endpoint]:
            nonlocal asked
            asked += 1
            if asked < 3:
                raise error
            return [founder.endpoint]

        async with Cluster(ANY, bootstrap_expect=1, seeds=provide, settings=LOCAL) as joiner:
            assert joiner.view.size == 2
            assert joiner.stats["seed_lookups_failed"] == 2


@pytest.mark.parametrize("error", ERRORS)
async def test_a_health_check_may_raise_anything(error: type[BaseException]) -> None:
    """It counts as a failed probe; nothing else ends."""
    patient = Settings.local(detector_failures=10)
    async with (
        Cluster(ANY, settings=patient) as a,
        Cluster(ANY, seeds=[a.endpoint], settings=patient, health_check=raising_later(error)) as b,
    ):
        await until(lambda: b.stats["health_checks_raised"] >= 2)
        assert b.view.size == 2


class Strange:
    """A failure detector that raises."""

    def __init__(self, error: type[BaseException], where: str) -> None:
        self.error, self.where = error, where
        if where == "made":
            raise error

    def record(self, answered: bool, now: float) -> None:
        if self.where == "record":
            raise self.error

    @property
    def faulty(self) -> bool:
        if self.where == "faulty":
            raise self.error
        return False


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("where", ["made", "record", "faulty"])
def test_the_default_detector_replaces_one_that_raises(error: type[BaseException], where: str) -> None:
    failures = 0

    def failed() -> bool:
        nonlocal failures
        failures += 1
        return failures == 1

    with capture_logs() as logs:
        failure_detector = ContainedDetector(lambda: Strange(error, where), WindowedDetector(10, 4), failed)
        verdicts = []
        for now in range(6):
            failure_detector.record(False, float(now))
            verdicts.append(failure_detector.faulty)
    assert failures == 1
    assert [line["event"] for line in logs] == [DETECTOR_REPLACED]
    assert verdicts[-1] is True


async def test_members_whose_detectors_raise_still_remove_who_has_failed() -> None:
    made = 0

    def make() -> FailureDetector:
        nonlocal made
        made += 1
        if made > 1:
            raise SystemExit
        return WindowedDetector(10, 4)()

    async with Cluster(ANY, settings=LOCAL, failure_detector=make) as a:
        made = 1
        b = Cluster(ANY, seeds=[a.endpoint], settings=LOCAL)
        c = Cluster(ANY, seeds=[a.endpoint], settings=LOCAL)
        await b.start()
        await c.start()
        await a.wait_for(3)
        await c.close()
        await a.wait_for(predicate=lambda view: view.size == 2, timeout=30)
        assert a.stats["failure_detectors_replaced"] >= 1
        await b.leave()


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt, GeneratorExit, Odd])
@virtual  # in real time, a busy machine could cost the lease, and that is logged too
async def test_what_a_singleton_runs_may_raise_anything(network: Any, error: type[BaseException]) -> None:
    calls = 0

    async def run(token: rapid.FencingToken) -> None:
        nonlocal calls
        calls += 1
        if calls < 3:
            raise error

    async with Cluster(network.address(), settings=LOCAL, bootstrap_expect=1) as cluster:
        with capture_logs() as logs:
            async with rapid.singleton(cluster, run, name="", retry=0.001):
                await until(lambda: calls == 3)
        events = [line["event"] for line in logs if line["event"] != "view changed"]  # for the offer
        assert events == ["a singleton failed and is run again"] * 2


async def test_a_singletons_condition_that_raises_is_raised_from_its_block() -> None:
    async with Cluster(ANY, settings=LOCAL) as cluster:

        async def hold() -> None:
            async with rapid.singleton(
                cluster, raising_later(ValueError), name="", where=raising(asyncio.CancelledError)
            ):
                await asyncio.sleep(60)

        with pytest.raises(rapid.StateError, match="CancelledError"):
            await hold()


async def test_a_subscription_that_was_ended_takes_no_more_and_is_not_kept() -> None:
    async with Cluster(ANY, settings=LOCAL) as cluster:
        seen: list[rapid.Change] = []
        end = cluster.subscribe(seen.append)
        await until(lambda: seen)
        end()
        await joins_and_leaves(cluster, 1)
        assert len(seen) == 1
        assert isinstance(seen[0], ViewChange)
        assert not list(cluster._feed._readers)


def test_a_verdict_without_return_gets_one_warning() -> None:
    class Forgetful:
        def record(self, answered, now): ...

        @property
        def faulty(self): ...

    detector = ContainedDetector(Forgetful, WindowedDetector, lambda: True)
    with capture_logs() as logs:
        for now in range(3):
            detector.record(False, now)
    assert [entry["event"] for entry in logs] == ["the failure detector's verdict is None"]
    assert detector.faulty is False
