"""A process whose GIL is held: it stays for its ``busy_timeout``, and everyone names the cause."""

import asyncio
import json
import signal
import subprocess
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import rapid
from rapid import Cluster, Settings
from tests.support.markers import SLOW
from tests.support.ports import free_endpoints
from tests.support.processes import RAPID, Programs, run_command
from tests.support.waiting import until

pytestmark = pytest.mark.linux

SECRET = "q8Zt3LmVx0Rk7Hs2Wd9Bn4Yc6Jf1Pg5A"
TIMING = {"probe_interval": 0.4, "probe_timeout": 0.4, "join_timeout": 60}
"""A silent member goes in two seconds."""
FOREVER = 300


class Stage:
    """Two members in this process, and a third in one of its own."""

    def __init__(self, observers, busy, address):
        self.observers, self.busy, self.address = observers, busy, address
        self.removals = []
        observers[0].subscribe(lambda change: self.removals.extend(getattr(change, "removed", ())))

    def hold(self, seconds):
        self.busy.stdin.write(b"%f\n" % seconds)
        self.busy.stdin.flush()

    def count(self, name):
        return sum(one.stats.get(name, 0) for one in self.observers)

    async def said(self, start, times=1):
        def find():
            return [line for line in self.busy.output.splitlines() if line.startswith(start)][times - 1 :]

        return (await until(find, lambda: self.busy.output + self.busy.log))[0]

    async def find(self, *options):
        command = [*RAPID, "status", str(self.observers[0].endpoint), "--json", "--patience", "0.1", *options]
        done = await asyncio.to_thread(run_command, *command, check=False, timeout=60)
        return {one["code"]: one for one in json.loads(done.stdout)["findings"]}


@asynccontextmanager
async def staged(folder, *, secret=None, observers=0.0, **own):
    options = {"settings": Settings.local(**TIMING, busy_timeout=observers)}
    options["tls"] = secret and rapid.TLS.from_secret(secret)
    programs, (address,) = Programs(folder), free_endpoints(1)
    async with (
        Cluster("127.0.0.1:0", **options) as a,
        Cluster("127.0.0.1:0", seeds=[a.endpoint], **options) as b,
    ):
        plan = {"listen": address, "seed": str(a.endpoint), "secret": secret, "settings": TIMING | own}
        program = Path(__file__).with_name("busy_member.py")
        busy = programs.start(sys.executable, program, json.dumps(plan), stdin=subprocess.PIPE)
        try:
            stage = Stage([a, b], busy, address)
            await stage.said("working")
            yield stage
        finally:
            programs.close()
            busy.stdin.close()


@pytest.mark.slow
@pytest.mark.parametrize("secret", [None, SECRET])
async def test_it_outlasts_a_long_call(tmp_path, secret):
    async with staged(tmp_path, secret=secret, busy_timeout=60) as stage:
        stage.hold(5)
        assert await stage.said("returned") == "returned without a lease"
        await stage.said("renewed")
        assert stage.removals == []
        assert stage.count("busy_subjects") >= 1
        assert stage.count("rejected:method") == 0


@pytest.mark.slow
async def test_observers_can_grant_the_time_too(tmp_path):
    async with staged(tmp_path, observers=FOREVER) as stage:
        stage.hold(FOREVER)
        await until(lambda: stage.count("busy_subjects"))
        found = await stage.find()
        assert found["busy_interpreter"]["suspects"] == [stage.address]
        assert "its interpreter is busy" in found["no_answer"]["text"]
        assert stage.removals == []


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("end", [signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "killed"])
@pytest.mark.parametrize("is_busy", [pytest.param(False, marks=SLOW), True])
@pytest.mark.each_value
async def test_a_dead_member_gets_no_allowance(tmp_path, secret, end, is_busy):
    async with staged(tmp_path, secret=secret, busy_timeout=FOREVER) as stage:
        if is_busy:
            stage.hold(FOREVER)
            await until(lambda: stage.count("busy_subjects"))
        stage.busy.send_signal(end)
        await until(lambda: stage.removals)


@pytest.mark.slow
async def test_the_allowance_ends(tmp_path):
    async with staged(tmp_path, busy_timeout=2) as stage:
        stage.hold(FOREVER)
        await until(lambda: stage.removals)
        assert stage.removals[0].reason == "silent"
        assert stage.count("busy_timeouts") >= 1


@pytest.mark.slow
async def test_by_default_a_long_call_evicts_and_is_named(tmp_path):
    async with staged(tmp_path) as stage:
        stage.hold(7)
        reason = await stage.said("evicted:")
        assert "waited for the GIL" in reason
        assert "busy_timeout" in reason
        await until(lambda: "waited for the GIL" in stage.busy.log)
        assert "the interpreter was busy" in await stage.said("interrupted:")
        await stage.said("working", times=2)
        found = await stage.find()
        assert "busy_timeout" in found["busy_interpreter"]["remedy"]
        assert "the interpreter was busy" in found["failed"]["text"]
        assert stage.count("busy_subjects") == 0


@pytest.mark.slow
async def test_a_suspension_is_not_blamed_on_the_gil(tmp_path):
    async with staged(tmp_path, busy_timeout=FOREVER) as stage:
        stage.busy.send_signal(signal.SIGSTOP)
        await until(lambda: stage.removals)
        assert "although its process runs" not in (await stage.find(stage.address))["no_answer"]["text"]
        stage.busy.send_signal(signal.SIGCONT)
        assert "it was suspended" in await stage.said("evicted:")
        assert "it was suspended" in await stage.said("interrupted:")
        await stage.said("working", times=2)
        assert (await stage.find())["suspension"]["suspects"] == [stage.address]


@pytest.mark.slow
async def test_a_joiner_outwaits_a_busy_observer(tmp_path):
    async with staged(tmp_path, observers=FOREVER, secret=SECRET) as stage:
        stage.hold(5)
        await until(lambda: stage.count("busy_subjects"))
        settings = Settings.local(**TIMING | {"join_timeout": 0.5, "busy_timeout": 60})
        seeds, tls = [stage.observers[0].endpoint], rapid.TLS.from_secret(SECRET)
        async with Cluster("127.0.0.1:0", seeds=seeds, settings=settings, tls=tls) as joiner:
            assert joiner.view.size == 4
