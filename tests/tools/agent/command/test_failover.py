"""Three real processes at default settings through kills, stops and restarts: ``make failover``."""

import asyncio
import json
import os
import shlex
import shutil
import signal
import sys
import time
from collections import Counter
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest

from rapid import TLS, Cluster, FencingToken
from tests.repo.docs.blocks import ROOT, blocks
from tests.support.ports import free_endpoints
from tests.support.processes import RAPID, is_running, parent_of
from tests.support.waiting import WITHIN, until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(600)]

FAULTS = [signal.SIGKILL, signal.SIGSTOP, signal.SIGINT]
ROUNDS = pytest.mark.parametrize("rounds", [1, pytest.param(3, marks=pytest.mark.verify)])
CHILD = """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
signal.signal(signal.SIGINT, signal.SIG_IGN)
log = os.open("children.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
while True:
    os.write(log, f"{os.getpid()} {os.environ['RAPID_TOKEN']}\\n".encode())
    time.sleep(0.005)
"""
TASKS = """
import os
from celery import Celery

app = Celery(broker=os.environ["BROKER"])
app.conf.beat_schedule = {"ping": {"task": "ping", "schedule": 0.5}}
"""


def recipe(page, mark):
    [code] = (block.code for block in blocks(ROOT / "docs/guides" / page) if mark in block.code)
    assert len(code.splitlines()) <= 20
    return code


async def strike(members, victim, fault, start, is_replaced, **client):
    """Apply a fault to a member, wait until another one works, and bring the member back."""
    members[victim].send_signal(fault)
    await is_replaced()
    if fault is signal.SIGSTOP:
        members[victim].send_signal(signal.SIGCONT)
    else:
        await members[victim].status()
        members[victim] = start(victim)
    await asyncio.sleep(6.0)  # a resumed member shows its old view at first, and the work may move back
    async with Cluster("127.0.0.1:0", client=True, **client) as observer:
        await observer.wait_for(3, timeout=WITHIN)  # the next fault must leave a majority


@ROUNDS
async def test_a_schedule_starts_no_tick_twice_and_skips_none(programs, tmp_path, rounds):
    (tmp_path / "report.py").write_text(recipe("run-once.md", "rapid.schedule"))
    seeds = free_endpoints(3)

    def start(number):
        variables = {"RAPID_LISTEN": seeds[number], "RAPID_SEEDS": ",".join(seeds)}
        return programs.start(sys.executable, "report.py", env=os.environ | variables)

    def ticks():
        # the last line may be in the middle of being printed
        lines = [(line, program) for program in programs for line in program.output.split("\n")[:-1]]
        found = [(datetime.fromisoformat(line.split()[-1]).timestamp(), program) for line, program in lines]
        return sorted(found, key=lambda one: one[0])

    async def next_punctual_tick():
        after = time.time()
        await until(
            lambda: (seen := ticks()) and seen[-1][0] > max(after, time.time() - 1), programs.describe
        )

    members = [start(number) for number in range(3)]
    await until(lambda: len(ticks()) >= 4, programs.describe)
    for fault in FAULTS * rounds:
        await next_punctual_tick()
        victim = members.index(ticks()[-1][1])
        await strike(members, victim, fault, start, next_punctual_tick, seeds=seeds, cluster_name="reports")
    await next_punctual_tick()
    started = Counter(int(tick) for tick, _ in ticks())
    print(f"{len(started)} ticks in {len({program.pid for _, program in ticks()})} processes")
    assert started == Counter(range(min(started), max(started) + 1, 2)), programs.describe()


@ROUNDS
async def test_rapid_run_never_has_two_children(programs, tmp_path, rounds):
    seeds, log = free_endpoints(3), tmp_path / "children.log"
    log.touch()

    def start(number):
        options = ("--listen", seeds[number], *(f"--seed={seed}" for seed in seeds), "--grace", "1")
        return programs.start(*RAPID, "run", "--name", "job", *options, "--", sys.executable, "-c", CHILD)

    def steps():
        return [line.split() for line in log.read_text().split("\n")[:-1]]

    async def working(other_than=None):
        def find():
            pid = int(lines[-1][0]) if (lines := steps()) else None
            return pid != other_than and is_running(pid) and pid

        return await until(find, programs.describe)

    members = [start(number) for number in range(3)]
    for member in members:
        await member.said("joined cluster")
    await asyncio.sleep(6.0)
    for fault in FAULTS * rounds:
        child = await working()
        victim = [member.pid for member in members].index(parent_of(parent_of(child)))
        await strike(members, victim, fault, start, lambda child=child: working(child), seeds=seeds)
    programs.close()
    await until(lambda: not any(is_running(pid) for pid in {pid for pid, _ in steps()}))
    # all children append to one file, so an overlap shows as a child that returns after another one
    terms = [one for one, following in pairwise([*steps(), None]) if one != following]
    print(f"{len(terms)} children, {len(steps())} steps")
    assert len(terms) == len({pid for pid, _ in terms}) > len(FAULTS) * rounds, programs.describe()
    tokens = [FencingToken.parse(token) for _, token in terms]
    assert tokens == sorted(tokens)


async def test_celery_beat_sends_from_one_member_and_fails_over(programs, tmp_path):
    import redis

    assert shutil.which("redis-server"), "install Debian's redis-server, as `make failover` does"
    programs.start("redis-server", "--port", "0", "--unixsocket", "redis.sock", "--save", "")
    await until((tmp_path / "redis.sock").exists)
    (tmp_path / "tasks.py").write_text(TASKS)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "BROKER": f"redis+socket://{tmp_path}/redis.sock"}
    seeds = free_endpoints(3)

    (tmp_path / "secret").write_text(secret := os.urandom(32).hex())
    client = {"seeds": seeds, "cluster_name": "shop", "tls": TLS.from_secret(secret)}

    def start(number):
        line = (
            recipe("run-once.md", "celery -A")
            .replace("/etc/rapid/secret", str(tmp_path / "secret"))
            .replace("\\\n", " ")
            .replace("--listen 10.0.0.5:7400", f"--listen {seeds[number]}")
        )
        for host, seed in zip((5, 6, 7), seeds, strict=True):
            line = line.replace(f"10.0.0.{host}:7400", seed)
        return programs.start(*shlex.split(line), env=environment)

    with redis.Redis(unix_socket_path=str(tmp_path / "redis.sock")) as broker:

        def senders():
            origins = [json.loads(task)["headers"]["origin"] for task in broker.lrange("celery", 0, -1)]
            return [int(origin.removeprefix("gen").partition("@")[0]) for origin in reversed(origins)]

        async def sending(other_than=None):
            def find():
                return (pids := senders()) and pids[-1] != other_than and is_running(pids[-1]) and pids[-1]

            return await until(find, programs.describe)

        members = [start(number) for number in range(3)]
        for member in members:
            await member.said("joined cluster")
        await asyncio.sleep(6.0)
        for fault in FAULTS:
            beat = await sending()
            victim = [member.pid for member in members].index(parent_of(parent_of(beat)))
            await strike(members, victim, fault, start, lambda beat=beat: sending(beat), **client)
            assert not is_running(beat)
        terms = [one for one, following in pairwise([*senders(), None]) if one != following]
    assert len(terms) == len(set(terms)) >= 4
