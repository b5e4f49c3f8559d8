"""Bounds how much an objective could improve by changing the decisions that the solver has kept fixed.

If it cannot improve, the search may stop without opening those decisions.
"""

from collections.abc import Collection
from dataclasses import dataclass

from sqlglot import exp

from rapid.declarative.choices import values_of
from rapid.declarative.database import quoted
from rapid.declarative.judge import Cell
from rapid.declarative.queries import Bound, is_aggregate
from rapid.declarative.rows import choice_of, select
from rapid.declarative.tables import Relation, Snapshot

MOST = 500_000
"""The maximum number of rows to read. An objective over all pairs of rows has more, and gets no bound."""


@dataclass(frozen=True)
class Ceiling:
    """An upper bound on how much a placement's objective could gain by changing the fixed decisions.

    A decision is one field whose value the solver chooses.
    """

    gain: float
    """The largest possible improvement of the objective, ignoring all constraints."""
    is_strict: bool
    """Whether changing any of the fixed decisions would lower the objective."""


def ceiling(snapshot: Snapshot, bound: Bound, scope: Collection[Cell]) -> Ceiling | None:
    """Return an upper bound on an objective's gain from the decisions outside of ``scope``.

    Return None unless the objective is a sum of independent terms, one for each decision.

    The snapshot must hold the values that the decisions outside of the scope keep.
    """
    part = _row_contribution(bound)
    query = bound.query
    is_plain = len(query.decided) == 1 and not any(inner.is_uncertain for inner in query.inner)
    is_plain = is_plain and query.optional is None
    if part is None or not is_plain or any(relation.uncertain for relation in query.sources.values()):
        return None
    ((alias, column),) = query.decided
    relation = query.sources[alias]
    _write_view(snapshot, relation, column)
    choice = choice_of(alias, column)
    items = [f"{choice.removesuffix('.choice')}.{name}" for name in ("row", "value", "present")]
    table = f"every__{relation.name}__{column}"
    text = select([query], [*items, f"({part}) AS part"], query.conditions, {(relation.name, column): table})
    parts = f"SELECT row, value = present, sum(part) FROM ({text}) GROUP BY row, value LIMIT {MOST + 1}"
    found = snapshot.db.execute(parts).fetchall()
    if len(found) > MOST:
        return None
    inside = {row for table, name, row in scope if (table, name) == (relation.name, column)}
    (values,) = snapshot.db.execute(
        f"SELECT count(*) FROM {quoted(values_of(relation.name, column))}"
    ).fetchone()
    (rows,) = snapshot.db.execute(f"SELECT count(*) FROM {quoted(relation.name)}").fetchone()
    return _sum(found, inside, values, rows)


def _sum(
    found: Collection[tuple[int, int, float | None]], inside: Collection[int], values: int, rows: int
) -> Ceiling:
    present: dict[int, float] = {}
    others: dict[int, list[float]] = {}
    for row, is_present, worth in found:
        if row not in inside:
            if is_present:
                present[row] = worth or 0
            else:
                others.setdefault(row, []).append(worth or 0)
    gain: float = 0
    is_strict = rows <= len(inside) + len(present.keys() | others.keys()) or values == 1
    for row in present.keys() | others.keys():
        rest = others.get(row, [])
        # a value without a row in the query contributes 0
        best = max([*rest, *([0] if len(rest) < values - 1 else [])], default=float("-inf"))
        gain += max(0, best - present.get(row, 0))
        is_strict = is_strict and present.get(row, 0) > best
    return Ceiling(gain, is_strict)


def _write_view(snapshot: Snapshot, relation: Relation, column: str) -> None:
    """Create a SQL view that pairs each row with each value that the solver could give its column."""
    name = quoted(f"every__{relation.name}__{column}")
    items = f"r.row__ AS row, v.value AS value, r.{quoted(column)} AS present"
    tables = f"{quoted(relation.name)} AS r, {quoted(values_of(relation.name, column))} AS v"
    snapshot.db.execute(f"CREATE VIEW IF NOT EXISTS {name} AS SELECT {items} FROM {tables}")


def _row_contribution(bound: Bound) -> str | None:
    """Return the SQL for one row's contribution to the objective; None if it depends on other rows."""
    goal, sign = bound.goal, ""
    while isinstance(goal, exp.Paren | exp.Neg):
        sign += "- " if isinstance(goal, exp.Neg) else ""
        goal = goal.this
    if goal is None or not bound.query.is_grouped:
        return None if goal is None else f"{sign}({goal.sql('sqlite')})" if _is_plain(goal, bound) else None
    if isinstance(goal, exp.Count) and isinstance(goal.this, exp.Star):
        return f"{sign}1"
    if isinstance(goal, exp.Sum) and _is_plain(goal.this, bound):
        return f"{sign}({goal.this.sql('sqlite')})"
    return None


def _is_plain(node: exp.Expr, bound: Bound) -> bool:
    """Return whether a SQL expression has no aggregate, subquery or column that the solver fills."""
    decided = bound.query.decided
    parts = node.walk()
    return not any(
        is_aggregate(part)
        or isinstance(part, exp.Select | exp.Distinct)
        or (isinstance(part, exp.Column) and (part.table, part.name) in decided)
        for part in parts
    )
