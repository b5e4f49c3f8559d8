"""The candidate values of each decision, stored as tables that SQLite joins with the data.

A *decision* is one field of a decided column. A *choice* is a decision with one candidate value.
"""

import random
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from rapid.declarative.database import quoted
from rapid.declarative.judge import Cell
from rapid.declarative.program import TRUE, Program
from rapid.declarative.tables import Relation, Snapshot


def table_of(relation: str, column: str) -> str:
    """Return the name of the table with each row's candidate values for a column that the solver fills."""
    return f"choices__{relation}__{column}"


def values_of(relation: str, column: str) -> str:
    """Return the name of the table with all possible values of a column that the solver fills."""
    return f"values__{relation}__{column}"


@dataclass(frozen=True)
class Sample:
    """A random subset of the candidate values for each decision, which keeps the solver's input small."""

    values: int
    """The size of the subset."""
    turn: int
    """The random seed. Each round of the search uses another, and so draws other values."""

    def draw(
        self, values: Sequence[object], rows: Iterable[tuple[int, object]]
    ) -> Iterator[tuple[int, object]]:
        """Yield ``(row, value)`` for each row's current value and a random subset of the candidate values."""
        generator, deck = random.Random(self.turn), list[int]()
        positions = {value: at for at, value in enumerate(values)}
        size = min(self.values, len(values))
        for row, current in rows:
            hand: set[int] = set()
            while len(hand) < size:
                # shuffled anew each time, so that the same values are not always drawn together
                deck = deck or generator.sample(range(len(values)), len(values))
                hand.add(deck.pop())
            if current in positions:
                hand.add(positions[current])
            yield from ((row, values[at]) for at in sorted(hand))


def write_values(snapshot: Snapshot, relations: Iterable[Relation]) -> dict[tuple[str, str], int]:
    """Create a table of possible values for each column that the solver fills, and return their sizes."""
    counts = {}
    for relation in relations:
        for column, (target, key) in relation.decisions.items():
            table = quoted(values_of(relation.name, column))
            kind = relation.columns[column]
            snapshot.db.execute(f"CREATE TABLE {table} (value {kind} PRIMARY KEY) WITHOUT ROWID")
            found = f"SELECT DISTINCT {quoted(key)} FROM {quoted(target)} WHERE {quoted(key)} IS NOT NULL"
            counts[relation.name, column] = snapshot.db.execute(f"INSERT INTO {table} {found}").rowcount
    return counts


class Choices:
    """The candidate values of the database fields that the solver may change, as SQLite tables.

    Fields outside ``scope`` keep their values.
    """

    def __init__(
        self,
        snapshot: Snapshot,
        relations: Iterable[Relation],
        scope: Collection[Cell] | None,
        sample: Sample | None = None,
    ) -> None:
        self._db = snapshot.db
        self._columns = [(relation, column) for relation in relations for column in relation.decisions]
        self._literals: dict[tuple[str, str], list[int]] = {}
        self.cells: dict[int, tuple[Cell, object]] = {}
        """The decision and the candidate value that each Boolean variable of the solver stands for."""
        self.of: dict[Cell, list[int]] = {}
        """The Boolean variables of each decision with several candidate values, one for each value."""
        self.fixed: dict[Cell, object] = {}
        """The value of each decision that has only one choice."""
        self.decisions = 0
        """The total number of decisions, including those outside of the scope."""
        for relation, column in self._columns:
            self.decisions += self._db.execute(f"SELECT count(*) FROM {quoted(relation.name)}").fetchone()[0]
            own = (relation.name, column)
            rows = None if scope is None else [r for *cell, r in scope if (*cell,) == own]
            self._fill(relation, column, rows, sample)

    def _fill(self, relation: Relation, column: str, rows: list[int] | None, sample: Sample | None) -> None:
        db, source = self._db, quoted(relation.name)
        table = quoted(table_of(relation.name, column))
        db.execute(f"DROP TABLE IF EXISTS {table}")
        kind = relation.columns[column]
        db.execute(f"CREATE TABLE {table} (choice INTEGER PRIMARY KEY, row INTEGER, value {kind})")
        db.execute("BEGIN")
        db.execute("CREATE TABLE IF NOT EXISTS scope__ (row INTEGER PRIMARY KEY)")
        db.execute("DELETE FROM scope__")
        if rows is None:
            db.execute(f"INSERT INTO scope__ SELECT row__ FROM {source}")
        else:
            db.executemany("INSERT INTO scope__ VALUES (?)", [(row,) for row in rows])
        values = quoted(values_of(relation.name, column))
        if sample is None:
            every = f"SELECT row, value FROM scope__, {values} ORDER BY row, value"
            db.execute(f"INSERT INTO {table} (row, value) {every}")
        else:
            every = f"SELECT value FROM {values} ORDER BY value"
            present = f"SELECT row, {quoted(column)} FROM scope__, {source} WHERE row__ = row ORDER BY row"
            drawn = sample.draw([value for (value,) in db.execute(every)], db.execute(present).fetchall())
            db.executemany(f"INSERT INTO {table} (row, value) VALUES (?, ?)", drawn)
        others = f"SELECT row__, {quoted(column)} FROM {source} WHERE row__ NOT IN (SELECT row FROM scope__)"
        db.execute(f"INSERT INTO {table} (row, value) {others}")
        db.execute("COMMIT")
        for first, second in (("value", "row"), ("row", "value")):
            index = quoted(f"{table_of(relation.name, column)}__{first}")
            db.execute(f"CREATE INDEX {index} ON {table} ({first}, {second})")
        db.execute(f"ANALYZE {table}")

    def forbid(self, relation: str, column: str, query: str) -> None:
        """Rule out candidate values for a column that the solver fills. ``query`` selects their ids."""
        self._db.execute(f"DELETE FROM {quoted(table_of(relation, column))} WHERE choice IN ({query})")

    def open(self, program: Program) -> bool:
        """Create a Boolean variable for each candidate value, and require exactly one for each decision.

        Return False if some decision has no candidate.
        """
        for relation, column in self._columns:
            table = quoted(table_of(relation.name, column))
            (count,) = self._db.execute(f"SELECT count(*) FROM {quoted(relation.name)}").fetchone()
            (last,) = self._db.execute(f"SELECT coalesce(max(choice), 0) FROM {table}").fetchone()
            literals = self._literals[relation.name, column] = [TRUE] * (last + 1)
            choices: dict[int, list[tuple[int, object]]] = {}
            for choice, row, value in self._db.execute(f"SELECT * FROM {table} ORDER BY choice"):
                choices.setdefault(row, []).append((choice, value))
            if len(choices) < count:
                return False
            for row, own in choices.items():
                self._open_cell(program, (relation.name, column, row), own, literals)
        return True

    def _open_cell(
        self, program: Program, cell: Cell, own: list[tuple[int, object]], literals: list[int]
    ) -> None:
        if len(own) == 1:
            self.fixed[cell] = own[0][1]
            return
        self.of[cell] = [program.boolean() for _ in own]
        for (choice, value), literal in zip(own, self.of[cell], strict=True):
            literals[choice] = literal
            self.cells[literal] = (cell, value)
        program.exactly_one.append(self.of[cell])

    def literals(self, relation: str, column: str) -> list[int]:
        """Return, by id, the solver's Boolean for each candidate value of a column: true if it is chosen."""
        return self._literals[relation, column]
