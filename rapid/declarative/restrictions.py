"""Refuses the constructs that the solver cannot handle, with their place in the policy."""

from collections.abc import Sequence
from typing import NoReturn

from sqlglot import exp

from rapid.declarative.dialect import list_functions
from rapid.declarative.policy import Statement
from rapid.declarative.queries import (
    AGGREGATES,
    Query,
    depends,
    describe,
    own_aggregates,
)

CLAUSES = {"expressions", "from_", "joins", "where", "group", "kind"}
"""The clauses of SELECT that a query with decisions may have."""


class Restrictions:
    """Rejects the SQL constructs in one policy statement that the solver does not support.

    A query that reads no value chosen by the solver runs in SQLite, and may use nearly all of its SQL.
    """

    def __init__(self, statement: Statement) -> None:
        self._statement = statement

    def check(self, query: Query, goal: exp.Expr | None) -> None:
        """Raise :class:`PolicyError` for unsupported SQL in a query or its CHECK or MAXIMIZE ``goal``."""
        if query.is_uncertain:
            self._check_supported(query, [goal] if goal is not None else [])
        elif goal is not None and (distinct := query.tree.args.get("distinct")):
            self._fail("DISTINCT is not supported with CHECK or MAXIMIZE", _first(distinct, query.tree))

    def _fail(self, problem: str, node: exp.Expr) -> NoReturn:
        raise self._statement.text.error_at(problem, node, self._statement.name)

    def _check_supported(self, query: Query, goal: Sequence[exp.Expr] = ()) -> None:
        for part in (*query.tree.expressions, *query.conditions, *query.group, *goal):
            self._reject_functions(part)
        self._reject_collations([*query.group, *(each for part in goal for each in own_aggregates(part))])
        for clause, value in query.tree.args.items():
            if value and clause not in CLAUSES:
                shown = clause.rstrip("_").upper()
                self._fail(f"{shown} is not supported in a query with decisions", _first(value, query.tree))
        self._check_joins(query)
        for inner in query.inner:
            if inner.is_uncertain:
                self._check_supported(inner)
                around = inner.tree.parent
                if isinstance(around, exp.Subquery):
                    around = around.parent
                if inner.is_grouped:
                    self._fail(
                        "an aggregate in a subquery with decisions is not supported: write a view", inner.tree
                    )
                if not isinstance(around, exp.Exists | exp.In):
                    self._fail(
                        "a subquery with decisions can only follow IN or EXISTS: write a view", inner.tree
                    )

    def _check_joins(self, query: Query) -> None:
        joins = query.tree.args.get("joins") or []
        for join in joins:
            if not join.side:
                continue
            if join.side != "LEFT":
                self._fail(
                    f"{join.side} JOIN is not supported in a query with decisions: use LEFT JOIN", join
                )
            if join is not joins[-1] or query.outer is not None:
                self._fail(
                    "a LEFT JOIN with decisions must be the last join of the main query: write a view", join
                )
            if any(inner.is_uncertain for inner in query.inner) or any(
                depends(c, query) for c in query.matching
            ):
                self._fail(
                    "a LEFT JOIN cannot be combined with a subquery with decisions, or be ON a value that is "
                    "computed from them: write a view",
                    join,
                )

    def _reject_collations(self, parts: Sequence[exp.Expr]) -> None:
        """Refuse COLLATE in groups and aggregates, whose values Python compares."""
        for part in parts:
            if (collation := part.find(exp.Collate)) is not None:
                self._fail("COLLATE is not supported here: write lower() or rtrim() instead", collation)

    def _reject_functions(self, node: exp.Expr) -> None:
        """Refuse aggregate and window functions that the solver does not support."""
        for part in node.walk(prune=lambda n: isinstance(n, exp.Select)):
            if isinstance(part, exp.Window):
                self._fail("WINDOW functions are not supported in a query with decisions", part)
            is_group_function = isinstance(part, exp.AggFunc) and not isinstance(part, AGGREGATES)
            is_other = isinstance(part, exp.Anonymous) and part.name.lower() in list_functions(aggregate=True)
            if is_group_function or is_other:
                self._fail(f"{describe(part)} is not supported in a query with decisions", part)


def _first(value: object, fallback: exp.Expr) -> exp.Expr:
    items = value if isinstance(value, list) else [value]
    return next((item for item in items if isinstance(item, exp.Expr)), fallback)
