"""A policy over the tables of a database.

To solve a policy, SQLite first evaluates as much of it as it can, by joining the tables with every possible
choice. The rest is translated for CP-SAT, the constraint solver of OR-tools, with one Boolean variable for
each choice. The search first reconsiders only the items that have lost their member or violate a rule, and
includes more items as time allows. Finally it undoes unnecessary moves.
"""

from collections.abc import Callable, Collection
from contextlib import closing
from difflib import get_close_matches
from logging import WARNING

from sqlglot import exp

from rapid._base.concurrency.originals import monotonic
from rapid._base.log import log
from rapid._base.values import named_in
from rapid.declarative.connections import Connection, adapt
from rapid.declarative.database import PREFIX
from rapid.declarative.errors import DataError, PolicyError
from rapid.declarative.judge import Judge
from rapid.declarative.names import Binder
from rapid.declarative.numeric import find_numeric_uses, require_numbers
from rapid.declarative.plan import Plan
from rapid.declarative.policy import PolicySource, parse
from rapid.declarative.queries import Bound
from rapid.declarative.search import Search
from rapid.declarative.solver import start_solver
from rapid.declarative.tables import Relation, Snapshot, read_relation
from rapid.durations import Duration, require_seconds


@named_in("rapid.declarative")
class Model:
    """A policy, compiled for the tables of a database.

    A policy file is limited to 16 MiB. A ``controllable__`` column must not cascade deletes or be part of the
    primary key, and a sum must not contain fractions or exceed 2^60. These mistakes in columns and sums raise
    :class:`DataError`.

    Args:
        connection: A connection of :mod:`sqlite3`, or of psycopg 3 for PostgreSQL. The model never writes,
            and rereads the tables at each call. If the policy reads a SQLite view, the connection's
            authorizer is removed.
        policy: ``CREATE CONSTRAINT`` statements, separated by semicolons, or the :class:`pathlib.Path` of
            a file with them. They use SQLite's dialect with either database.

    Raises:
        PolicyError: The policy is invalid. The error has the line and the column.
        DataError: A decided column has no foreign key, or its table no primary key.
        StateError: The solver process cannot be started.
    """

    def __init__(self, connection: Connection, policy: PolicySource) -> None:
        self._db = adapt(connection)
        self._tables: dict[str, Relation] = {}
        with self._db.reading():
            self._statements = self._bind(policy)
        self._numeric_uses = find_numeric_uses(self._statements)
        self._reject_misspelled_decision()
        self._validate()
        self._warn_of_empty_groups()
        start_solver()

    def _bind(self, policy: PolicySource) -> tuple[Bound, ...]:
        known: dict[str, Relation] = {}
        tables = self._db.list_tables()
        found = []
        for statement in parse(policy):
            for part in (statement.select, statement.goal):
                for table in part.find_all(exp.Table) if part is not None else ():
                    self._read(table.name, known)
            bound = Binder(statement, known, tables).bind()
            if bound.relation is not None:
                known[bound.name.lower()] = bound.relation
            found.append(bound)
        return tuple(found)

    def _read(self, name: str, known: dict[str, Relation]) -> None:
        """Read the schema of a table, and of the tables that its decisions refer to."""
        if name.lower() in known:
            return
        relation = read_relation(self._db, name)
        if relation is not None:
            known[name.lower()] = self._tables[name.lower()] = relation
            for target, _ in relation.decisions.values():
                self._read(target, known)

    @property
    def _has_decisions(self) -> bool:
        return any(relation.decisions for relation in self._tables.values())

    def _reject_misspelled_decision(self) -> None:
        for relation in () if self._has_decisions else self._tables.values():
            for key in relation.table.foreign_keys if relation.table else ():
                if get_close_matches(key.column.lower()[: len(PREFIX)], [PREFIX], cutoff=0.75):
                    raise DataError(
                        f"the policy decides nothing: {relation.name}.{key.column} does not begin with "
                        f"{PREFIX}, with two underscores"
                    )

    def _validate(self) -> None:
        """Translate the policy for empty tables, so that unsupported constructs are refused now."""
        with closing(Snapshot(self._db, self._tables.values(), most=0)) as snapshot:
            try:
                Search(snapshot, self._tables.values(), self._statements, monotonic()).translate()
            except DataError as error:
                if isinstance(error.__cause__, PolicyError):
                    raise error.__cause__ from None
                raise

    def _warn_of_empty_groups(self) -> None:
        for bound in self._statements:
            for column, view in bound.columns():
                if view.omits_empty and column.name in view.computed and _is_bounded_below(column):
                    log.report(
                        WARNING,
                        "a policy takes a minimum that ignores empty members: count them with LEFT JOIN",
                        constraint=bound.name,
                        view=view.name,
                    )
                    break

    def check(self) -> tuple[str, ...]:
        """Return the names of the constraints that the current values violate, in the order of the policy.

        Raises:
            DataError: A value is unusable in a calculation, such as text in place of a number.
        """
        with closing(Snapshot(self._db, self._tables.values())) as snapshot:
            require_numbers(snapshot.db, self._numeric_uses, self._statements, self._tables.values())
            return tuple(bound.name for bound in Judge(snapshot, self._statements).violated())

    def solve(self, deadline: Duration = 1.0) -> Plan:
        """Find values for all decisions. This blocks: call it on a thread, not on an event loop.

        The search starts from a plan that a greedy algorithm has found, and never returns a worse one. It
        succeeds more often than that algorithm only when the members are nearly full.

        To enforce the deadline, the solver runs in a child process that can be killed. On Linux that process
        is limited to 640 MiB, and placing 5,000 shards takes less than 1 GB in total.

        Args:
            deadline: Seconds after which the best plan so far is returned. The call ends by 1.2 times the
                deadline plus 0.2 s, except that it always finishes one greedy pass over the tables.

        Returns:
            The plan, which is not written yet.

        Raises:
            Infeasible: No plan satisfies all constraints.
            SolveTimeout: No plan was found in time, not even a greedy one.
            DataError: A value is unusable in a calculation, such as text in place of a number.
        """
        return self._solve(require_seconds("deadline", deadline), lambda snapshot: None)

    # for the other modules of this package

    def _solve(self, deadline: float, prepare: Callable[[Snapshot], None]) -> Plan:
        """Solve on a copy of the tables, which ``prepare`` may change first."""
        until = monotonic() + deadline
        if not self._has_decisions:
            log.report(WARNING, "the policy decides nothing: none of its tables has a controllable__ column")
        with closing(Snapshot(self._db, self._tables.values())) as snapshot:
            prepare(snapshot)
            require_numbers(snapshot.db, self._numeric_uses, self._statements, self._tables.values())
            return Search(snapshot, self._tables.values(), self._statements, until).run()

    def _find_used_columns(self, table: str) -> Collection[str]:
        """Return the columns of a table that the policy reads."""
        origins = (r.origin(column.name) for bound in self._statements for column, r in bound.columns())
        return {origin[1] for origin in origins if origin is not None and origin[0].lower() == table}

    def _reject_views_of_members(self) -> None:
        """Raise DataError if the policy uses a database view that reads ``members``, which would be stale."""
        for relation in self._tables.values():
            if "members" in relation.reads:
                raise DataError(
                    f"the view {relation.name} reads members, which is filled only for solving: "
                    "write it in the policy, as a constraint without CHECK"
                )


def _is_bounded_below(column: exp.Column) -> bool:
    parent = column.parent
    sides = (exp.GT, exp.GTE) if column.arg_key == "this" else (exp.LT, exp.LTE)
    return isinstance(parent, (exp.Min, *sides))
