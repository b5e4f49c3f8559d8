"""The tables that all members share. A file on this machine stands for their database."""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from rapid.declarative import Placement

POLICY = (Path(__file__).parent / "policy.sql").read_text(encoding="utf-8")
SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS members (member TEXT PRIMARY KEY, capacity INTEGER, draining TEXT);
CREATE TABLE IF NOT EXISTS shards (
    shard TEXT PRIMARY KEY, load INTEGER NOT NULL, controllable__member TEXT REFERENCES members (member)
);
"""


def connect(path: str) -> sqlite3.Connection:
    """Open the database, for one thread at a time."""
    connection = sqlite3.connect(path, timeout=30.0, isolation_level=None, check_same_thread=False)
    connection.execute("PRAGMA foreign_keys = ON")
    return connection


def create(path: str, shards: Iterable[tuple[str, int]]) -> None:
    """Make the tables, with the name and the load of each shard."""
    with closing(connect(path)) as db:
        db.executescript(SCHEMA)
        db.executemany("INSERT OR IGNORE INTO shards VALUES (?, ?, NULL)", shards)


@contextmanager
def placement(path: str) -> Iterator[Placement]:
    """The policy over these tables, until the end of the block."""
    with closing(connect(path)) as db:
        yield Placement(db, POLICY, columns={"capacity": 100, "draining": "no"})
