"""The slow and obvious way: try every value of every decision, and ask SQLite about each.

A CHECK is satisfied when it is false for no row of its SELECT, as SQL has it. A MAXIMIZE is worth its sum
over the rows. Of the placements that satisfy all, the best is the one with the highest first objective, then
the highest second one, and so on.
"""

import itertools
import re
import sqlite3
from collections.abc import Collection, Iterator
from typing import NamedTuple

STATEMENT = re.compile(
    r"CREATE CONSTRAINT (\w+) AS\s+SELECT (.*?)\s+(FROM .*?)(?:\s+(CHECK|MAXIMIZE) (.*))?",
    re.DOTALL | re.IGNORECASE,
)
Worth = tuple[float, ...]


class Decision(NamedTuple):
    """A cell of a table, and the values that it can have."""

    table: str
    column: str
    rowid: int
    values: tuple[object, ...]


class Placement(NamedTuple):
    """One way to decide everything."""

    values: tuple[object, ...]
    worth: Worth


def plain(text: str) -> str:
    """The dialect's own functions in SQLite's words."""
    text = re.sub(r"previous\((\w+\.)?controllable__(\w+)\)", r"\1was__\2", text)
    text = re.sub(r"all_different\(([\w.]+)\)", r"(count(DISTINCT \1) = count(\1))", text)
    return re.sub(r"all_equal\(([\w.]+)\)", r"(count(DISTINCT \1) <= 1)", text)


class Oracle:
    """Decides a small database by a policy. It changes the database."""

    def __init__(self, db: sqlite3.Connection, policy: str, without: Collection[str] = ()) -> None:
        self._db = db
        self.decisions = list(self._decisions())
        self.names: list[str] = []
        """Those of the constraints."""
        self._checks: dict[str, str] = {}
        self._objectives: dict[str, str] = {}
        for text in policy.split(";"):
            if not text.strip():
                continue
            found = STATEMENT.fullmatch(text.strip())
            assert found is not None, text
            name, columns, rest, kind, goal = found.groups()
            if kind is None:
                db.execute(f"DROP VIEW IF EXISTS {name}")
                db.execute(f"CREATE VIEW {name} AS SELECT {plain(columns)} {plain(rest)}")
            elif kind.upper() == "MAXIMIZE":
                inner = f"SELECT {plain(goal)} AS worth {plain(rest)}"
                self._objectives[name] = f"SELECT coalesce(sum(worth), 0) FROM ({inner})"
            else:
                self.names.append(name)
                if name not in without:
                    inner = f"SELECT {plain(goal)} AS holds {plain(rest)}"
                    self._checks[name] = f"SELECT 1 FROM ({inner}) WHERE NOT holds"

    def _decisions(self) -> Iterator[Decision]:
        for (table,) in self._db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
            for _, _, target, column, key, *_ in self._db.execute(
                f"PRAGMA foreign_key_list({table})"
            ).fetchall():
                if column.startswith("controllable__"):
                    was = column.replace("controllable__", "was__")
                    if was not in [row[1] for row in self._db.execute(f"PRAGMA table_info({table})")]:
                        self._db.execute(f"ALTER TABLE {table} ADD COLUMN {was}")
                        self._db.execute(f"UPDATE {table} SET {was} = {column}")
                    values = tuple(value for (value,) in self._db.execute(f"SELECT {key} FROM {target}"))
                    for (rowid,) in self._db.execute(f"SELECT rowid FROM {table}").fetchall():
                        yield Decision(table, column, rowid, values)

    def placements(self) -> Iterator[Placement]:
        """All that satisfy the constraints."""
        for values in itertools.product(*(decision.values for decision in self.decisions)):
            self._place(values)
            if next(self._violated(), None) is None:
                yield Placement(values, tuple(self._worths().values()))

    def rate(self, values: tuple[object, ...]) -> tuple[int, Worth]:
        """Minus the number of constraints that a placement violates, and what it is worth."""
        self._place(values)
        return -len(list(self._violated())), tuple(self._worths().values())

    def _place(self, values: tuple[object, ...]) -> None:
        for decision, value in zip(self.decisions, values, strict=True):
            self._db.execute(
                f"UPDATE {decision.table} SET {decision.column} = ? WHERE rowid = ?", (value, decision.rowid)
            )

    def _violated(self) -> Iterator[str]:
        return (name for name, check in self._checks.items() if self._db.execute(check).fetchone())

    def _worths(self) -> dict[str, float]:
        return {name: self._db.execute(text).fetchone()[0] for name, text in self._objectives.items()}

    def reasons(self, before: tuple[object, ...], after: tuple[object, ...]) -> list[str]:
        """What each change is for, in the order of the decisions."""
        self._place(after)
        best, found = self._worths(), []
        for at, decision in enumerate(self.decisions):
            if before[at] == after[at]:
                continue
            if before[at] not in decision.values:
                found.append("it had no member" if before[at] is None else "its member is gone")
                continue
            self._place((*after[:at], before[at], *after[at + 1 :]))
            worse = (f"it improves {name}" for name, worth in self._worths().items() if worth < best[name])
            found.append(
                next((f"staying would violate {name}" for name in self._violated()), None)
                or next(worse, "nothing")
            )
        return found

    def values(self, db: sqlite3.Connection) -> tuple[object, ...]:
        """How an equal database has decided."""
        texts = (f"SELECT {d.column} FROM {d.table} WHERE rowid = {d.rowid}" for d in self.decisions)
        return tuple(db.execute(text).fetchone()[0] for text in texts)

    def best(self) -> Worth | None:
        """What the best placement is worth; None when there is none."""
        return max((placement.worth for placement in self.placements()), default=None)
