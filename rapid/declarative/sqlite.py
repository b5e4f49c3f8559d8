"""The interface to tables in SQLite."""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, override

from rapid._base.system.files import format_sqlite_uri
from rapid.declarative.database import OPEN_TRANSACTION, Database, ForeignKey, Table, quoted
from rapid.errors import StateError


class SQLite(Database):
    """A connection of :mod:`sqlite3`."""

    any_type = ""
    equals = "IS"
    defers_foreign_keys = True

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    @property
    @override
    def in_transaction(self) -> bool:
        return self._connection.in_transaction

    @override
    def execute(self, text: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        with closing(self._connection.cursor()) as cursor:
            cursor.row_factory = None
            return cursor.execute(text, parameters).fetchall()

    @override
    def executemany(self, text: str, rows: Iterable[Sequence[object]]) -> None:
        self._connection.executemany(text, rows)

    @override
    def list_tables(self) -> list[str]:
        return [
            name for (name,) in self.execute("SELECT name FROM sqlite_master WHERE type IN ('table', 'view')")
        ]

    @override
    def describe(self, name: str) -> Table | None:
        # unlike table_info, this includes generated columns
        found = self.execute('SELECT name, type, "notnull", pk FROM pragma_table_xinfo(?)', (name,))
        if not found or name.lower().startswith("sqlite_"):
            return None
        text = """SELECT "from", "table", "to", on_delete = 'CASCADE' FROM pragma_foreign_key_list(?)
            GROUP BY id HAVING count(*) = 1"""
        return Table(
            name,
            {column: kind for column, kind, _, _ in found},
            tuple(column for column, _, _, at in sorted(found, key=lambda row: row[3]) if at),
            frozenset(column for column, _, not_null, _ in found if not not_null),
            [ForeignKey(*row) for row in self.execute(text, (name,))],
        )

    @override
    def trace_view(self, name: str) -> set[tuple[str, str]]:
        read: set[tuple[str, str]] = set()

        def note(action: int, table: str | None, column: str | None, *_: object) -> int:
            if action == sqlite3.SQLITE_READ and table is not None and column is not None:
                read.add((table.lower(), column.lower()))
            return sqlite3.SQLITE_OK

        if self.execute(
            "SELECT 1 FROM sqlite_master WHERE type = 'view' AND lower(name) = lower(?)", (name,)
        ):
            self._connection.set_authorizer(note)
            try:
                self.execute(f"EXPLAIN SELECT * FROM {quoted(name)}")
            finally:
                self._connection.set_authorizer(None)
        return read

    @contextmanager
    @override
    def reading(self) -> Iterator[None]:
        is_own = not self._connection.in_transaction
        try:
            if is_own:
                self.execute("BEGIN")
            yield
        finally:
            if is_own and self._connection.in_transaction:
                self.execute("ROLLBACK")

    @contextmanager
    @override
    def writing(self, tables: Sequence[str] = (), seconds: float = 0) -> Iterator[None]:
        if self._connection.in_transaction:
            raise StateError(OPEN_TRANSACTION)
        try:
            # explicit statements: "with connection" does nothing under autocommit
            self.execute("BEGIN IMMEDIATE")
            self.execute("PRAGMA defer_foreign_keys = ON")
            yield
            self.execute("COMMIT")
        except BaseException:
            if self._connection.in_transaction:
                self.execute("ROLLBACK")
            raise


def open_file(path: str) -> sqlite3.Connection:
    """Open a SQLite file read-only. Other processes may write it meanwhile."""
    uri = format_sqlite_uri(Path(path).absolute())
    return sqlite3.connect(f"{uri}?mode=ro", uri=True, isolation_level=None)
