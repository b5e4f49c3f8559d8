"""A policy means what its queries mean in SQLite, for the tables as they are at one time."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from rapid.declarative import Model

SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER, controllable__member TEXT REFERENCES members (member)
);
INSERT INTO members VALUES ('m0', 4), ('m1', 4);
INSERT INTO shards VALUES ('s0', 3, 'm0'), ('s1', 3, 'm0');
"""
CAPACITY = """CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON controllable__member = member
GROUP BY member CHECK sum(load) <= capacity"""


@pytest.fixture
def path(tmp_path: Path) -> str:
    return str(tmp_path / "tables.sqlite")


@pytest.fixture
def db(path: str) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("PRAGMA journal_mode = WAL")
        connection.executescript(SCHEMA)
        yield connection


@pytest.mark.parametrize(
    ("goal", "worth"),
    [
        ("count(DISTINCT controllable__member) + (SELECT count(*) FROM members)", 2),
        ("sum(load) + (SELECT count(*) FROM members)", 0),
    ],
)
def test_an_aggregate_over_no_rows_has_a_value(db: sqlite3.Connection, goal: str, worth: int) -> None:
    policy = "CREATE CONSTRAINT c AS SELECT * FROM shards WHERE load > 9 AND controllable__member = 'm0'"
    (objective,) = Model(db, f"{policy} MAXIMIZE {goal}").solve(60).objectives
    assert objective.value == worth


def test_tables_that_change_meanwhile_are_read_as_they_were(db: sqlite3.Connection, path: str) -> None:
    model = Model(db, CAPACITY)
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        read = []

        def interfere(statement: str) -> None:
            if 'FROM "members"' in statement or 'FROM "shards"' in statement:
                read.append(statement)
            if len(read) == 2:
                # everything is on another member then, and fits
                other.executescript("""
                    BEGIN;
                    UPDATE members SET member = 'm2', capacity = 6 WHERE member = 'm0';
                    UPDATE shards SET controllable__member = 'm2';
                    COMMIT;
                """)

        db.set_trace_callback(interfere)
        assert model.check() == ("capacity",)
        assert len(read) == 2
        db.set_trace_callback(None)
    assert not db.in_transaction
    assert model.check() == ()
