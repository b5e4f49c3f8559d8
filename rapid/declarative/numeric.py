"""Refuses text in the columns that a policy uses as numbers.

SQLite stores ``'40G'`` in an INTEGER column without complaint, ranks it above every number, and adds
``'1,000'`` as 1. A constraint on such values would hold or fail for the wrong reason.
"""

import re
import sqlite3
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sqlglot import exp

from rapid.declarative.database import quoted
from rapid.declarative.dialect import ORDERINGS
from rapid.declarative.errors import DataError
from rapid.declarative.judge import sql
from rapid.declarative.queries import Bound, Query
from rapid.declarative.reach import Reach, create_views
from rapid.declarative.tables import Relation

NUMERIC_TYPE = re.compile(r"(?<!PO)INT(?!ERVAL)|REAL|FLOA|DOUB|NUMERIC|DECIMAL", re.IGNORECASE)
ARITHMETIC = (exp.Add, exp.Sub, exp.Mul, exp.Div, exp.Mod, exp.Neg, exp.Sum)
TRANSPARENT = (exp.Paren, exp.Coalesce, exp.Min, exp.Max)
"""Expressions whose result is one of their arguments."""
_CONVERTS = "converts"
"""The ``meta`` key of a column used as a number: whether SQLite converts text such as ``'40'`` there."""

type Row = tuple[object, ...]


@dataclass(frozen=True)
class NumericUse:
    """A column of the database that a constraint uses as a number."""

    bound: Bound
    node: exp.Column
    table: str
    column: str


def find_numeric_uses(statements: Iterable[Bound]) -> list[NumericUse]:
    """Return the columns that these statements calculate with, or compare with numbers."""
    found = []
    for bound in statements:
        for column, relation in bound.columns():
            origin = relation.origin(column.name)
            if origin is not None and (converts := _classify(column, bound)) is not None:
                column.meta[_CONVERTS] = converts
                found.append(NumericUse(bound, column, *origin))
    return found


def _classify(column: exp.Column, bound: Bound) -> bool | None:
    """Return whether SQLite converts text to a number in this use of a column; None if it is not numeric."""
    node: exp.Expr = column
    while isinstance(node.parent, TRANSPARENT) and node is not bound.goal:
        node = node.parent
    parent = node.parent
    if isinstance(parent, ARITHMETIC) or node is bound.goal:
        return True
    if not isinstance(parent, (*ORDERINGS, exp.Between)):
        return None
    sides = list(parent.iter_expressions())
    # the affinity of a numeric column converts the other side
    if any(side.is_number or _is_numeric_column(side, bound.query) for side in sides):
        return True
    return False if any(map(_is_number, sides)) else None


def _is_numeric_column(node: exp.Expr, query: Query) -> bool:
    if not isinstance(node, exp.Column):
        return False
    return NUMERIC_TYPE.search(query.relations()[node.table].columns.get(node.name, "")) is not None


def _is_number(node: exp.Expr) -> bool:
    if isinstance(node, TRANSPARENT):
        return any(map(_is_number, node.iter_expressions()))
    return isinstance(node, (*ARITHMETIC, exp.Count)) or node.is_number


def require_numbers(
    db: sqlite3.Connection,
    uses: Iterable[NumericUse],
    statements: Iterable[Bound],
    tables: Iterable[Relation],
) -> None:
    """Raise :class:`DataError` if a column used as a number has text in a row that the policy reads."""
    keys = {relation.name: relation.key for relation in tables}
    suspects = [(use, row) for use in uses if (row := _find_in_table(db, use, keys[use.table]))]
    if not suspects:
        return
    with create_views(db, ((bound, Reach(bound, _test_for_text)) for bound in statements)):
        for use, first in suspects:
            if (row := _find_reaching(db, use, keys[use.table], first)) is not None:
                where = f" of row {', '.join(map(repr, row[1:]))}" if row[1:] else ""
                raise DataError(
                    f"{use.bound.name}: {row[0]!r} is not a number, in {use.table}.{use.column}{where}: "
                    "store plain numbers, without units or separators, in a column of a numeric type, "
                    "or exclude the row with WHERE"
                )


def _is_text(value: str, converts: bool) -> str:
    # the comparison converts text only if all of it is a number
    return f"typeof({value}) IN ('text', 'blob')" + (
        f" AND CAST({value} AS NUMERIC) != {value}" if converts else ""
    )


def _test_for_text(node: exp.Column) -> str | None:
    """Return SQL that is true if a column used as a number holds text; None for other uses of a column."""
    return _is_text(sql(node), node.meta[_CONVERTS]) if _CONVERTS in node.meta else None


def _find_in_table(db: sqlite3.Connection, use: NumericUse, key: Sequence[str], *value: object) -> Row | None:
    """Return a column's value and the primary key of a row in which it is text, or equals ``value``."""
    column = quoted(use.column)
    condition = f"{column} = ?" if value else _is_text(column, use.node.meta[_CONVERTS])
    items = ", ".join([column, *map(quoted, key)])
    row: Row | None = db.execute(
        f"SELECT {items} FROM {quoted(use.table)} WHERE {condition} LIMIT 1", value
    ).fetchone()
    return row


def _find_reaching(db: sqlite3.Connection, use: NumericUse, key: Sequence[str], first: Row) -> Row | None:
    """Find a row that the policy reads, and that has text in a column used as a number.

    Return the text and the row's primary key, or None. Return ``first``, any row with text, if the solver
    chooses the column's values.
    """
    node = use.node
    is_table = use.bound.query.relations()[node.table].origins is None
    items = [sql(node), *(f"{node.table}.{quoted(name)}" for name in key if is_table)]
    query = Reach(use.bound, _test_for_text).select(node, items, _is_text(sql(node), node.meta[_CONVERTS]))
    if query is None:
        return first
    with use.bound.converting_errors():
        row: Row | None = db.execute(f"{query} LIMIT 1").fetchone()
    return row if row is None or is_table else _find_in_table(db, use, key, row[0])
