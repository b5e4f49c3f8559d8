"""Real processes that get real signals, beside a voter that is frozen or a job that hangs."""

import signal
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager
from itertools import product

import pytest

from rapid import Settings, blocking
from tests.support.markers import SLOW

pytestmark = pytest.mark.linux

PROGRAM = """
import asyncio, signal, sys
import rapid
from rapid import blocking

seed, style, failures = sys.argv[1:]
settings = rapid.Settings(detector_window=100, detector_failures=int(failures))
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.alarm(120)

async def main():
    async with rapid.Cluster("127.0.0.1:0", seeds=[seed], settings=settings) as cluster:
        await cluster.wait_for(3)
        print(flush=True)
        await asyncio.Future()

def wait():
    cluster.wait_for(3)
    print(flush=True)
    sys.stdin.read()

if style == "async":
    asyncio.run(main())
cluster = blocking.Cluster("127.0.0.1:0", seeds=[seed], settings=settings)
if style == "blocking":
    with cluster:
        wait()
else:
    cluster.start()
    wait()
"""
WAYS = [*product(["async", "blocking"], [signal.SIGTERM, signal.SIGINT]), ("at exit", signal.SIGINT)]


@contextmanager
def beside_a_frozen_voter(style, failures):
    with ExitStack() as stack:
        survivor = blocking.Cluster(
            "127.0.0.1:0", settings=Settings(detector_window=100, detector_failures=failures)
        )
        survivor.start()
        stack.callback(survivor.close)
        command = [sys.executable, "-c", PROGRAM, str(survivor.endpoint), style, str(failures)]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        children = [stack.enter_context(subprocess.Popen(command, text=True, **pipes)) for _ in range(2)]
        for child in children:
            stack.callback(child.kill)
        assert all(child.stdout.readline() for child in children)
        children[0].send_signal(signal.SIGSTOP)
        yield survivor, children[1]


@pytest.mark.slow
@pytest.mark.parametrize(("style", "number"), WAYS)
def test_the_survivor_keeps_its_quorum(style, number):
    with beside_a_frozen_voter(style, 4) as (survivor, leaver):
        leaver.send_signal(number)
        if number == signal.SIGTERM:
            leaver.send_signal(number)  # as a parent forwards it
        assert leaver.wait(40) == -number
        survivor.wait_for(predicate=lambda view: view.size == 1, timeout=10)


@pytest.mark.slow
@pytest.mark.parametrize(("style", "number"), WAYS)
def test_a_second_signal_ends_the_stay(style, number):
    with beside_a_frozen_voter(style, 100) as (_, leaver):
        leaver.send_signal(number)
        assert any("the leave takes longer" in line for line in leaver.stderr)
        leaver.send_signal(number)
        leaver.wait(10)  # the stay would take 18 s
        assert "the departure was not agreed on" in leaver.stderr.read()


@pytest.mark.parametrize(
    "kind", [pytest.param("schedule", marks=SLOW), "singleton", pytest.param("locks", marks=SLOW)]
)
def test_a_context_ends_while_its_job_hangs(kind, monkeypatch):
    for module in ("term", "supervisor", "job"):
        monkeypatch.setattr(f"rapid._features.work.{module}.ABANDON_AFTER", 0.1)
    began, released, ended = (threading.Event() for _ in range(3))

    def hang(first, second):
        began.set()
        released.wait(60)
        ended.set()

    def hold(locks):
        with pytest.raises(Exception, match="lock"), locks.hold("a"):
            hang(None, None)

    with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as cluster:
        create = {
            "schedule": lambda: blocking.schedule(cluster, hang, name="hang", every=1, handoff_timeout=0.1),
            "singleton": lambda: blocking.singleton(cluster, hang, name="", exclusive=False, grace=0.1),
            "locks": lambda: blocking.locks(cluster),
        }
        with create[kind]() as context:
            if kind == "locks":
                threading.Thread(target=hold, args=[context]).start()
            assert began.wait(30)
        assert not ended.is_set()
        released.set()
        assert ended.wait(30)
