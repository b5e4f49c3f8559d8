"""Reads the tables of ``rapid.declarative.Placement``, without the solver's packages."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from rapid.declarative.placed import DECISIONS, item_name, items, opened
from rapid.errors import StateError


class PlacementFile:
    """A SQLite database with a placement. It is only read, and another process may write it meanwhile."""

    def __init__(self, path: str) -> None:
        self._path = path

    def read(self) -> dict[str, Any]:
        """Return the member of each item, and the latest moves. Blocks while the file is read.

        Raises :class:`StateError` when there is no such file, or no placement in it.
        """
        try:
            return self._read()
        except sqlite3.Error as problem:
            raise StateError(f"cannot read the placement in {self._path}: {problem}") from None

    def _read(self) -> dict[str, Any]:
        with closing(opened(self._path)) as db:
            # one transaction, so that all rows belong to one placement
            db.execute("BEGIN")
            placed = db.execute("SELECT cluster_id, version FROM placed WHERE version >= 0").fetchone()
            cluster_id, version = placed or (None, None)
            members: dict[str, list[str]] = {}
            unplaced: list[str] = []
            for item, member in _items(db) if placed else ():
                (unplaced if member is None else members.setdefault(member, [])).append(item)
            columns = ("item", "before", "after", "reason")
            moves = db.execute(f"SELECT {', '.join(columns)} FROM placed_moves WHERE version = ?", (version,))
            return {
                "cluster_id": cluster_id,
                "version": version,
                "members": members,
                "unplaced": unplaced,
                "moves": [dict(zip(columns, move, strict=True)) for move in moves],
            }


def _items(db: sqlite3.Connection) -> Iterator[tuple[str, str | None]]:
    """Yield the name and the member of each item."""
    for table, column in db.execute(DECISIONS).fetchall():
        for key, member in items(db, table, column):
            yield item_name(key), member
