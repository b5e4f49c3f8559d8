"""Builds the SQL that finds all possible rows of a query.

The tables are joined with the choices, and a result row exists if its choices are taken. SQLite thus computes
every expression that depends on one row only.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from sqlglot import exp

from rapid.declarative.choices import Choices, table_of
from rapid.declarative.database import quoted
from rapid.declarative.judge import negate, sql
from rapid.declarative.policy import Kind
from rapid.declarative.program import TRUE, Program
from rapid.declarative.queries import Bound, Query
from rapid.declarative.tables import PREVIOUS, Relation, Snapshot
from rapid.declarative.values import Value

OPEN = "open__"
"""The prefix of the table with the possible rows of a view that depends on decisions."""


def substitute_choices(node: exp.Expr, queries: Sequence[Query]) -> str:
    """Return the SQL of an expression in which each decision is replaced by its candidate value."""
    chosen = {decision for query in queries for decision in query.decided}

    def choice(part: exp.Expr) -> exp.Expr:
        if isinstance(part, exp.Column) and (part.table, part.name) in chosen:
            return exp.column("value", f"{part.table}__{part.name}", quoted=True)
        return part

    return sql(node.transform(choice))


def select(
    queries: Sequence[Query],
    items: Iterable[str],
    conditions: Iterable[exp.Expr],
    instead: Mapping[tuple[str, str], str] = frozendict(),
    absent: str | None = None,
) -> str:
    """Return SQL for every row that the joined queries can produce, whichever values the solver chooses.

    Each column that the solver decides has a table of candidate values; ``instead`` overrides its name, by
    table and column. The table with the alias ``absent`` is replaced by one row of NULLs, as in a LEFT JOIN
    without a match.
    """
    tables, where = [], []
    for query in queries:
        for alias, relation in query.sources.items():
            table = quoted((OPEN if relation.uncertain else "") + relation.name)
            tables.append(f"{_null_row(relation) if alias == absent else table} AS {alias}")
        for alias, column in query.decided:
            choice = quoted(f"{alias}__{column}")
            if alias == absent:
                # the literal of choice 0 is always true
                tables.append(f"(SELECT 0 AS choice, NULL AS value) AS {choice}")
                continue
            name = query.sources[alias].name
            tables.append(f"{quoted(instead.get((name, column), table_of(name, column)))} AS {choice}")
            where.append(f"{choice}.row = {alias}.row__")
    where += [f"({substitute_choices(condition, queries)})" for condition in conditions]
    source = f" FROM {', '.join(tables)}" if tables else ""
    return f"SELECT {', '.join(items)}{source}" + (f" WHERE {' AND '.join(where)}" if where else "")


def _null_row(relation: Relation) -> str:
    names = ["row__", *relation.columns, *(PREVIOUS + name for name in relation.decisions)]
    return f"(SELECT {TRUE} AS literal__, {', '.join(f'NULL AS {quoted(name)}' for name in names)})"


def choice_of(alias: str, column: str) -> str:
    """Return the SQL for the number that identifies a row's candidate value for a decided column."""
    return f"{quoted(f'{alias}__{column}')}.choice"


def forbid(choices: Choices, bound: Bound) -> bool:
    """If a CHECK concerns one decision at a time, delete the candidates that violate it, and return True."""
    query = bound.query
    is_plain = bound.statement.kind is Kind.CHECK and not query.is_grouped and len(query.decided) == 1
    if not is_plain or any(relation.uncertain for relation in query.sources.values()):
        return False
    if query.optional is not None or any(inner.is_uncertain for inner in query.inner):
        return False
    assert bound.goal is not None, "it is a CHECK"
    ((alias, column),) = query.decided
    text = select([query], [choice_of(alias, column)], [*query.conditions, negate(bound.goal)])
    choices.forbid(query.sources[alias].name, column, text)
    return True


class Space:
    """The state shared while a policy is translated: table copies, candidate values and solver input."""

    def __init__(self, snapshot: Snapshot, choices: Choices, program: Program) -> None:
        self.db = snapshot.db
        self.choices = choices
        self.program = program
        self.values: list[Value] = []
        """The values of the computed columns of views, which store an index into this list."""

    def presence(self, query: Query) -> tuple[list[str], Callable[[Sequence[Any]], int]]:
        """Return SQL columns that identify the solver's choices behind a query's row, and their reader.

        The reader maps their values to a Boolean solver variable that is true if all those choices are made.
        """
        chosen = [choice_of(alias, column) for alias, column in query.decided]
        tables = [self.choices.literals(query.sources[alias].name, column) for alias, column in query.decided]
        views = [f"{alias}.literal__" for alias, relation in query.sources.items() if relation.uncertain]
        count, end = len(tables), len(tables) + len(views)
        if count == 1 == end:
            (only,) = tables
            return chosen, lambda row: only[row[0]]

        def literal(row: Sequence[Any]) -> int:
            own = [table[choice] for table, choice in zip(tables, row[:count], strict=True)]
            return self.program.all_of([*own, *row[count:end]])

        return [*chosen, *views], literal
