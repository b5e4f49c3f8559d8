"""The result of solving a policy."""

from dataclasses import dataclass

from rapid._base.values import named_in
from rapid.declarative.connections import Connection, adapt
from rapid.declarative.database import quoted
from rapid.declarative.errors import DataError


@named_in("rapid.declarative")
@dataclass(frozen=True)
class Move:
    """A change of one decided value."""

    table: str
    """The table of the row."""
    key: tuple[object, ...]
    """The primary key of the row."""
    column: str
    """The column that was decided."""
    before: object
    """Its value in the database, None for NULL."""
    after: object
    """Its value in the plan."""
    reason: str = ""
    """Why it changes: the old value is gone, staying would violate a constraint, or the move improves an
    objective. Empty if the deadline came first.
    """


@named_in("rapid.declarative")
@dataclass(frozen=True)
class Objective:
    """The value of one MAXIMIZE in a plan."""

    name: str
    """The name of the constraint."""
    value: float
    """Its sum over the rows."""
    bound: float | None
    """An upper bound among plans that are as good in all earlier objectives; None if unknown."""

    @property
    def is_proven(self) -> bool:
        """Whether no plan is better in this objective without being worse in an earlier one."""
        return self.bound is not None and self.value >= self.bound


@named_in("rapid.declarative")
@dataclass(frozen=True)
class Plan:
    """Values for all decisions that satisfy all constraints."""

    moves: tuple[Move, ...]
    """The changes, ordered by table and key."""
    objectives: tuple[Objective, ...]
    """The value of each MAXIMIZE, in the order of the policy."""

    @property
    def is_optimal(self) -> bool:
        """Whether all objectives are proven."""
        return all(objective.is_proven for objective in self.objectives)

    def write(self, connection: Connection) -> None:
        """Write the moves into their tables. The caller begins and commits the transaction."""
        db = adapt(connection)
        for name, column in sorted({(move.table, move.column) for move in self.moves}):
            if (table := db.describe(name)) is None:
                raise DataError(f"there is no table {name} to write the plan into")
            text = f"UPDATE {quoted(table.name)} SET {quoted(column)} = ? WHERE {db.match_key(table)}"
            moves = [move for move in self.moves if (move.table, move.column) == (name, column)]
            if column in table.nullable:
                # otherwise two rows that swap their values could violate a UNIQUE constraint in between
                db.executemany(text, [(None, *move.key) for move in moves])
            db.executemany(text, [(move.after, *move.key) for move in moves])
