"""Each function or class of the application is called as the reference says, or refused with the reason."""

import asyncio
import functools
import os
import threading
import time
from collections import deque
from contextlib import suppress
from unittest import mock

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Cluster, Settings, blocking, discovery
from rapid._member.runtime.contained import DETECTOR_REPLACED
from rapid.testing import virtual
from tests.support.processes import run_python
from tests.support.waiting import wait_until

LISTEN = "127.0.0.1:0"


async def is_async(*_):
    return True


def yields(*_):
    yield


async def yields_later(*_):
    yield


def takes_five(a, b, c, d, e):
    pass


class AsyncCall:
    async def __call__(self, *_):
        return True


def fine(*_):
    return True


WORK = ("run", "handle", "drain", "save", "restore")
WATCH = ("joined", "removed", "updated", "batch")


def work(block, field, *arguments, **options):
    return field, lambda member, f: block(member, *arguments, name="a", **options, **{"run": fine, field: f})


PLAIN = [
    ("predicate", lambda member, f: member.wait_for(predicate=f)),
    ("callback", lambda member, f: member.subscribe(f)),
    ("where", lambda member, f: member.view.leader(where=f)),
    ("where", lambda member, f: member.view.ring(where=f)),
    ("where", lambda member, f: blocking.singleton(member, fine, name="", where=f)),
    ("where", lambda member, f: blocking.schedule(member, fine, every=1, name="a", where=f)),
    ("ring", lambda member, f: member.ring_changes([1], ring=f)),
    ("ring", lambda member, f: blocking.shards(member, 1, fine, name="", ring=f)),
    ("job", lambda member, f: blocking.schedule(member, f, every=1, name="a")),
    ("handle", lambda member, f: blocking.messages(member, "a", f)),
    ("missed", lambda member, f: blocking.messages(member, "a", fine, missed=f)),
    *((field, lambda member, f, field=field: member.watch(**{field: f})) for field in WATCH),
    *(work(blocking.singleton, field) for field in WORK),
    *(work(blocking.shards, field, 1) for field in WORK),
]
AWAITED = [
    ("health_check", lambda member, f: Cluster(LISTEN, health_check=f)),
    ("self_check", lambda member, f: Cluster(LISTEN, self_check=f)),
    ("callback", lambda member, f: member.subscribe(f)),
    ("names", lambda member, f: rapid.shards(member, f, fine, name="")),
    ("job", lambda member, f: rapid.schedule(member, f, every=1, name="a")),
    ("handle", lambda member, f: rapid.messages(member, "a", f)),
    *((field, lambda member, f, field=field: member.watch(**{field: f})) for field in WATCH),
    *(work(rapid.singleton, field) for field in WORK),
    *(work(rapid.shards, field, 1) for field in WORK),
]


def assert_refused(field, call, *arguments):
    with pytest.raises(rapid.SettingsError) as refused:
        call(*arguments)
    assert refused.value.field == field


def test_a_slip_in_a_plain_function_is_refused_at_once():
    with blocking.Cluster(LISTEN, settings=Settings.local()) as member:
        for field, call in PLAIN:
            for function in (is_async, functools.partial(is_async), AsyncCall(), yields, takes_five, 5):
                assert_refused(field, call, member, function)
        for function in (is_async, takes_five):
            assert_refused("keys", member.ring_changes, function)
        for field, call in (PLAIN[0], PLAIN[2]):
            assert_refused(field, call, member, lambda _: is_async())
        assert_refused(
            "run", functools.partial(blocking.singleton, name="a"), member, lambda token: None
        )  # it forgets stop
        assert_refused("joined", member.watch)
        member.subscribe(lambda change: is_async())
        wait_until(lambda: member.stats["callbacks_failed"])


def test_a_slip_in_an_awaited_function_is_refused_at_once():
    for field, call in AWAITED:
        for function in (yields, yields_later, takes_five):
            assert_refused(field, call, Cluster(LISTEN), function)
    for function in (yields_later, takes_five):
        assert_refused("seeds", lambda f: Cluster(LISTEN, seeds=f), function)
        assert_refused("provider", discovery.witness, function)


def test_a_slip_in_a_function_for_an_integration_is_refused_at_once():
    from rapid.integrations import asgi, fastapi

    for function in (is_async, takes_five):
        assert_refused("make", fastapi.lifespan, function)
        assert_refused("key", lambda f: asgi.ShardMiddleware(is_async, name="http", key=f), function)


def test_an_annotation_may_name_what_only_type_checkers_import():
    async def check(member: OnlyForTypeCheckers):  # noqa: F821 - that is the case
        return True

    Cluster(LISTEN, health_check=check)


def test_a_decorator_may_supply_arguments():
    @functools.wraps(takes_five)
    def supplied(member):
        return True

    Cluster(LISTEN, health_check=supplied)


@virtual
async def test_a_plain_function_serves_where_an_async_one_would(network):
    first = await network.add(health_check=lambda member: True)
    second = await network.add(seeds=lambda: [first.endpoint], health_check=lambda member: True)
    async with rapid.shards(
        second, lambda view: {"a": second.endpoint}, lambda *_: asyncio.Event().wait(), name=""
    ) as block:
        await network.until(lambda: block.running == ("a",))
    assert first.stats["health_checks_passed"]
    assert not first.stats["health_checks_raised"]


class NoRecentAnswer:
    def __init__(self):
        self.recent = deque(maxlen=5)

    def record(self, answered, now):
        self.recent.append(answered)

    @property
    def faulty(self):
        return sum(self.recent) / len(self.recent) == 0


class AnyMiss(rapid.FailureDetector):
    faulty = True

    def record(self, answered, now):
        pass


@pytest.mark.parametrize("detector", [NoRecentAnswer, AnyMiss])
@virtual
async def test_a_verdict_is_first_read_after_a_failed_probe(network, detector):
    *members, victim = [await network.add(failure_detector=detector) for _ in range(4)]
    await asyncio.sleep(5)
    await network.crash(victim)
    await network.until(lambda: members[0].view.size == 3)
    assert members[0].view.version == 5
    assert not any(member.stats["failure_detectors_replaced"] for member in members)


def derive(base=NoRecentAnswer, **members):
    return type("Mine", (base,), members)


SLIPS = {
    "faulty is a method": derive(faulty=lambda self: False),
    "faulty is async": derive(faulty=property(is_async)),
    "faulty is inherited": derive(rapid.FailureDetector, record=fine),
    "record is async": derive(record=is_async),
    "record lacks now": derive(record=lambda self, answered: None),
    "a subclass of the default": derive(rapid.WindowedDetector, record=fine),
    "the same with arguments": derive(rapid.WindowedDetector, record=fine, faulty=False)(window=5),
    "an instance": NoRecentAnswer(),
    "an async factory": is_async,
}


@pytest.mark.parametrize("slip", SLIPS)
def test_a_slip_in_a_detector_is_refused_at_once(slip):
    assert_refused("failure_detector", lambda: Cluster(LISTEN, failure_detector=SLIPS[slip]))


class Cached(NoRecentAnswer):
    faulty = functools.cached_property(NoRecentAnswer.faulty.fget)

    def record(self, answered, now):
        super().record(answered, now)
        vars(self).pop("faulty", None)


@pytest.mark.parametrize(
    "detector",
    [
        Cached,
        derive(rapid.FailureDetector, faulty=True),
        derive(faulty=mock.PropertyMock(return_value=True)),
        derive(AnyMiss, record=lambda *_: asyncio.ensure_future(is_async())),
        lambda: mock.create_autospec(NoRecentAnswer, instance=True, faulty=True),
    ],
)
@virtual
async def test_an_unusual_detector_decides(network, detector):
    first, _, victim = await network.start(3, failure_detector=detector)
    await network.crash(victim)
    await network.until(lambda: first.view.size == 2)
    assert not first.stats["failure_detectors_replaced"]


NAMED = [rapid.Member(rapid.Endpoint("a", 1), rapid.NodeId(bytes(16)), {"name": "a"})]
DOUBTS = {
    "nmae": lambda: [rapid.HashRing(NAMED, identity=key) for key in ("name", "nmae")],
    "busy_timeout": lambda: Cluster(LISTEN, settings=Settings(busy_timeout=True)),
    "Stale": lambda: Cluster(LISTEN, failure_detector=type("Stale", (Cached,), {})),
    "Deaf": lambda: Cluster(
        LISTEN, failure_detector=type("Deaf", (rapid.FailureDetector,), {"faulty": False})
    ),
}


@pytest.mark.parametrize("name", DOUBTS)
def test_a_probable_mistake_gets_one_warning(name):
    with capture_logs() as logs:
        DOUBTS[name]()
        DOUBTS[name]()
    assert [name in entry["reason"] for entry in logs if "mistake" in entry["event"]] == [True]


def test_a_detector_with_a_slip_is_printed_without_a_logging_configuration():
    code = """if True:
        from rapid import WindowedDetector
        from rapid._base.log import log
        from rapid._member.runtime.contained import ContainedDetector
        log.queued = False
        ContainedDetector(lambda: len(), WindowedDetector(), lambda: True)
    """
    assert DETECTOR_REPLACED in run_python("-c", code).stderr


@pytest.mark.slow
def test_a_plain_check_that_hangs_once_does_not_hold_up_the_next():
    released, calls = threading.Event(), []

    def check():
        calls.append(None)
        return len(calls) != 2 or released.wait(600)

    timing = rapid.SelfCheck(check, interval=0.02, timeout=0.1, failures=1000)
    with blocking.Cluster(LISTEN, self_check=timing) as member:
        wait_until(lambda: member.stats["self_checks_passed"] > 5)
        failed = member.stats["self_checks_failed"]
        # each failure is that of a call; only a busy machine adds to the one that hangs
        assert 1 <= failed <= len(calls) - 6
        released.set()


def test_a_slow_plain_check_is_one_failure_and_does_not_run_beside_itself():
    is_slow, seen, calls = threading.Event(), [], []

    def check():
        calls.append(None)
        if is_slow.is_set() and not seen:
            before, failed = len(calls), member.stats["self_checks_failed"]
            time.sleep(1)
            seen.append((len(calls) - before, member.stats["self_checks_failed"] - failed <= 1))
        return True

    timing = rapid.SelfCheck(check, interval=0.02, timeout=0.1, failures=1000, hung_after="10m")
    with blocking.Cluster(LISTEN, self_check=timing) as member:
        wait_until(lambda: member.stats["self_checks_passed"])
        is_slow.set()
        wait_until(lambda: seen)
        passed = member.stats["self_checks_passed"]
        wait_until(lambda: member.stats["self_checks_passed"] > passed)
        assert (seen, member.stats["self_checks_failed"] > 0) == ([(0, True)], True)


def test_plain_checks_that_all_hang_make_the_member_sick():
    answers = threading.Event()
    answers.set()
    timing = rapid.SelfCheck(answers.wait, interval=0.2, hung_after=0.2)
    with blocking.Cluster(LISTEN, self_check=timing) as member:
        wait_until(lambda: not member.status.sick)
        answers.clear()
        wait_until(lambda: member.status.sick)
        answers.set()
        wait_until(lambda: not member.status.sick)


@virtual
async def test_a_stall_shorter_than_an_interval_is_one_failure(network):
    answers = asyncio.Event()
    answers.set()
    member = await network.add(self_check=rapid.SelfCheck(answers.wait, interval=10, timeout=1, failures=3))
    await asyncio.sleep(9.5)
    answers.clear()
    await asyncio.sleep(5)
    answers.set()
    await asyncio.sleep(20)
    assert (member.stats["self_checks_failed"], member.view.version) == (1, 1)


@virtual
async def test_a_sick_member_recovers_although_its_calls_never_end(network):
    released, hung, hangs = asyncio.Event(), [], False

    async def check():
        if hangs:
            hung.append(network.now)
            while not released.is_set():  # like a thread, it ignores a cancellation
                with suppress(asyncio.CancelledError):
                    await released.wait()
        return True

    member = await network.add(self_check=check)
    hangs = True
    await asyncio.sleep(60)
    assert ("still running" in member.status.sick, len(hung)) == (True, 4)
    hangs = False
    await network.until(lambda: not member.status.sick, timeout=60)
    released.set()


@pytest.mark.first_case
@pytest.mark.skipif(not os.path.exists("/proc/self/task"), reason="it needs Linux")
@pytest.mark.parametrize("imported", ["rapid", "rapid._base.grpc_import"])
def test_too_few_threads_for_grpc_are_an_error(imported):
    code = f"""if True:
        import asyncio, threading, {imported}
        start = threading.Thread.start
        def limited(thread):
            if threading.active_count() >= 5:
                raise RuntimeError("can't start new thread")
            start(thread)
        threading.Thread.start = limited
        try:
            asyncio.run(rapid.Cluster("127.0.0.1:0").start())
        except rapid.StateError as error:
            print(error)
    """
    assert "gRPC needs" in run_python("-c", code).stdout
