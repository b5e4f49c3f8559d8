"""Finds the rows for which a policy may evaluate a given expression, under any plan.

Conditions that depend on decisions are dropped, so the result may have more rows than any one plan uses.
"""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from sqlglot import exp

from rapid.declarative.database import quoted
from rapid.declarative.judge import sql
from rapid.declarative.queries import Bound, Query, conjuncts, own_aggregates

type InvalidWhen = Callable[[exp.Column], str | None]
"""Returns SQL that is true if a column's value is invalid for this use; None if it is always valid."""


class Reach:
    """Builds queries for the rows on which a policy statement may evaluate an expression, in any plan."""

    def __init__(self, bound: Bound, invalid_when: InvalidWhen) -> None:
        self._bound = bound
        self._invalid_when = invalid_when
        self._relations = bound.query.relations()

    def select(self, column: exp.Column, items: Iterable[str], condition: str) -> str | None:
        """Return a query for the rows that meet ``condition``, and in which the policy may read ``column``.

        Return None if the column's values depend on decisions.
        """
        if not self._is_fixed(column):
            return None
        queries = list(_enclosing(column, self._bound.query))
        conditions = [each for query in queries for each in _filters(query, column.table)]
        # a condition does not guard its own parts
        conditions = [each for each in conditions if not any(part is column for part in each.walk())]
        rest = self._from([column.table], [*conditions, *_guards(column)], condition)
        return f"SELECT {', '.join(items)} {rest}"

    def view(self) -> str:
        """Return the SQL of a policy's view, reduced to the columns and filters that no decision affects."""
        query = self._bound.query
        if not query.is_uncertain:
            return sql(query.tree)
        first = next(iter(query.sources), "")
        assert self._bound.relation is not None, "the statement is a view"
        items = [item for item in query.tree.expressions if item.alias_or_name in self._bound.relation.fixed]
        columns = [item.unalias().table for item in items]
        return f"SELECT {', '.join(map(sql, items)) or 1} {self._from(columns, _filters(query, first), '1')}"

    def _from(self, aliases: Iterable[str], conditions: Iterable[exp.Expr], condition: str) -> str:
        needed, texts = dict.fromkeys(aliases), [condition]
        for each in filter(self._is_fixed, conditions):
            own = {table.alias for table in each.find_all(exp.Table)}
            free = [column for column in each.find_all(exp.Column) if column.table not in own]
            needed |= dict.fromkeys(column.table for column in free)
            # a row that fails a condition only because of its bad value is not excluded
            texts.append(" OR ".join([f"({sql(each)})", *filter(None, map(self._invalid_when, free))]))
        tables = ", ".join(f"{quoted(self._relations[alias].name)} AS {alias}" for alias in needed)
        return f"{f'FROM {tables}' if tables else ''} WHERE ({') AND ('.join(texts)})"

    def _is_fixed(self, node: exp.Expr) -> bool:
        """Return whether an expression has a value for each row before anything is decided."""
        if any(True for _ in own_aggregates(node)):
            return False
        if any(self._relations[table.alias].uncertain for table in node.find_all(exp.Table)):
            return False
        columns = node.find_all(exp.Column)
        return all(c.table in self._relations and self._relations[c.table].is_fixed(c.name) for c in columns)


@contextmanager
def create_views(db: sqlite3.Connection, reaches: Iterable[tuple[Bound, Reach]]) -> Iterator[None]:
    """Create the policy's SQL views in a snapshot, and remove them when the ``with`` statement ends."""
    db.execute("SAVEPOINT reach")
    try:
        for bound, reach in reaches:
            if bound.relation is not None:
                with bound.converting_errors():
                    db.execute(f"CREATE VIEW {quoted(bound.relation.name)} AS {reach.view()}")
        yield
    finally:
        db.execute("ROLLBACK TO reach")
        db.execute("RELEASE reach")


def _enclosing(node: exp.Expr, query: Query) -> Iterator[Query]:
    """Yield a query and its subqueries that contain a node."""
    yield query
    for inner in query.inner:
        if any(part is node for part in inner.tree.walk()):
            yield from _enclosing(node, inner)


def _filters(query: Query, alias: str) -> list[exp.Expr]:
    """Return the query's WHERE and ON conditions that a row of the table ``alias`` must meet."""
    joins = query.tree.args.get("joins") or []
    where = query.tree.args.get("where")
    found = list(conjuncts(where and where.this))
    if not any(join.side for join in joins):
        return found + [each for join in joins for each in conjuncts(join.args.get("on"))]
    # with an outer join the other tables may have no row
    found += query.matching if alias == query.optional else []
    return [each for each in found if {column.table for column in each.find_all(exp.Column)} == {alias}]


def _guards(node: exp.Expr) -> Iterator[exp.Expr]:
    """Yield the conditions under which the enclosing AND, OR and CASE need the value of a subexpression."""
    while (parent := node.parent) is not None:
        if isinstance(parent, exp.And | exp.Or):
            other = parent.left if node is parent.right else parent.right
            yield _is_not(other, isinstance(parent, exp.Or))
        elif isinstance(parent, exp.Case) and not _compares(parent):
            for branch in parent.args["ifs"]:
                if branch is node:
                    break
                yield _is_not(branch.this, True)
        elif isinstance(parent, exp.If) and node is not parent.this and not _compares(parent.parent):
            yield parent.this if node.arg_key == "true" else _is_not(parent.this, True)
        node = parent


def _compares(node: exp.Expr | None) -> bool:
    """Return whether this is a ``CASE value WHEN``, whose branches have values instead of conditions."""
    return isinstance(node, exp.Case) and node.this is not None


def _is_not(condition: exp.Expr, value: bool) -> exp.Expr:
    """Return the SQL condition ``NOT (condition IS value)``."""
    test = exp.Is(this=exp.Paren(this=condition.copy()), expression=exp.Boolean(this=value))
    return exp.Not(this=exp.Paren(this=test))
