"""The fencing recipe loses no accepted write, and needs no operator to resume."""

import asyncio
from contextlib import closing, suppress

import pytest

import rapid
from rapid.testing import VirtualNetwork
from tests.declarative.conftest import postgres_server, postgres_url  # noqa: F401 - fixtures
from tests.support.markers import verify_except

from .databases import Database, load_recipe, open_postgres, open_sqlite
from .programs import defined_by

ROWS = {"eu", "us", "asia", "world", "ann", "counts-0", "counts-1"}
FAULTS = (("partition", "partition", "suspend"), ("crash", "crash", "stop"), ("stop all", "crash all"))


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.postgres)])
def execute(request):
    is_sqlite = request.param == "sqlite"
    with open_sqlite() if is_sqlite else open_postgres(request.getfixturevalue("postgres_url")) as execute:
        yield execute


async def use_everything(cluster, recipe, db):
    """Count in shards, in a singleton, under a lock and through calls."""
    counters = recipe["Counters"](db)

    async def repeat(function, *arguments):
        while True:
            with suppress(PermissionError, rapid.RapidError):
                await function(*arguments)
            await asyncio.sleep(2)

    async with (
        recipe["count_in_shards"](cluster, db),
        recipe["count_in_singleton"](cluster, db),
        rapid.locks(cluster) as locks,
        rapid.shards(cluster, 2, name="calls", handle=counters.add, restore=counters.restore) as calls,
    ):
        callers = [repeat(calls.call, shard, b"1") for shard in range(2)]
        await asyncio.gather(repeat(recipe["add_one"], locks, db, "ann"), *callers)


async def inject(network, kind, hosts):
    victims = hosts if kind.endswith("all") else [network.random.choice(hosts)]
    if kind == "partition":
        fault = network.isolate(*victims)
    elif kind == "suspend":
        fault = network.suspend(*victims)
    else:
        fault = await (network.stop if kind.startswith("stop") else network.crash)(*victims)
    await asyncio.sleep(network.random.uniform(0, 12))
    fault.end()


def run_world(seed, execute, recipe):
    """Inject one fault of each group, wait until all rows are written again, and return the database."""

    async def main(network):
        random = network.random
        db = Database(execute, recipe, lambda: random.uniform(3, 15) if random.random() < 0.1 else 0)
        members = await network.start(3, app=lambda cluster: use_everything(cluster, recipe, db))
        for group in random.sample(FAULTS, len(FAULTS)):
            await asyncio.sleep(random.uniform(5, 12))
            await inject(network, random.choice(group), [member.endpoint for member in members])
        await asyncio.sleep(15)  # the late statements of former owners have arrived
        before = db.count_writes()
        await network.until(
            lambda: (
                {row for row, count in db.count_writes().items() if count > before.get(row, 0) + 1} == ROWS
            ),
            timeout=300,
        )
        return db

    return VirtualNetwork(seed=seed).run(main)


@pytest.mark.parametrize("seed", range(2))
def test_no_accepted_write_is_lost_and_all_work_resumes(execute, seed):
    assert run_world(seed, execute, load_recipe()).find_losses() == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", verify_except(range(2, 22), 2))
def test_the_same_holds_in_more_worlds(seed):
    with open_sqlite() as execute:
        assert run_world(seed, execute, load_recipe()).find_losses() == []


def test_writes_are_lost_without_the_fence(execute):
    recipe = load_recipe()
    recipe["write"].__globals__["WRITE"] = recipe["WRITE"] = recipe["WRITE"].replace("fence = $3", "$3 > 0")
    assert any(run_world(seed, execute, recipe).find_losses() for seed in range(10))


def test_a_late_write_does_not_overwrite_a_newer_one_of_the_same_owner(execute):
    recipe = load_recipe()

    async def main(network):
        db = Database(execute, recipe, iter([0, 10, 0]).__next__)
        fence, _ = await recipe["claim"](db, "row")
        late = asyncio.create_task(recipe["write"](db, "row", fence, 1))
        await asyncio.sleep(1)
        await recipe["write"](db, "row", fence, 2)
        with pytest.raises(PermissionError):
            await late
        assert db.accepted == {"row": [2]}

    VirtualNetwork().run(main)


async def test_the_next_owner_reads_what_was_written_through_the_class_for_sqlite(tmp_path):
    recipe, path = defined_by("fencing.md", "CLAIM =", "class SQLite"), str(tmp_path / "items")
    first, second = recipe["SQLite"](path), recipe["SQLite"](path)
    with closing(first.connection), closing(second.connection):
        fence, _ = await recipe["claim"](first, "row")
        fence = await recipe["write"](first, "row", fence, 7)
        assert (await recipe["claim"](second, "row"))[1] == 7
        with pytest.raises(PermissionError):
            await recipe["write"](first, "row", fence, 8)


@pytest.mark.postgres
async def test_owners_that_race_through_an_asyncpg_pool_lose_nothing(postgres_url):  # noqa: F811 - the fixture
    import asyncpg

    recipe, accepted = load_recipe(), []

    async def own(db):
        for _ in range(50):
            fence, value = await recipe["claim"](db, "row")
            with suppress(PermissionError):
                await recipe["write"](db, "row", fence, value + 1)
                accepted.append(value + 1)

    async with asyncpg.create_pool(postgres_url, min_size=4, max_size=4) as db:
        await db.execute(recipe["TABLE"])
        await asyncio.gather(*(own(db) for _ in range(4)))
        assert accepted
        assert sorted(accepted) == list(range(1, await db.fetchval("SELECT value FROM items") + 1))
