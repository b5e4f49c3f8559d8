"""Processes in a directory under SIGKILL and SIGSTOP: their exclusive work goes on, and never overlaps."""

import asyncio
import itertools
import signal
import subprocess
import sys

import pytest

from tests.support.waiting import until

WORKER = """
import asyncio, os, sys, time, rapid

async def main():
    seeds = rapid.discovery.directory(sys.argv[1] + "/seeds")
    log = os.open(sys.argv[1] + "/log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    async def work(token):
        while True:
            os.write(log, f"{os.getpid()} {token.cluster_id} {token.version} {cluster.view.size}\\n".encode())
            await asyncio.sleep(0.02)

    async with rapid.Cluster("127.0.0.1:0", seeds=seeds, settings=rapid.Settings.local()) as cluster:
        if os.fork() == 0:  # a child that outlives its parent must not keep the lock
            sys.stdin.read()
            os._exit(0)
        async with rapid.singleton(cluster, work, name=""):
            await asyncio.Future()

asyncio.run(main())
"""


class Workers:
    def __init__(self, path):
        self.path = path
        self.started = []

    def start(self):
        command = [sys.executable, "-W", "ignore", "-c", WORKER, str(self.path)]
        self.started.append(subprocess.Popen(command, stdin=subprocess.PIPE))
        return self.started[-1]

    def steps(self):
        log = self.path / "log"
        return [line.split() for line in log.read_text().split("\n")[:-1]] if log.exists() else []

    async def until_working(self, size):
        """Wait for a new step of the work in a view of this size, and return its process."""
        before = len(self.steps())
        steps = await until(
            lambda: [step for step in self.steps()[before:] if step[3] == str(size)],
            lambda: self.steps()[-1:],
            within=60,
        )
        return next(process for process in self.started if str(process.pid) == steps[-1][0])


@pytest.fixture
def workers(tmp_path):
    workers = Workers(tmp_path)
    yield workers
    for process in workers.started:
        process.kill()
        process.communicate()
    terms = [term for term, _ in itertools.groupby(tuple(step[:3]) for step in workers.steps())]
    assert len(terms) == len(set(terms)), "two terms of the work were interleaved"


@pytest.mark.slow
async def test_one_of_two_goes_on_alone(workers):
    workers.start(), workers.start()
    (await workers.until_working(2)).kill()
    await workers.until_working(1)


@pytest.mark.slow
async def test_a_suspended_process_does_not_count_as_ended(workers):
    workers.start(), workers.start()
    owner = await workers.until_working(2)
    owner.send_signal(signal.SIGSTOP)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(workers.until_working(1), 8)
    owner.send_signal(signal.SIGCONT)
    await workers.until_working(2)


@pytest.mark.slow
async def test_an_evicted_survivor_and_new_workers_form_a_cluster(workers):
    oldest = workers.start()
    await workers.until_working(1)
    others = [workers.start(), workers.start()]
    await workers.until_working(3)
    oldest.send_signal(signal.SIGSTOP)
    await workers.until_working(2)
    for process in others:
        process.kill()
    oldest.send_signal(signal.SIGCONT)
    workers.start()
    await workers.until_working(2)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3, *(pytest.param(n, marks=pytest.mark.verify) for n in (2, 4))])
async def test_any_number_of_workers_can_be_killed_and_replaced(workers, count):
    living = [workers.start() for _ in range(count)]
    for killed in range(1, count + 1):
        await workers.until_working(count)
        for process in living[:killed]:
            process.kill()
            process.wait()
        if killed < count:
            await workers.until_working(count - killed)
        living = living[killed:] + [workers.start() for _ in range(killed)]
    await workers.until_working(count)
