"""The example of placement: each shard has one worker at a time, where the policy wants it."""

import asyncio
import signal
import sqlite3
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from math import ceil
from pathlib import Path

import pytest

from examples.placement.member import described, working
from examples.placement.tables import connect, create, placement
from rapid import Cluster, Endpoint, FencingToken, Member, NodeId, View
from rapid.declarative import Move, Placed, Plan
from tests.repo.docs.programs import defined_by
from tests.support.processes import started_on_loop
from tests.support.waiting import until

from .clusters import ANY, LOCAL, ROOT

CLUSTER = "c" * 32
SHARDS = [(f"{tenant}{number}", 5) for tenant in "ab" for number in range(4)]
NAMES = {shard for shard, _ in SHARDS}


def member(port: int, **metadata: str) -> Member:
    return Member(Endpoint("10.0.0.1", port), NodeId(port.to_bytes(16, "big")), metadata)


def view(version: int, *members: Member, cluster_id: str = CLUSTER) -> View:
    return View(cluster_id, version, "0" * 32, members)


@pytest.fixture
def path(tmp_path: Path) -> str:
    path = str(tmp_path / "placement.sqlite")
    create(path, SHARDS)
    return path


async def test_the_policy_balances_and_drains(path: str) -> None:
    placed = Placed[str](path, "shards")
    first, second = view(1, member(1), member(2)), view(2, member(1), member(2, draining="yes"))
    with placement(path) as placing:
        placing.place(first.token, first)
        assert Counter((await placed(first)).values()) == {"10.0.0.1:1": 4, "10.0.0.1:2": 4}
        placing.place(first.token, second)
        assert Counter((await placed(second)).values()) == {"10.0.0.1:1": 8}


class Town:
    """Members that place the shards and work on them, and a record of who works on what."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.members: list[Cluster] = []
        self.busy: dict[str, str] = {}
        """The member that works on each shard."""
        self.overlaps: list[tuple[str, str, str]] = []

    @asynccontextmanager
    async def member(self) -> AsyncIterator[Cluster]:
        cluster = Cluster(ANY, seeds=[c.endpoint for c in self.members], settings=LOCAL)
        await cluster.start()
        self.members.append(cluster)
        name = str(cluster.endpoint)

        async def work(shard: str, token: FencingToken) -> None:
            if shard in self.busy:
                self.overlaps.append((shard, self.busy[shard], name))
            self.busy[shard] = name
            try:
                await asyncio.Event().wait()
            finally:
                del self.busy[shard]

        try:
            async with working(cluster, self.path, work, say=lambda _: None):
                yield cluster
        finally:
            await cluster.close()

    def is_placed(self) -> bool:
        """Whether each shard has a worker, and no member has more of them than it must."""
        loads = Counter(self.busy.values())
        return self.busy.keys() == NAMES and max(loads.values()) == ceil(len(NAMES) / len(self.members))


async def test_no_two_members_work_on_a_shard_at_the_same_time(path: str) -> None:
    town = Town(path)
    async with AsyncExitStack() as stack:
        for size in (1, 2):
            await stack.enter_async_context(town.member())
            assert len(town.members) == size
            await until(town.is_placed)
        await stack.enter_async_context(town.member())
        await stack.enter_async_context(town.member())
        await until(town.is_placed)
        leader = town.members[0].view.leader(name="placement")
        assert leader is not None
        for gone in sorted(town.members, key=lambda member: member.endpoint != leader.endpoint)[:2]:
            town.members.remove(gone)
            await gone.leave()
        await until(town.is_placed)
        await stack.enter_async_context(town.member())
        await until(town.is_placed)
    assert town.overlaps == []
    assert town.busy == {}


@pytest.mark.slow
async def test_work_stays_where_it_is_when_there_is_no_placement(path: str) -> None:
    town = Town(path)
    async with town.member() as first:
        await until(town.is_placed)
        with closing(connect(path)) as db:
            db.execute("UPDATE shards SET load = 1000")
        async with town.member() as second:
            await until(lambda: served_version(path) >= second.view.version)
            # a lease may end before the solver has given up: then the work has paused, and goes on now
            await until(lambda: town.busy == dict.fromkeys(NAMES, str(first.endpoint)))


def served_version(path: str) -> int:
    with closing(connect(path)) as db:
        return int(db.execute("SELECT version FROM placed").fetchone()[0])


def test_a_plan_is_described() -> None:
    move = Move("shards", ("a0",), "controllable__member", None, "10.0.0.1:2", "it had no member")
    assert described(view(7, member(1), member(2)), Plan((move,), ())).splitlines() == [
        "view 7: 1 shards move, on 2 members",
        "  a0: nowhere -> 10.0.0.1:2 (it had no member)",
    ]


@pytest.mark.slow
async def test_the_program_leaves_at_ctrl_c(tmp_path: Path) -> None:
    command = (sys.executable, "-m", "examples.placement", tmp_path / "placement.sqlite", ANY)
    async with started_on_loop(*command, cwd=ROOT, stdout=asyncio.subprocess.PIPE) as process:
        assert process.stdout is not None
        line = b""
        while b"is mine" not in line:
            line = await process.stdout.readline()
            assert line, "it has ended"
        # it is alone, so it has led and solved; a solver may take the handler of the signal away
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 0


def test_the_guide(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    defined = defined_by("guides/placement.md", "Model(db")
    defined["db"].close()
    assert len(defined["plan"].moves) == 3
    with closing(sqlite3.connect(tmp_path / "placement.sqlite")) as db:
        placed = dict(db.execute("SELECT shard, controllable__member FROM shards"))
    assert placed["s3"] != placed["s1"] or placed["s3"] != placed["s2"]
