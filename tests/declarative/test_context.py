"""The leader publishes plans in views, and all members work by them."""

import asyncio
import random
import sqlite3
import threading
import uuid
from collections import Counter
from contextlib import closing

import pytest

import rapid
from rapid.declarative import DataError, Infeasible, PolicyError, placed_shards, planner
from rapid.declarative.published import decode_plan, encode_plan
from rapid.declarative.rules import Rules
from rapid.overlay.agreed_values import VALUE_LIMIT, Value
from rapid.testing import Network

from .policies import CAPACITY, FEWEST_MOVES, SCHEMA

POLICY = CAPACITY + FEWEST_MOVES
ROWS = "INSERT INTO shards VALUES " + ", ".join(f"('s{n}', 1, NULL, NULL)" for n in range(6))


def execute(path, script):
    with closing(sqlite3.connect(path)) as db:
        db.executescript(script)
    return path


class Service:
    """Members that count calls per shard, and record any shard that runs twice."""

    def __init__(self, network):
        self.network = network
        self.blocks, self.tasks, self.running, self.starts, self.twice = {}, {}, {}, Counter(), []

    async def add(self, database=None, capacity=3):
        cluster, counts = await self.network.add(metadata={"capacity": str(capacity)}), {}

        async def run(shard, token):
            if shard in self.running:
                self.twice.append(shard)
            self.running[shard] = cluster
            self.starts[shard] += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.running.pop(shard, None)

        async def handle(shard, payload, token):
            counts[shard] += b"+"
            return counts[shard]

        async def save(shard):
            return counts.pop(shard)

        async def restore(shard, state):
            counts[shard] = state or b""

        async def serve():
            rules = {"database": database, "policy": POLICY, "columns": {"capacity": 0}, "deadline": 30}
            async with placed_shards(
                cluster, run, handle=handle, save=save, restore=restore, **{"name": "", **rules}
            ) as block:
                self.blocks[cluster] = block
                await stop.wait()

        stop = asyncio.Event()
        self.tasks[cluster] = stop, asyncio.create_task(serve())
        await self.network.until(lambda: cluster in self.blocks or self.tasks[cluster][1].done())
        return cluster

    async def end(self, cluster):
        stop, task = self.tasks.pop(cluster)
        stop.set()
        await task

    async def until_all_run(self, count=6, without=None):
        await self.network.until(lambda: len(self.running) == count and without not in self.running.values())


@pytest.fixture
async def service():
    async with Network() as network:
        service = Service(network)
        yield service
        await network.close()
        for cluster in list(service.tasks):
            await service.end(cluster)
        assert not service.twice


@pytest.fixture
def path(tmp_path):
    return execute(tmp_path / "tables.sqlite", SCHEMA + ROWS)


@pytest.mark.slow
async def test_a_new_leader_with_its_own_database_moves_only_the_shards_of_the_old_one(service, tmp_path):
    for n in range(3):
        await service.add(execute(tmp_path / f"{n}.sqlite", SCHEMA + ROWS), capacity=2)
    spare = await service.add(capacity=2)
    await service.blocks[spare].replan()
    await service.until_all_run()
    before, starts = dict(service.running), service.starts.copy()
    elected = spare.view.offering("singleton", "placement/").leader(name="placement/")
    leader = next(cluster for cluster in service.blocks if cluster.endpoint == elected.endpoint)
    await service.network.crash(leader)
    await service.until_all_run(without=leader)
    assert set(service.starts - starts) == {shard for shard in before if before[shard] is leader} != set()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["end", "leave"])
async def test_state_follows_a_shard_from_the_only_leader_to_a_member_without_a_database(service, path, how):
    leader = await service.add(path, capacity=6)
    await service.until_all_run()
    block = service.blocks[follower := await service.add(capacity=6)]
    await block.replan()
    assert await block.call("s0", b"") == b"+"
    await (service.end(leader) if how == "end" else leader.leave())
    assert await block.call("s0", b"") == b"++"
    assert block.owner("s0").endpoint == follower.endpoint


@pytest.mark.slow
async def test_shards_come_and_go_on_request_and_a_failure_keeps_the_plan(service, path, caplog, monkeypatch):
    monkeypatch.setattr(planner, "WARN_AFTER", 0)
    block = service.blocks[follower := await service.add()]
    await service.network.until(lambda: "no member has a database" in caplog.text)
    with pytest.raises(rapid.WaitTimeout, match="no member has a database"):
        await block.replan(timeout=0.01)
    await service.add(path)
    await service.until_all_run()
    execute(path, "UPDATE shards SET shard = 'new' WHERE shard = 's0'")
    await block.replan()
    assert (block.owner("s0"), block.problem) == (None, None)
    assert await block.call("new", b"") == b"+"
    plan = block._planner.published.plan(follower.view)
    await block.replan()
    for load, error in (("9", Infeasible), ("'1,000'", DataError)):
        execute(path, f"UPDATE shards SET load = {load} WHERE shard = 'new'")
        with pytest.raises(error, match="capacity") as raised:
            await block.replan()
        assert block.problem == str(raised.value)
    assert block._planner.published.plan(follower.view) is plan
    assert set(service.starts.values()) == {1}
    execute(path, "UPDATE shards SET load = 1")
    await service.network.until(lambda: block.problem is None)  # the leader retries


async def test_work_goes_on_while_the_solver_runs_for_longer_than_a_lease(service, path, monkeypatch):
    leader = await service.add(path, capacity=6)
    await service.until_all_run()
    solving, release, solve = threading.Event(), threading.Event(), Rules.solve
    monkeypatch.setattr(Rules, "solve", lambda *given: solving.set() or (release.wait(60) and solve(*given)))
    try:
        other = await service.add(capacity=6)
        await leader.update(metadata={"capacity": "3"})
        await service.network.until(solving.is_set)
        loop = asyncio.get_running_loop()
        until = loop.time() + 1.2 * service.network.settings.lease
        while loop.time() < until:
            await service.blocks[other].call("s0", b"")
        assert service.starts.total() == len(service.running) == 6
    finally:
        release.set()
    await service.network.until(lambda: list(service.running.values()).count(other) == 3)


async def test_mistakes_are_raised_on_entering(service, path):
    cluster = await service.network.add()
    execute(path, "CREATE VIEW big AS SELECT member FROM members")
    for options, error, text in [
        ({"policy": None}, rapid.SettingsError, "policy"),
        ({"database": "host=db password=x"}, rapid.SettingsError, "postgresql://"),
        ({"database": "missing.sqlite"}, rapid.StateError, "missing.sqlite"),
        ({"policy": "SELECT 1"}, PolicyError, "CREATE CONSTRAINT"),
        ({"policy": "CREATE CONSTRAINT c AS SELECT * FROM members CHECK 1"}, DataError, "one decided column"),
        ({"policy": POLICY + "CREATE CONSTRAINT c AS SELECT * FROM big CHECK 1"}, DataError, "reads members"),
        ({"columns": {"size": 1}}, DataError, "'size'"),
    ]:
        with pytest.raises(error, match=text):
            async with placed_shards(cluster, name="", **{"database": path, "policy": POLICY, **options}):
                pass


@pytest.mark.postgres
async def test_leaders_share_tables_in_postgresql_which_they_only_read(service, postgres_url):
    import psycopg

    with psycopg.connect(postgres_url, autocommit=True) as db:
        db.execute(f"{SCHEMA}{ROWS}; CREATE ROLE reader LOGIN; GRANT SELECT ON members, shards TO reader")
        for _ in range(2):
            cluster = await service.add(postgres_url.replace("rapid@", "reader@"), capacity=4)
        await service.until_all_run()
        db.execute("INSERT INTO shards VALUES ('new', 1)")
        await service.blocks[cluster].replan()
        assert await service.blocks[cluster].call("new", b"") == b"+"


def test_a_plan_of_5000_shards_on_500_members_fits_and_a_much_larger_one_is_refused():
    generator = random.Random(0)
    members = [f"worker-{generator.getrandbits(40):x}.orders.svc.cluster.local:7400" for _ in range(500)]
    owners = [
        (str(uuid.UUID(int=generator.getrandbits(128))), generator.choice(members)) for _ in range(20_000)
    ]
    assert len(encode_plan(dict(owners[:5000]))) <= VALUE_LIMIT / 2
    assert encode_plan(dict(owners[:10_000]))
    with pytest.raises(DataError, match="20000 shards"):
        encode_plan(dict(owners))


def test_names_keep_their_types_and_an_unknown_format_is_refused():
    owners = {7: "a:1", "7": "b:1", b"\xff": "a:1", ("é", 2, b""): "b:1"}
    assert decode_plan(Value("plan", 1, encode_plan(owners), 0)) == owners
    with pytest.raises(rapid.StateError, match="newer format"):
        decode_plan(Value("plan", 1, b"\x02", 0))


async def test_a_relative_database_is_found_after_a_change_of_directory(service, path, monkeypatch):
    monkeypatch.chdir(path.parent)
    member = await service.add(path.name, capacity=7)
    await service.until_all_run()
    monkeypatch.chdir(path.parent.parent)
    execute(path, "INSERT INTO shards VALUES ('new', 1, NULL, NULL)")
    await service.blocks[member].replan()
    await service.until_all_run(7)
