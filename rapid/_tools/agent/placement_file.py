"""Reads the tables of ``rapid.declarative.Placement``, without the solver's packages."""

import sqlite3
from contextlib import closing
from typing import Any

from rapid.declarative.database import Database
from rapid.declarative.placed import item_name, read_items
from rapid.declarative.sqlite import SQLite, open_file
from rapid.declarative.stored import require_format
from rapid.errors import StateError

DECISIONS = r"""
SELECT t.name, f."from"
FROM sqlite_master AS t, pragma_foreign_key_list(t.name) AS f
WHERE t.type = 'table' AND f."from" LIKE 'controllable\_\_%' ESCAPE '\' AND lower(f."table") = 'members'
ORDER BY t.name, f."from"
"""
"""The query for the columns of a SQLite file that place items on members."""


def read_placement(path: str) -> dict[str, Any]:
    """Return the member of each item in a SQLite file, and the latest moves. Blocks while the file is read.

    Another process may write it meanwhile. Raises :class:`StateError` when there is no such file, or no
    placement of a known format in it.
    """
    try:
        # one transaction, so that all rows belong to one placement
        with closing(open_file(path)) as connection, (db := SQLite(connection)).reading():
            require_format(db)
            return _read(db)
    except sqlite3.Error as problem:
        raise StateError(f"cannot read the placement in {path}: {problem}") from None


def _read(db: Database) -> dict[str, Any]:
    placed = db.execute("SELECT cluster_id, version FROM placed WHERE version >= 0")
    cluster_id, version = placed[0] if placed else (None, None)
    members: dict[str, list[str]] = {}
    unplaced: list[str] = []
    for table, column in db.execute(DECISIONS) if placed else ():
        for key, member in read_items(db, table, column):
            (unplaced if member is None else members.setdefault(member, [])).append(item_name(key))
    columns = ("item", "before", "after", "reason")
    moves = db.execute(f"SELECT {', '.join(columns)} FROM placed_moves WHERE version = ?", (version,))
    return {
        "cluster_id": cluster_id,
        "version": version,
        "members": members,
        "unplaced": unplaced,
        "moves": [dict(zip(columns, move, strict=True)) for move in moves],
    }
