"""Each move has a reason in words, and there is none without."""

import sqlite3
from collections.abc import Iterator

import pytest

from rapid.declarative import Model

CAPACITY = """
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
"""
BALANCE = """
CREATE CONSTRAINT usage AS SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
CREATE CONSTRAINT balance AS SELECT * FROM usage MAXIMIZE -max(load);
"""


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    connection = sqlite3.connect(":memory:")
    connection.executescript("""
        CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER);
        CREATE TABLE shards (
            shard TEXT PRIMARY KEY, load INTEGER, controllable__member TEXT REFERENCES members (member)
        );
        INSERT INTO members VALUES ('m0', 10), ('m1', 10);
    """)
    yield connection
    connection.close()


def moves(db: sqlite3.Connection, policy: str, *shards: tuple[object, ...]) -> list[tuple[object, ...]]:
    db.executemany("INSERT INTO shards VALUES (?, ?, ?)", shards)
    return [(move.key[0], move.before, move.reason) for move in Model(db, policy).solve(60).moves]


def test_the_old_value_is_gone(db: sqlite3.Connection) -> None:
    found = moves(db, CAPACITY, ("s0", 1, "m9"), ("s1", 1, None), ("s2", 1, "m0"))
    assert found == [("s0", "m9", "its member is gone"), ("s1", None, "it had no member")]


def test_staying_would_violate_a_constraint(db: sqlite3.Connection) -> None:
    found = moves(db, CAPACITY + BALANCE, ("s0", 6, "m0"), ("s1", 6, "m0"))
    assert [reason for _, _, reason in found] == ["staying would violate capacity"]


def test_a_shard_that_makes_room_for_another_one_would_violate_the_same(db: sqlite3.Connection) -> None:
    db.execute("UPDATE members SET capacity = 3 WHERE member = 'm1'")
    found = moves(db, CAPACITY, ("s0", 8, None), ("s1", 3, "m0"))
    assert found == [("s0", None, "it had no member"), ("s1", "m0", "staying would violate capacity")]


def test_an_objective_is_better(db: sqlite3.Connection) -> None:
    found = moves(db, CAPACITY + BALANCE, ("s0", 3, "m0"), ("s1", 3, "m0"))
    assert [reason for _, _, reason in found] == ["it improves balance"]


def test_nothing_moves_for_nothing(db: sqlite3.Connection) -> None:
    # the policy does not ask for few moves, and any placement is as good
    shards = [(f"s{number}", 1, f"m{number % 2}") for number in range(8)]
    assert moves(db, CAPACITY, *shards) == []
    assert moves(db, CAPACITY + BALANCE) == []


def test_the_solver_balances_better_than_the_greedy_start(db: sqlite3.Connection) -> None:
    loads = (3, 3, 2, 2, 2)
    db.executemany(
        "INSERT INTO shards VALUES (?, ?, NULL)", [(f"s{at}", load) for at, load in enumerate(loads)]
    )
    (balance,) = Model(db, BALANCE).solve(60).objectives
    assert (balance.value, balance.is_proven) == (-6, True)
