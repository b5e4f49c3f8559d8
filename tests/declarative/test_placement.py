"""The placement of each view is written once, with the token of the newest leader."""

import sqlite3
from collections.abc import Iterator
from typing import Any

import pytest

from rapid import Endpoint, FencingToken, Member, NodeId, SettingsError, StateError, View
from rapid.declarative import Infeasible, Placement, Superseded

CLUSTER = "c" * 32
SCHEMA = """
PRAGMA foreign_keys = ON;
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER, zone TEXT);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER, controllable__member TEXT REFERENCES members ON DELETE SET NULL
);
INSERT INTO shards VALUES ('s0', 5, NULL), ('s1', 5, NULL), ('s2', 5, NULL), ('s3', 5, NULL);
"""
POLICY = """
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards WHERE controllable__member = previous(controllable__member) MAXIMIZE count(*)
"""


def member(port: int, **metadata: str) -> Member:
    return Member(Endpoint("10.0.0.1", port), NodeId(port.to_bytes(16, "big")), metadata)


def view(version: int, *members: Member, cluster_id: str = CLUSTER) -> View:
    return View(cluster_id, version, "0" * 32, members)


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.executescript(SCHEMA)
    yield connection
    connection.close()


@pytest.fixture
def placement(db: sqlite3.Connection) -> Placement:
    return Placement(db, POLICY, columns={"capacity": 10, "zone": "?"}, deadline=60)


def everything(db: sqlite3.Connection) -> list[list[object]]:
    return [
        db.execute(f"SELECT * FROM {table} ORDER BY 1").fetchall()
        for table in ("members", "shards", "placed", "placed_moves")
    ]


def test_members_are_those_of_the_view_with_their_metadata(
    db: sqlite3.Connection, placement: Placement
) -> None:
    first = view(1, member(1, capacity="20", zone="a"), member(2, capacity="much"), member(3))
    placement.place(first.token, first)
    assert everything(db)[0] == [("10.0.0.1:1", 20, "a"), ("10.0.0.1:2", 10, "?"), ("10.0.0.1:3", 10, "?")]
    second = view(2, member(2, capacity="-1"), member(3, capacity="30"))
    placement.place(first.token, second)
    assert everything(db)[0] == [("10.0.0.1:2", -1, "?"), ("10.0.0.1:3", 30, "?")]


def test_nothing_is_placed_on_agents(db: sqlite3.Connection, placement: Placement) -> None:
    now = view(1, member(1, capacity="20"), member(2, **{"rapid.exclusive": "no"}))
    placement.place(now.token, now)
    assert everything(db)[0] == [("10.0.0.1:1", 20, "?")]
    assert db.execute("SELECT DISTINCT controllable__member FROM shards").fetchall() == [("10.0.0.1:1",)]


@pytest.mark.parametrize("capacity", ["--1", "1.5", "", str(2**53), str(-(2**63)), "9" * 30, "9" * 5000])
def test_invalid_metadata_of_one_member_counts_as_missing(
    db: sqlite3.Connection, placement: Placement, capacity: str
) -> None:
    now = view(1, member(1), member(2, capacity=capacity))
    assert placement.place(now.token, now) is not None
    assert everything(db)[0] == [("10.0.0.1:1", 10, "?"), ("10.0.0.1:2", 10, "?")]


def test_only_what_must_moves(db: sqlite3.Connection, placement: Placement) -> None:
    first, second = view(1, member(1), member(2)), view(2, member(1), member(2), member(3))
    plan = placement.place(first.token, first)
    assert plan is not None
    assert len(plan.moves) == 4
    plan = placement.place(first.token, second)
    assert plan is not None
    assert plan.moves == ()
    plan = placement.place(first.token, view(3, member(1), member(3)))
    assert plan is not None
    assert {(move.before, move.after) for move in plan.moves} <= {
        (None, "10.0.0.1:3"),
        ("10.0.0.1:2", "10.0.0.1:3"),
    }
    assert len(plan.moves) == 2


def test_the_moves_of_the_last_plan_are_written_with_their_reasons(
    db: sqlite3.Connection, placement: Placement
) -> None:
    def moves() -> set[tuple[object, ...]]:
        return set(
            db.execute("""SELECT item, before, after, reason FROM placed_moves
                WHERE version = (SELECT version FROM placed)""")
        )

    first = view(1, member(1), member(2))
    placement.place(first.token, first)
    assert {(item, before, reason) for item, before, _, reason in moves()} == {
        (f"s{number}", None, "it had no member") for number in range(4)
    }
    lighter = view(2, member(1), member(2, capacity="5"), member(3))
    placement.place(first.token, lighter)
    [(item, before, after, reason)] = moves()
    assert (before, after, reason) == ("10.0.0.1:2", "10.0.0.1:3", "staying would violate capacity")
    assert db.execute("SELECT controllable__member FROM shards WHERE shard = ?", (item,)).fetchone() == (
        after,
    )
    placement.place(first.token, view(3, member(1), member(2), member(3)))
    assert moves() == set()


def test_a_view_is_placed_once(db: sqlite3.Connection, placement: Placement) -> None:
    now = view(5, member(1), member(2))
    assert placement.place(now.token, now) is not None
    before = everything(db)
    assert placement.place(now.token, now) is None
    assert placement.place(now.token, view(4, member(3))) is None
    assert everything(db) == before


def test_a_leader_that_was_replaced_writes_nothing(db: sqlite3.Connection, placement: Placement) -> None:
    old, new = view(4, member(1), member(2)), view(5, member(2), member(3))
    placement.place(new.token, new)
    before = everything(db)
    with pytest.raises(Superseded, match="newer leader, of view 5"):
        placement.place(old.token, view(6, member(1), member(2)))
    stranger = view(9, member(1), member(2), cluster_id="d" * 32)
    with pytest.raises(Superseded, match="adopt"):
        placement.place(stranger.token, stranger)
    assert everything(db) == before
    placement.adopt(stranger.token)
    assert placement.place(stranger.token, stranger) is not None


def test_a_leader_that_is_replaced_while_it_solves_writes_first_or_not_at_all(
    tmp_path: object,
) -> None:
    path = f"{tmp_path}/placement.sqlite"
    connections = [sqlite3.connect(path, isolation_level=None, timeout=0.01) for _ in range(2)]
    connections[0].executescript(SCHEMA)
    old, new = (Placement(db, POLICY, columns={"capacity": 10}, deadline=60) for db in connections)
    first, second = view(1, member(1), member(2)), view(2, member(2), member(3))
    solve = old._model.solve

    def interrupted(deadline: float) -> object:
        # the new leader cannot write while the old one solves, and comes later
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            new.place(second.token, second)
        return solve(deadline)

    old._model.solve = interrupted  # type: ignore[method-assign, assignment]  # to be there in the middle
    assert old.place(first.token, first) is not None
    assert new.place(second.token, second) is not None
    with pytest.raises(Superseded):
        old.place(first.token, view(3, member(1), member(2)))
    for db in connections:
        db.close()


def test_what_cannot_be_placed_leaves_all_as_it_is(db: sqlite3.Connection, placement: Placement) -> None:
    first = view(1, member(1), member(2))
    placement.place(first.token, first)
    before = everything(db)
    with pytest.raises(Infeasible, match="capacity"):
        placement.place(first.token, view(2, member(1)))
    assert everything(db) == before
    assert placement.place(first.token, view(3, member(1), member(2))) is not None


def test_an_open_transaction_of_the_application_stays_open(
    db: sqlite3.Connection, placement: Placement
) -> None:
    now = view(1, member(1), member(2))
    db.execute("BEGIN")
    db.execute("INSERT INTO shards VALUES ('new', 0, NULL)")
    for call in (placement.place, placement.keep):
        with pytest.raises(StateError, match="commit"):
            call(now.token, now)
    db.execute("COMMIT")
    plan = placement.place(now.token, now)
    assert plan is not None
    assert ("new",) in [move.key for move in plan.moves]


def test_the_application_may_have_its_own_kind_of_rows(db: sqlite3.Connection) -> None:
    def as_dict(cursor: sqlite3.Cursor, row: tuple[object, ...]) -> dict[str, object]:
        return {column[0]: value for column, value in zip(cursor.description, row, strict=True)}

    db.row_factory = as_dict
    now = view(1, member(1), member(2))
    plan = Placement(db, POLICY, columns={"capacity": 10}, deadline=60).place(now.token, now)
    assert plan is not None
    assert len(plan.moves) == 4
    plan.write(db)
    assert db.execute("SELECT version FROM placed").fetchone() == {"version": 1}


def test_a_default_is_a_whole_number_or_a_text(db: sqlite3.Connection) -> None:
    with pytest.raises(SettingsError, match="capacity"):
        Placement(db, POLICY, columns={"capacity": 0.5})  # type: ignore[dict-item]  # it is what is refused


def test_a_token_is_of_the_view_that_was_placed(db: sqlite3.Connection, placement: Placement) -> None:
    now = view(7, member(1), member(2))
    placement.place(FencingToken(CLUSTER, 3), now)
    assert db.execute("SELECT cluster_id, version, term FROM placed").fetchall() == [(CLUSTER, 7, 3)]


@pytest.mark.parametrize("action", ["", "ON DELETE SET NULL", "ON DELETE SET DEFAULT"])
def test_where_things_were_is_known_whatever_happens_to_those_who_refer_to_a_member(action, request):
    db = sqlite3.connect(":memory:", isolation_level=None)
    request.addfinalizer(db.close)
    db.executescript(SCHEMA.replace("ON DELETE SET NULL", action))
    placement = Placement(db, POLICY, columns={"capacity": 20, "zone": "?"}, deadline=60)
    first, second = view(1, member(1)), view(2, member(2))
    placement.place(first.token, first)
    plan = placement.place(second.token, second)
    assert plan is not None
    assert {(move.before, move.after) for move in plan.moves} == {("10.0.0.1:1", "10.0.0.1:2")}


def test_a_connection_with_autocommit_is_committed(request) -> None:
    options: dict[str, Any] = {"autocommit": True}
    db = sqlite3.connect(":memory:", **options)
    request.addfinalizer(db.close)
    db.executescript(SCHEMA)
    now = view(1, member(1, capacity="20"))
    placement = Placement(db, POLICY, columns={"capacity": 10, "zone": "?"}, deadline=60)
    placement.place(now.token, now)
    assert not db.in_transaction
