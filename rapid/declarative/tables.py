"""The tables that a policy reads: their schema, their decided columns, and a copy of their rows."""

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from rapid.declarative.database import PREFIX, Database, ForeignKey, Table, quoted
from rapid.declarative.errors import DataError
from rapid.declarative.program import Interrupted
from rapid.declarative.sqlite import SQLite

PREVIOUS = "previous__"
"""The prefix of the snapshot's column that keeps a decided column's previous value."""


@dataclass(frozen=True)
class Relation:
    """A table, a view of the database, or a view of the policy."""

    name: str
    columns: Mapping[str, str]
    """The declared type of each column."""
    key: tuple[str, ...] = ()
    """The primary key."""
    decisions: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """The decided columns, each with the table and column that it takes its values from."""
    uncertain: bool = False
    """Whether the relation's rows depend on the solver's decisions."""
    computed: frozenset[str] = frozenset()
    """The columns that are computed from decisions."""
    origins: Mapping[str, tuple[str, str]] | None = None
    """For a view of the policy: the table and column of the database that each plain column shows."""
    omits_empty: bool = False
    """Whether this view groups an inner join with decisions, so that a group without rows is missing."""
    table: Table | None = None
    """The schema in the database; None for a view of the policy."""
    reads: frozenset[str] = frozenset()
    """For a view of the database: the lower-case names of the tables behind it."""
    fixed: frozenset[str] = frozenset()
    """For a view that depends on decisions: the columns that just show an undecided column of a table."""

    def is_fixed(self, column: str) -> bool:
        """Return whether the values of a column are known before anything is decided."""
        return column in self.fixed if self.uncertain else column not in self.decisions

    def origin(self, column: str) -> tuple[str, str] | None:
        """Return the table and column of the database behind a column; None if it is computed."""
        return (self.name, column) if self.origins is None else self.origins.get(column)

    def column(self, name: str) -> str | None:
        """Return the column's name as the table spells it; None if there is none."""
        return next((column for column in self.columns if column.lower() == name.lower()), None)


def read_relation(db: Database, name: str) -> Relation | None:
    """Return a table or view of the database; None if it has none of this name.

    Raises :class:`DataError` if a decided column is declared wrongly, or if a view reads one.
    """
    if (table := db.describe(name)) is None:
        return None
    reads = db.trace_view(name)
    if any(column.startswith(PREFIX) for _, column in reads):
        raise DataError(
            f"the view {name} reads a column that is to be decided: write it as a constraint without CHECK, "
            "in the policy"
        )
    decided = [column for column in table.columns if column.lower().startswith(PREFIX)]
    decisions = {column: _find_values(db, table, column) for column in decided}
    if decisions and not table.key:
        raise DataError(f"{name} has no primary key, which a plan needs to identify each row")
    tables = frozenset(read for read, _ in reads)
    return Relation(table.name, table.columns, table.key, decisions, table=table, reads=tables)


def _find_values(db: Database, table: Table, column: str) -> tuple[str, str]:
    """Return the table and column that a decided column takes its values from."""
    name = f"{table.name}.{column}"
    keys = [key for key in table.foreign_keys if key.column.lower() == column.lower()]
    if len(keys) != 1:
        raise DataError(
            f"{name} has no foreign key of its own: declare it as REFERENCES table (column), which defines"
            " the values to choose from"
        )
    if column in table.key:
        raise DataError(f"{name} is decided, so it cannot be in the primary key, which identifies a row")
    if keys[0].cascades:
        raise DataError(
            f"{name} has ON DELETE CASCADE, which would delete a row with its member: use SET NULL"
        )
    return keys[0].table, _resolve_target(db, keys[0], name)


def _resolve_target(db: Database, key: ForeignKey, name: str) -> str:
    """Return the column that a foreign key refers to: the primary key, if it names none."""
    table = db.describe(key.table)
    if key.target is not None:
        if table is None or key.target.lower() not in map(str.lower, table.columns):
            raise DataError(f"{name} refers to {key.table}.{key.target}, which does not exist")
        return key.target
    if table is None or len(table.key) != 1:
        raise DataError(
            f"{name} refers to {key.table}, which has no primary key of one column: name a column"
        )
    return table.key[0]


class Snapshot:
    """A copy of the tables in an in-memory SQLite database.

    Each table gets the column ``row__``, and for each decided column a second one with its previous value.

    Args:
        source: The database, which is only read.
        relations: The tables and views to copy.
        most: The most rows to copy of each; None for all.
    """

    def __init__(self, source: Database, relations: Iterable[Relation], most: int | None = None) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self.tables = SQLite(self.db)
        """The copy, behind the interface of the application's database."""
        try:
            with source.reading():
                for relation in relations:
                    self._copy(source, relation, most)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Release the copy."""
        self.db.close()

    def index(self, columns: Iterable[tuple[str, str]]) -> None:
        """Index these pairs of table and column, so that joins do not compare all pairs of rows."""
        self.db.execute("PRAGMA analysis_limit = 1000")
        for table, column in sorted(set(columns)):
            name = quoted(f"{table}__{column}")
            self.db.execute(f"CREATE INDEX IF NOT EXISTS {name} ON {quoted(table)} ({quoted(column)})")
        self.db.execute("ANALYZE")

    @contextmanager
    def limited(self, is_over: Callable[[], bool]) -> Iterator[None]:
        """Return a context manager whose body is aborted, without an error, once ``is_over`` returns true."""
        self.db.set_progress_handler(is_over, 10_000)
        try:
            yield
        except Interrupted:
            pass
        except sqlite3.OperationalError as error:
            if "interrupted" not in str(error):
                raise
        finally:
            self.db.set_progress_handler(None, 0)
            if self.db.in_transaction:
                self.db.execute("ROLLBACK")

    def _copy(self, source: Database, relation: Relation, most: int | None) -> None:
        columns = [f"{quoted(name)} {kind}" for name, kind in relation.columns.items()]
        columns += [f"{quoted(PREVIOUS + name)} {relation.columns[name]}" for name in relation.decisions]
        self.db.execute(
            f"CREATE TABLE {quoted(relation.name)} (row__ INTEGER PRIMARY KEY, {', '.join(columns)})"
        )
        names = [*relation.columns, *relation.decisions]
        assert relation.table is not None, "only tables of the database are copied"
        rows = source.read(relation.table, names, most)
        marks = ", ".join("?" * len(names))
        self.db.execute("BEGIN")
        self.db.executemany(f"INSERT INTO {quoted(relation.name)} VALUES (NULL, {marks})", rows)
        self.db.execute("COMMIT")
