"""Computes the next plan from the tables, the members and the last plan. It never writes to the database."""

from collections.abc import Mapping, Sequence
from typing import Any

from rapid._base.system.paths import get_directory, locate
from rapid.declarative.connections import Connection, connect
from rapid.declarative.database import quoted
from rapid.declarative.errors import DataError
from rapid.declarative.members import MemberRows
from rapid.declarative.model import Model
from rapid.declarative.policy import PolicySource, read_policy
from rapid.declarative.published import Owners
from rapid.declarative.tables import PREVIOUS, Relation, Snapshot
from rapid.overlay.member import Member


class Rules:
    """A policy with its database. Each method connects anew and blocks, so call it on a thread."""

    def __init__(
        self, location: str, policy: PolicySource, columns: Mapping[str, int | str], deadline: float
    ) -> None:
        self._location, self._directory = location, ""
        self._policy = read_policy(policy)
        self._members = MemberRows(columns)
        self._deadline = deadline
        self.columns = tuple(columns)
        """The metadata keys that a plan depends on."""

    def validate(self) -> None:
        """Raise the errors that the policy and the schema would cause in each plan."""
        self._directory = get_directory()
        with connect(self._location, "the tables") as connection:
            model, _, _ = self._compile(connection)
            self._members.find_columns(model._db)

    def solve(self, members: Sequence[Member], previous: Owners) -> Owners:
        """Return the endpoint of each shard in the next plan."""
        owners: dict[Any, Any] = {}

        def prepare(copy: Snapshot) -> None:
            gone = self._members.write(copy.tables, members)
            copy.db.executemany("DELETE FROM members WHERE member = ?", gone)
            self._members.warn_of_unfilled(copy.tables, model._find_used_columns("members"), members)
            name, decided = quoted(table.name), quoted(column)
            found = copy.db.execute(
                f"SELECT row__, {decided}, {', '.join(map(quoted, table.key))} FROM {name}"
            )
            rows = []
            for row, stored, *key in found.fetchall():
                shard = _name_shard(table, key)
                # a shard that no plan has seen starts where the database has it
                owners[shard] = previous.get(shard, stored)
                rows.append((owners[shard], owners[shard], row))
            update = f"UPDATE {name} SET {decided} = ?, {quoted(PREVIOUS + column)} = ? WHERE row__ = ?"
            copy.db.executemany(update, rows)

        with connect(locate(self._location, self._directory), "the tables") as connection:
            model, table, column = self._compile(connection)
            plan = model._solve(self._deadline, prepare)
        owners.update((_name_shard(table, move.key), move.after) for move in plan.moves)
        return owners

    def _compile(self, connection: Connection) -> tuple[Model, Relation, str]:
        """Compile the policy; return its model, the table of shards, and the column for their owners."""
        model = Model(connection, self._policy)
        model._reject_views_of_members()
        found = [(table, column) for table in model._tables.values() for column in table.decisions]
        targets = [tuple(map(str.lower, table.decisions[column])) for table, column in found]
        if targets != [("members", "member")]:
            names = ", ".join(f"{table.name}.{column}" for table, column in found) or "none"
            raise DataError(
                f"expected one decided column, which refers to members (member); the policy has {names}"
            )
        return model, *found[0]


def _name_shard(table: Relation, key: Sequence[object]) -> Any:
    if not all(isinstance(part, str | int | bytes) for part in key):
        raise DataError(f"{table.name} has the primary key {tuple(key)!r}: expected text, integers or bytes")
    return key[0] if len(key) == 1 else tuple(key)
