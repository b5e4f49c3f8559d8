"""Evaluates a placement with SQLite alone: its violated constraints and the values of its objectives.

This defines the meaning of a policy. Every plan of the solver is checked here before it is returned.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from sqlglot import exp

from rapid.declarative.database import quoted
from rapid.declarative.policy import Kind
from rapid.declarative.queries import Bound
from rapid.declarative.tables import PREVIOUS, Relation, Snapshot

type Cell = tuple[str, str, int]
"""A *decision*, which is one field whose value the solver chooses: its table, column and row number."""


@dataclass(frozen=True)
class Found:
    """A placement that satisfies all constraints of the policy, with the values of its objectives."""

    values: Mapping[Cell, object]
    """The chosen value of each decision that differs from its value in the database."""
    worth: tuple[float, ...]
    """The value of each objective, in the order of the policy."""


NEGATED: dict[type[exp.Expr], type[exp.Binary]] = {
    exp.EQ: exp.NEQ,
    exp.NEQ: exp.EQ,
    exp.LT: exp.GTE,
    exp.GTE: exp.LT,
    exp.GT: exp.LTE,
    exp.LTE: exp.GT,
}


def negate(node: exp.Expr) -> exp.Expr:
    """Return the negation, pushed into comparisons so that SQLite can use an index."""
    if isinstance(node, exp.Paren):
        return negate(node.this)
    if isinstance(node, exp.Not):
        return exp.Paren(this=node.this.copy())
    if isinstance(node, exp.And | exp.Or):
        kind = exp.Or if isinstance(node, exp.And) else exp.And
        return exp.Paren(this=kind(this=negate(node.left), expression=negate(node.right)))
    if isinstance(node, exp.Binary) and type(node) in NEGATED:
        return NEGATED[type(node)](this=node.left.copy(), expression=node.right.copy())
    return exp.Not(this=exp.Paren(this=node.copy()))


def sql(node: exp.Expr) -> str:
    """Return the SQLite text of an expression or query."""
    return node.transform(_expand_group_test).sql("sqlite")


def _expand_group_test(node: exp.Expr) -> exp.Expr:
    if isinstance(node, exp.Anonymous) and node.name.lower() in ("all_different", "all_equal"):
        distinct = exp.Count(this=exp.Distinct(expressions=[node.expressions[0].copy()]))
        if node.name.lower() == "all_equal":
            return exp.Paren(this=exp.LTE(this=distinct, expression=exp.Literal.number(1)))
        return exp.Paren(this=exp.EQ(this=distinct, expression=exp.Count(this=node.expressions[0].copy())))
    return node


class Judge:
    """Checks a candidate plan with SQLite: which constraints it violates, and what its objectives score.

    :meth:`place` writes the candidate into a copy of the tables.
    """

    def __init__(self, snapshot: Snapshot, statements: Iterable[Bound]) -> None:
        self._db = snapshot.db
        self._statements = tuple(statements)
        self.objectives = tuple(b for b in self._statements if b.statement.kind is Kind.MAXIMIZE)
        """Each MAXIMIZE, in the order of the policy."""
        self._placed: dict[Cell, object] = {}
        for bound in self._statements:
            if bound.relation is not None:
                with bound.converting_errors():
                    self._create(bound.relation, sql(bound.query.tree))

    def _create(self, view: Relation, query: str) -> None:
        """Create a view of the policy, or a table if it does not depend on decisions."""
        if view.uncertain:
            self._db.execute(f"CREATE VIEW {quoted(view.name)} AS {query}")
            return
        columns = ", ".join(f"{quoted(name)} {kind}" for name, kind in view.columns.items())
        self._db.execute(f"CREATE TABLE {quoted(view.name)} (row__ INTEGER PRIMARY KEY, {columns})")
        self._db.execute(f"INSERT INTO {quoted(view.name)} SELECT NULL, * FROM ({query})")

    def place(self, values: Mapping[Cell, object]) -> None:
        """Write a candidate plan into the copy of the tables, and reset the cells of earlier candidates."""
        # an interrupted call is rolled back as a whole
        self._db.execute("BEGIN")
        for table, column, row in self._placed.keys() - values.keys():
            previous = quoted(PREVIOUS + column)
            self._db.execute(
                f"UPDATE {quoted(table)} SET {quoted(column)} = {previous} WHERE row__ = ?", (row,)
            )
        for (table, column, row), value in values.items() - self._placed.items():
            self._db.execute(f"UPDATE {quoted(table)} SET {quoted(column)} = ? WHERE row__ = ?", (value, row))
        self._db.execute("COMMIT")
        self._placed = dict(values)

    def violated(self) -> Iterator[Bound]:
        """Yield the constraints that some row or group violates, in the order of the policy."""
        return (b for b in self._statements if b.statement.kind is Kind.CHECK and self.is_violated(b))

    def is_violated(self, bound: Bound) -> bool:
        """Return whether a constraint's CHECK condition is false for some row or group."""
        with bound.converting_errors():
            return self._db.execute(f"{self._violations(bound, ['1'])} LIMIT 1").fetchone() is not None

    def _violations(self, bound: Bound, items: Iterable[str]) -> str:
        """Return a query that selects ``items`` for each violating row or group."""
        key = tuple(items)
        if key not in bound.texts:
            bound.texts[key] = self._violations_of(bound, key)
        return bound.texts[key]

    def _violations_of(self, bound: Bound, items: Iterable[str]) -> str:
        assert bound.goal is not None, "a view has no condition"
        query = bound.query.tree.copy()
        if not bound.query.is_grouped and not query.args.get("limit"):
            query = query.where(negate(bound.goal), copy=False)
            return f"SELECT {', '.join(items)} {_from(query)}"
        names = [f"{item} AS i{at}" for at, item in enumerate(items)]
        shown = ", ".join(f"i{at}" for at in range(len(names)))
        inner = f"SELECT {', '.join(names)}, {sql(bound.goal)} AS holds {_from(query)}"
        return f"SELECT {shown} FROM ({inner}) WHERE NOT holds"

    def involved(self, bound: Bound) -> set[Cell]:
        """Return the table cells, among those that the solver fills, that violate this constraint.

        Cells that the constraint reads through views and subqueries are left out.
        """
        query = bound.query
        cells = [(query.sources[alias].name, column) for alias, column in query.decided]
        rows = [f"{alias}.row__" for alias, _ in query.decided]
        if not cells:
            return set()
        if not query.is_grouped:
            found = self._db.execute(self._violations(bound, rows)).fetchall()
        else:
            keys = [sql(item) for item in query.group] or ["1"]
            bad = set(self._db.execute(self._violations(bound, keys)))
            tree = query.tree.copy()
            tree.set("group", None)
            members = self._db.execute(f"SELECT {', '.join([*keys, *rows])} {_from(tree)}")
            found = [row[len(keys) :] for row in members if row[: len(keys)] in bad]
        return {
            (*cell, row) for each in found for cell, row in zip(cells, each, strict=True) if row is not None
        }

    def calculate(self) -> None:
        """Evaluate each statement once, to raise :class:`DataError` for the first one that fails."""
        for bound in self._statements:
            if bound.relation is not None:
                with bound.converting_errors():
                    self._db.execute(f"SELECT * FROM {quoted(bound.relation.name)}").fetchall()
            elif bound.statement.kind is Kind.CHECK:
                self.is_violated(bound)
            else:
                self.worth(bound)

    def worths(self) -> tuple[float, ...]:
        """Return the value of each objective."""
        return tuple(map(self.worth, self.objectives))

    def worth(self, bound: Bound) -> float:
        """Return the sum of an objective over all rows."""
        assert bound.goal is not None, "a view has no objective"
        if () not in bound.texts:
            inner = f"SELECT {sql(bound.goal)} AS worth {_from(bound.query.tree)}"
            bound.texts[()] = f"SELECT coalesce(sum(worth), 0) FROM ({inner})"
        with bound.converting_errors():
            worth: float = self._db.execute(bound.texts[()]).fetchone()[0]
        return worth


def _from(tree: exp.Select) -> str:
    """Return the text of a query from its FROM clause on."""
    rest = tree.copy()
    rest.set("expressions", [exp.Literal.number(1)])
    return sql(rest).removeprefix("SELECT 1")
