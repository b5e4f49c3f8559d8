"""What the library changes while its thread is starved of the GIL, and that it undoes all of it."""

import asyncio
import ctypes
import sys
import threading
from contextlib import AsyncExitStack

import pytest

import rapid
from rapid import Cluster, Settings
from tests.support.processes import run_python
from tests.support.waiting import until

pytestmark = pytest.mark.linux
if sys.platform != "linux":  # the modules below need its C library
    pytest.skip("needs Linux", allow_module_level=True)

from rapid._member.process.gil import selector  # noqa: E402 - see above
from rapid._member.process.gil.meter import NO_WAIT, Wait  # noqa: E402 - the same
from rapid._member.process.gil.patience import DEFAULT  # noqa: E402 - the same

ANY = "127.0.0.1:0"
YIELDING = Wait(0.4, step=0.001)
"""A wait behind an event loop with steps of 1 ms."""
TIMED_OUT = Wait(0.4, step=0.0051)
"""A wait behind other threads, or behind one long call."""


class Load:
    """Dictates the meter's readings, because other programs on the machine would change real ones."""

    def __init__(self, cluster, monkeypatch):
        self.cluster, self.gil = cluster, cluster._run._driver._loop.gil
        self.wait, self.waiters, self.readings = NO_WAIT, 1, 0
        monkeypatch.setattr(selector, "REVIEW", 0.05)
        monkeypatch.setattr(selector, "RECOUNT", 0.0)
        monkeypatch.setattr(self.gil, "_count_at", 0.0)
        monkeypatch.setattr(self.gil, "_review_at", 0.0 if self.gil.is_starved else self.gil._review_at)
        monkeypatch.setattr(self.gil.meter, "read", self._read)
        monkeypatch.setattr(self.gil.meter, "count_waiters", lambda *_: self.waiters)

    def _read(self, *_):
        self.readings += 1
        return self.wait

    async def set(self, wait, waiters=1):
        self.wait, self.waiters, enough = wait, waiters, self.readings + 3
        await until(lambda: self.cluster._run.call(lambda: None) or self.readings > enough)

    async def end(self):
        await self.set(NO_WAIT)
        await until(lambda: self.cluster._run.call(lambda: None) or not self.gil.is_starved)

    async def read_slack(self):
        found = []
        self.cluster._run.call(lambda: found.append(ctypes.CDLL(None).prctl(30)))  # PR_GET_TIMERSLACK
        return (await until(lambda: found))[0] / 1e9


@pytest.fixture(autouse=True)
def _default_interval():
    sys.setswitchinterval(DEFAULT)
    yield
    sys.setswitchinterval(DEFAULT)


@pytest.fixture
async def load(monkeypatch):
    async with Cluster(ANY) as cluster:
        await (load := Load(cluster, monkeypatch)).end()
        yield load


async def test_the_interval_is_below_the_steps_of_a_busy_loop_for_as_long_as_that_runs(load):
    await load.set(YIELDING)
    assert sys.getswitchinterval() < 0.001
    await load.set(Wait(0.0006, 0.0006))  # the waits are short now, but the loop is as busy
    reviewed = load.gil._review_at
    await until(lambda: load.cluster._run.call(lambda: None) or load.gil._review_at > reviewed)
    assert sys.getswitchinterval() < 0.001
    await load.end()
    assert sys.getswitchinterval() == pytest.approx(DEFAULT)
    assert load.cluster.stats["gil_starvations"] >= 1


async def test_many_threads_keep_their_interval_and_the_library_gets_slack(load):
    load.gil.prepare()
    await load.set(NO_WAIT)
    usual = await load.read_slack()
    await load.set(YIELDING)
    await load.set(TIMED_OUT, waiters=40)
    assert sys.getswitchinterval() == pytest.approx(DEFAULT)
    assert usual < 0.001 < await load.read_slack()
    await load.end()
    assert await load.read_slack() == usual


async def test_an_idle_member_has_the_slack_for_its_first_wait_among_many_threads(load):
    load.gil.prepare()
    await load.set(NO_WAIT)
    assert 5 * ctypes.CDLL(None).prctl(30) / 1e9 < await load.read_slack() < 0.001


async def test_long_calls_change_neither(load):
    await load.set(TIMED_OUT)
    assert load.gil.is_starved
    assert sys.getswitchinterval() == pytest.approx(DEFAULT)
    assert await load.read_slack() < 0.001


@pytest.mark.parametrize("chosen", [0.002, 0.02])
@pytest.mark.parametrize("is_meanwhile", [False, True])
async def test_an_interval_of_the_application_stays(load, chosen, is_meanwhile):
    if is_meanwhile:
        await load.set(YIELDING)
        await load.set(Wait(0.0006, 0.0006))
    sys.setswitchinterval(chosen)
    await load.set(YIELDING)
    assert sys.getswitchinterval() == pytest.approx(chosen)
    await load.end()
    assert sys.getswitchinterval() == pytest.approx(chosen)


async def test_one_member_without_share_gil_speaks_for_its_process_while_it_runs(load):
    await load.set(YIELDING)
    async with Cluster(ANY, share_gil=False):
        await load.set(YIELDING)
        assert sys.getswitchinterval() == pytest.approx(DEFAULT)
    await load.set(YIELDING)
    assert sys.getswitchinterval() < 0.001


async def test_the_last_member_restores_the_interval(load):
    await load.set(YIELDING)
    await load.cluster.close()
    await until(lambda: sys.getswitchinterval() == pytest.approx(DEFAULT))


def test_a_forked_child_has_the_default_interval():
    program = """
import os, sys, time, warnings, rapid.blocking
from rapid._member.process.gil.meter import Meter, Wait
warnings.simplefilter("ignore", DeprecationWarning)
Meter.read = lambda *_: Wait(0.4, 0.001)
with rapid.blocking.Cluster("127.0.0.1:0"):
    while sys.getswitchinterval() > 0.001:
        time.sleep(0.01)
    if not os.fork():
        os.write(1, b"%.4f" % sys.getswitchinterval())
        os._exit(0)
    os.wait()
"""
    assert run_python("-c", program, timeout=60).stdout == "0.0050"


async def test_a_starved_member_releases_the_gil_only_to_sleep(load):
    """Each release is a place in the queue. The profiler sees the calls of Python's own system calls."""
    releases = []

    def note(frame, event, function):
        if event == "c_call" and function.__name__ in ("recv", "send", "poll"):
            releases.append((function.__name__, frame.f_locals.get("timeout")))

    cluster = load.cluster
    async with Cluster(ANY, seeds=[cluster.endpoint], settings=Settings.local()) as other:
        with other.lease:
            await load.set(TIMED_OUT)
            cluster._run.call(lambda: sys.setprofile(note))
            try:
                enough = cluster.stats["messages_received"] + 10
                await until(lambda: cluster.stats["messages_received"] > enough)
            finally:
                cluster._run.call(lambda: sys.setprofile(None))
    assert {name for name, _ in releases} == {"poll"}
    assert 0 not in [timeout for _, timeout in releases]


async def test_the_wait_behind_a_long_call_is_counted():
    async with Cluster(ANY, settings=Settings.local()) as cluster:
        while cluster.stats.get("gil_wait_milliseconds", 0) < 200:  # a loaded machine hides some of it
            ctypes.PyDLL(None).usleep(500_000)
            await asyncio.sleep(0.01)
    frozen = cluster.stats["gil_wait_milliseconds"]
    async with Cluster(ANY, settings=Settings.local()) as later:
        assert later.stats.get("gil_wait_milliseconds", 0) < frozen
    assert cluster.stats["gil_wait_milliseconds"] == frozen


@pytest.mark.slow
def test_a_seed_provider_can_start_a_subprocess_under_the_policy_of_uvloop():
    pytest.importorskip("uvloop")
    program = """
import asyncio, warnings, uvloop, rapid
warnings.simplefilter("ignore", DeprecationWarning)
asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
async def main():
    async with rapid.Cluster("127.0.0.1:0") as first:
        async def seeds():
            echo = await asyncio.create_subprocess_exec("echo", str(first.endpoint), stdout=-1)
            return (await echo.communicate())[0].decode().split()
        async with rapid.Cluster("127.0.0.1:0", seeds=seeds, bootstrap_expect=1) as second:
            print(second.view.size)
asyncio.run(main())
"""
    assert run_python("-c", program, timeout=60).stdout == "2\n"


def test_share_gil_must_be_a_bool():
    with pytest.raises(rapid.SettingsError) as raised:
        Cluster(ANY, share_gil="no")
    assert raised.value.field == "share_gil"


@pytest.mark.parametrize("members", [1, 3])
async def test_the_loop_of_members_without_a_lease_yields_the_gil_when_the_library_is_late(
    monkeypatch, members
):
    """Until the library's thread has had the GIL once, it cannot even notice that it is starved."""
    loop, looks, slept, resume = asyncio.get_running_loop(), [], [], threading.Event()
    call_later = loop.call_later

    def record(delay, function, *arguments, **options):
        handle = call_later(delay, function, *arguments, **options)
        if isinstance(getattr(function, "__self__", None), selector.GilSelector):
            looks.append(handle)
        return handle

    monkeypatch.setattr(loop, "call_later", record)
    monkeypatch.setattr(selector, "sleep", lambda _: slept.append(threading.current_thread()))
    for _ in range(2):  # the second time after the last member has ended
        async with AsyncExitStack() as stack:
            clusters = [await stack.enter_async_context(Cluster(ANY)) for _ in range(members)]
            gil = clusters[0]._run._driver._loop.gil
            stack.callback(resume.set)
            resume.clear()
            slept.clear()
            clusters[0]._run.call(resume.wait)
            await until(lambda: threading.current_thread() in slept)
            assert sum(look.when() > loop.time() for look in looks) <= 1, "one timer serves all members"
        await until(lambda gil=gil: loop not in gil.guarded)


async def test_a_loop_whose_clock_skips_idle_time_is_not_kept_busy(monkeypatch):
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(selector, "LOOK_EVERY", 3600.0)
    async with Cluster(ANY) as cluster:
        guarded, read_clock = cluster._run._driver._loop.gil.guarded, loop.time
        assert loop in guarded
        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", lambda: read_clock() + 3600.0)
            await asyncio.sleep(0.001)  # a timer that is due after the guard's
        assert loop not in guarded
