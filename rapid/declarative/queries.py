"""Policy statements with resolved names, and helper functions that analyse their expressions."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from sqlglot import exp

from rapid.declarative.dialect import list_functions
from rapid.declarative.errors import DataError
from rapid.declarative.policy import Statement
from rapid.declarative.tables import Relation

AGGREGATES = (exp.Sum, exp.Count, exp.Min, exp.Max)
GROUP_TESTS = ("all_different", "all_equal")
"""Aggregate conditions that the policy language adds to SQL."""


@dataclass
class Query:
    """A SELECT in which each table has a unique alias, and each column is qualified by one."""

    tree: exp.Select
    outer: Query | None = None
    sources: dict[str, Relation] = field(default_factory=dict)
    """The tables by alias."""
    names: dict[str, str] = field(default_factory=dict)
    """The aliases by the name that the statement uses, in lower case."""
    decided: dict[tuple[str, str], None] = field(default_factory=dict)
    """The decisions that the query uses: alias and column."""
    conditions: list[exp.Expr] = field(default_factory=list)
    """The conjuncts of WHERE and ON."""
    group: list[exp.Expr] = field(default_factory=list)
    is_grouped: bool = False
    """Whether the query has GROUP BY or an aggregate."""
    inner: list[Query] = field(default_factory=list)
    """The subqueries."""
    optional: str | None = None
    """The alias of the table on the right of a LEFT JOIN."""
    matching: list[exp.Expr] = field(default_factory=list)
    """The ON conditions of that join, which are among ``conditions`` too."""

    def relations(self) -> dict[str, Relation]:
        """Return the tables of this query and all its subqueries, by alias."""
        return {alias: r for query in self.inner for alias, r in query.relations().items()} | self.sources

    @property
    def is_uncertain(self) -> bool:
        """Whether the result depends on decisions."""
        own = bool(self.decided) or any(relation.uncertain for relation in self.sources.values())
        return own or any(query.is_uncertain for query in self.inner)


@dataclass(frozen=True)
class Bound:
    """A policy statement whose table and column names are resolved."""

    statement: Statement
    query: Query
    goal: exp.Expr | None
    relation: Relation | None
    """For a view, the relation that later statements can select from."""
    texts: dict[tuple[str, ...], str] = field(default_factory=dict, compare=False)
    """A cache of the SQL generated for this statement, by the selected items."""

    @property
    def name(self) -> str:
        """The name of the constraint."""
        return self.statement.name

    def columns(self) -> Iterator[tuple[exp.Column, Relation]]:
        """Yield each use of a column in the statement, with its table."""
        relations = self.query.relations()
        for part in (self.query.tree, self.goal):
            for column in part.find_all(exp.Column) if part is not None else ():
                if column.table in relations:
                    yield column, relations[column.table]

    @contextmanager
    def converting_errors(self) -> Iterator[None]:
        """Return a context manager that converts SQLite's errors and overflows to :class:`DataError`.

        If SQLite refused the statement, the cause is a :class:`PolicyError` with its position.
        """
        try:
            yield
        except sqlite3.Error as error:
            if "interrupted" in str(error):
                raise
            place = self.statement.text.error_at(str(error), self.statement.select, self.name)
            raise DataError(f"{self.name}: {error}") from place
        except OverflowError as error:
            raise DataError(f"{self.name}: the numbers are too large to add up: use a larger unit") from error


def conjuncts(condition: exp.Expr | None) -> Iterator[exp.Expr]:
    """Yield the operands of a chain of ANDs."""
    if isinstance(condition, exp.Paren):
        yield from conjuncts(condition.this)
    elif isinstance(condition, exp.And):
        yield from conjuncts(condition.left)
        yield from conjuncts(condition.right)
    elif condition is not None:
        yield condition


def find_join_columns(query: Query) -> Iterator[tuple[str, str]]:
    """Yield the table and name of each column in an equality join, which is worth an index."""
    for inner in query.inner:
        yield from find_join_columns(inner)
    for condition in query.conditions:
        if isinstance(condition, exp.EQ) and all(
            isinstance(side, exp.Column) for side in condition.iter_expressions()
        ):
            for column in condition.find_all(exp.Column):
                if column.table in query.sources:
                    yield query.sources[column.table].name, column.name


def describe(node: exp.Expr) -> str:
    """Return the name of a construct for an error message."""
    if isinstance(node, exp.Func):
        return f"{(node.name if isinstance(node, exp.Anonymous) else node.sql_name()).upper()}()"
    return type(node).__name__.upper()


def depends(node: exp.Expr, query: Query) -> bool:
    """Return whether a SQL expression needs the solver, because SQLite cannot compute it row by row.

    An example is a sum over rows whose values the solver chooses.
    """
    for part in node.walk(prune=lambda n: isinstance(n, exp.Select)):
        if isinstance(part, exp.Select) and "query" in part.meta:
            if query.inner[part.meta["query"]].is_uncertain:
                return True
        elif is_aggregate(part) and query.is_uncertain:
            return True
        elif isinstance(part, exp.Column):
            scope: Query | None = query
            while scope is not None and part.table not in scope.sources:
                scope = scope.outer
            if scope is not None and part.name in scope.sources[part.table].computed:
                return True
    return False


def is_aggregate(node: exp.Expr) -> bool:
    """Return whether an expression is an aggregate call."""
    if isinstance(node, exp.Min | exp.Max) and node.expressions:
        return False  # with several arguments these are functions of one row
    if isinstance(node, exp.Anonymous):
        return node.name.lower() in GROUP_TESTS or node.name.lower() in list_functions(aggregate=True)
    return isinstance(node, exp.AggFunc)


def own_aggregates(node: exp.Expr) -> Iterator[exp.Expr]:
    """Yield the aggregates of a query, excluding those in subqueries."""
    for part in node.walk(prune=lambda n: isinstance(n, exp.Select | exp.Window) or is_aggregate(n)):
        if is_aggregate(part):
            yield part


def loose_columns(node: exp.Expr, known: set[str] | frozenset[str] = frozenset()) -> Iterator[exp.Column]:
    """Yield the columns that a SQL expression uses outside of aggregates, windows and ``known`` SQL."""
    for part in node.walk(prune=lambda n: isinstance(n, exp.Window) or is_aggregate(n) or n.sql() in known):
        if isinstance(part, exp.Column) and part.sql() not in known:
            yield part
