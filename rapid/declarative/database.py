"""One interface to the databases that can hold the tables."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

PREFIX = "controllable__"
"""The name prefix that marks a *decided* column, whose values the solver chooses."""
OPEN_TRANSACTION = "the connection has an open transaction: commit it first"


def quoted(name: str) -> str:
    """Quote an identifier for SQL."""
    return '"' + name.replace('"', '""') + '"'


@dataclass(frozen=True)
class ForeignKey:
    """A foreign key of one column."""

    column: str
    table: str
    target: str | None
    """The referenced column; None for the primary key."""
    cascades: bool


@dataclass(frozen=True)
class Table:
    """The schema of a table or view."""

    name: str
    columns: Mapping[str, str]
    """The SQLite type of each column."""
    key: tuple[str, ...]
    nullable: frozenset[str]
    foreign_keys: Sequence[ForeignKey]


class Database(ABC):
    """A connection of the application. Statements use ``?`` for parameters, and rows are tuples."""

    any_type: str
    """The column type for a value of any type."""
    equals: str
    """The operator that matches a column of a primary key."""
    defers_foreign_keys: bool
    """Whether a member can be deleted while rows still refer to it, until the transaction ends."""

    @property
    @abstractmethod
    def in_transaction(self) -> bool:
        """Whether a transaction is open."""

    @abstractmethod
    def execute(self, text: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows."""

    @abstractmethod
    def executemany(self, text: str, rows: Iterable[Sequence[object]]) -> None:
        """Run a statement for each row of parameters."""

    @abstractmethod
    def list_tables(self) -> list[str]:
        """Return the names of all tables and views."""

    @abstractmethod
    def describe(self, name: str) -> Table | None:
        """Return the schema of a table or view, ignoring case; None if there is none."""

    @abstractmethod
    def trace_view(self, name: str) -> set[tuple[str, str]]:
        """Return the tables and columns that a view reads, also through other views, in lower case."""

    @abstractmethod
    def reading(self) -> AbstractContextManager[None]:
        """Return a context manager in which all reads see one consistent state, while others may write."""

    @abstractmethod
    def writing(self, tables: Sequence[str] = (), seconds: float = 0) -> AbstractContextManager[None]:
        """Return a transaction that excludes other writers of ``tables``, and lasts about ``seconds``.

        Raises :class:`StateError` if a transaction is open.
        """

    def read(self, table: Table, columns: Sequence[str], most: int | None = None) -> list[tuple[Any, ...]]:
        """Return these columns of a table as SQLite values, sorted so that equal tables give equal plans."""
        items = ", ".join(self._select(table, column) for column in columns)
        key = [f"{quoted(table.name)}.{quoted(name)}" for name in table.key]
        order = f" ORDER BY {', '.join(key)}" if key else ""
        limit = "" if most is None else f" LIMIT {most}"
        return self.execute(f"SELECT {items} FROM {quoted(table.name)}{order}{limit}")

    def _select(self, table: Table, column: str) -> str:
        return quoted(column)

    def match_key(self, table: Table) -> str:
        """Return the condition that selects a row by its primary key."""
        return " AND ".join(f"{quoted(name)} {self.equals} ?" for name in table.key)

    def find_placed_columns(self, table: Table) -> list[str]:
        """Return the columns in which the solver places rows on members.

        They have the prefix ``controllable__`` and a foreign key to ``members``.
        """
        keys = [key for key in table.foreign_keys if key.table.lower() == "members"]
        return sorted(key.column for key in keys if key.column.lower().startswith(PREFIX))
