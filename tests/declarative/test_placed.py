"""What members learn of a placement: for each view one answer that never changes."""

import asyncio
import pickle
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from rapid import Endpoint, Member, NodeId, SettingsError, StateError, View
from rapid.declarative import Placed, Placement
from rapid.declarative.placement import KEPT

CLUSTER, OTHER = "c" * 32, "d" * 32
SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY);
CREATE TABLE shards (
    tenant TEXT, part TEXT, controllable__member TEXT REFERENCES members,
    PRIMARY KEY (tenant, part)
);
INSERT INTO shards VALUES ('a', 'b/c', NULL), ('a/b', 'c', NULL), ('d', '', NULL);
"""
POLICY = """
CREATE CONSTRAINT balance AS SELECT members.member, count(*) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
CREATE CONSTRAINT even AS SELECT * FROM balance MAXIMIZE -max(load)
"""
Answer = dict[tuple[str, str], str]


def view(version: int, *ports: int, cluster_id: str = CLUSTER) -> View:
    members = tuple(Member(Endpoint("a", port), NodeId(port.to_bytes(16, "big"))) for port in ports)
    return View(cluster_id, version, "0" * 32, members)


@pytest.fixture
def path(tmp_path: Path) -> str:
    return str(tmp_path / "placement.sqlite")


@pytest.fixture
def db(path: str) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.executescript(SCHEMA)
        yield connection


@pytest.fixture
def placement(db: sqlite3.Connection) -> Placement:
    return Placement(db, POLICY, columns={}, deadline=60)


@pytest.fixture
def placed(path: str) -> Placed[tuple[str, str]]:
    return Placed(path, "Shards", interval=0.001)


def where(db: sqlite3.Connection) -> Answer:
    rows = db.execute("SELECT tenant, part, controllable__member FROM shards")
    return {(tenant, part): member for tenant, part, member in rows if member is not None}


@pytest.mark.first_case
@pytest.mark.parametrize("seed", range(5))
async def test_a_view_has_the_same_answer_at_any_time_until_it_is_forgotten(
    db: sqlite3.Connection, placement: Placement, placed: Placed[tuple[str, str]], seed: int
) -> None:
    rng = Random(seed)
    answers: list[tuple[View, Answer]] = []
    version = 0
    for _ in range(2 * KEPT):
        version += rng.randint(1, 2)
        now = view(version, *rng.sample(range(1, 6), rng.randint(1, 4)))
        if rng.random() < 0.2:
            placement.keep(now.token, now)
        else:
            placement.place(now.token, now)
        answers.append((now, where(db)))
        found = [await placed(earlier) for earlier, _ in answers]
        ((since,),) = db.execute("SELECT since FROM placed")
        assert sum(earlier.version < since for earlier, _ in answers) <= max(0, len(answers) - KEPT)
        assert found == [answer if earlier.version >= since else {} for earlier, answer in answers]


async def test_a_view_without_a_placement_of_its_own_has_the_one_before(
    db: sqlite3.Connection, placement: Placement, placed: Placed[tuple[str, str]]
) -> None:
    first, last = view(1, 1, 2), view(5, 1, 2, 3)
    placement.place(first.token, first)
    answer = where(db)
    placement.place(first.token, last)
    assert where(db) != answer
    assert [await placed(view(version, 1, 2)) for version in (1, 2, 4)] == [answer] * 3


async def test_a_view_that_is_not_placed_is_waited_for(
    db: sqlite3.Connection, placement: Placement, placed: Placed[tuple[str, str]]
) -> None:
    first, second = view(1, 1), view(2, 1, 2)
    placement.place(first.token, first)
    waiting = asyncio.create_task(placed(second))
    elsewhere = asyncio.create_task(placed(view(1, 1, cluster_id=OTHER)))
    await placed(first)
    assert not waiting.done()
    placement.place(first.token, second)
    assert await waiting == where(db)
    assert not elsewhere.done()
    placement.adopt(view(1, 1, cluster_id=OTHER).token)
    placement.place(view(1, cluster_id=OTHER).token, view(1, 1, cluster_id=OTHER))
    assert set((await elsewhere).values()) == {"a:1"}


async def test_what_is_no_placement_is_refused(
    path: str, db: sqlite3.Connection, placement: Placement
) -> None:
    first = view(1, 1)
    placement.place(first.token, first)
    with pytest.raises(StateError, match="members has 0 columns"):
        await Placed(path, "members")(first)
    with pytest.raises(StateError, match="cannot read"):
        await Placed(f"{path}.other", "shards")(first)
    with pytest.raises(SettingsError, match="interval"):
        Placed(path, "shards", interval=0)


async def test_a_relative_path_is_found_after_a_change_of_directory(
    db: sqlite3.Connection, placement: Placement, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    placed, now = Placed[tuple[str, str]]("placement.sqlite", "shards"), view(1, 1, 2)
    placement.place(now.token, now)
    for folder in (tmp_path, tmp_path.parent):
        monkeypatch.chdir(folder)
        assert await placed(now) == where(db)


@pytest.mark.parametrize(("cluster_id", "shares_loop"), [(OTHER, True), (OTHER, False), (CLUSTER, False)])
def test_a_later_use_reads_the_database_of_its_own_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster_id: str, shares_loop: bool
) -> None:
    placed = Placed[tuple[str, str]]("placement.sqlite", "shards")
    with asyncio.Runner() as first, asyncio.Runner() as second:
        uses = (first, view(1, 1)), (first if shares_loop else second, view(1, 2, cluster_id=cluster_id))
        for number, (runner, now) in enumerate(uses):
            (folder := tmp_path / str(number)).mkdir()
            monkeypatch.chdir(folder)
            with closing(sqlite3.connect("placement.sqlite", isolation_level=None)) as db:
                db.executescript(SCHEMA)
                Placement(db, POLICY, columns={}, deadline=60).place(now.token, now)
                assert runner.run(asyncio.wait_for(placed(now), 30)) == where(db)
        monkeypatch.chdir(tmp_path)
        copy = pickle.loads(pickle.dumps(placed))
        assert runner.run(copy(now)) == runner.run(placed(now))
