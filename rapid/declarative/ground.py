"""Translates the SQL statements of a policy into the solver's variables and constraints (grounding)."""

from collections.abc import Callable, Sequence
from operator import itemgetter

from sqlglot import exp

from rapid.declarative.database import quoted
from rapid.declarative.expressions import Expressions
from rapid.declarative.judge import Judge, negate
from rapid.declarative.policy import Kind
from rapid.declarative.program import FALSE, TRUE, Linear, Sum
from rapid.declarative.queries import Bound, conjuncts, depends
from rapid.declarative.rows import OPEN, Space, choice_of, select
from rapid.declarative.values import Number, Row, orders

ORDERS = (exp.LTE, exp.GTE, exp.LT, exp.GT, exp.EQ)
"""Comparisons that become linear constraints directly."""


def add(space: Space, judge: Judge, bound: Bound) -> Linear | None:
    """Add a policy statement to the solver's input. For an objective, return the expression to maximise.

    Raises :class:`DataError` and :class:`PolicyError`.
    """
    kind = bound.statement.kind
    if not bound.query.is_uncertain:
        if kind is Kind.CHECK and judge.is_violated(bound):
            space.program.require_any([])
        return Linear(constant=judge.worth(bound)) if kind is Kind.MAXIMIZE else None
    translation = Translation(space, bound)
    if kind is Kind.MAXIMIZE:
        return translation.objective()
    if kind is Kind.CHECK:
        translation.require()
    else:
        translation.view()
    return None


class Translation:
    """Translates one policy statement that depends on decisions into variables and constraints."""

    def __init__(self, space: Space, bound: Bound) -> None:
        self._space = space
        self._program = space.program
        self._bound = bound
        self._query = bound.query
        self._expressions = Expressions(space, bound)

    # rows and groups

    def _rows(self, conditions: Sequence[exp.Expr]) -> list[Row]:
        """Return every row that the query can produce, whichever values the solver chooses.

        Each row comes with a Boolean solver variable that is true if the chosen values produce it.
        """
        expressions, program = self._expressions, self._program
        computed = [expressions.compile(c) for c in conditions if depends(c, self._query)]
        known = [c for c in conditions if not depends(c, self._query)]
        found = self._select(known) + self._select_unmatched(known)
        if not computed:
            return found
        rows = []
        for literal, items in found:
            for compute in computed:
                holds = expressions.values.truth(compute([(literal, items)])).true
                literal = program.all_of([literal, holds])
            if literal != FALSE:
                rows.append((literal, items))
        return rows

    def _select(
        self, conditions: Sequence[exp.Expr], keys: Sequence[str] = (), absent: str | None = None
    ) -> list[Row]:
        text = select([self._query], [*self._expressions.items, *keys, "1"], conditions, absent=absent)
        literal = self._expressions.literal
        return [(literal(items), items) for items in self._program.metered(self._space.db.execute(text))]

    def _select_unmatched(self, conditions: Sequence[exp.Expr]) -> list[Row]:
        """Return the rows that a LEFT JOIN pads with NULL. Each exists when none of its matches does."""
        query, program = self._query, self._program
        if query.optional is None:
            return []
        keys = [f"{alias}.row__" for alias in query.sources if alias != query.optional]
        keys += [choice_of(alias, column) for alias, column in query.decided if alias != query.optional]
        key = slice(len(self._expressions.items), None)
        where = [c for c in conditions if not any(c is on for on in query.matching)]
        inner_joins = [c for c in where if c.find_ancestor(exp.Join) is not None]
        matches: dict[object, list[int]] = {}
        for literal, items in self._select([*inner_joins, *query.matching], keys):
            matches.setdefault(items[key], []).append(literal)
        rows = [
            (program.all_of([literal, -program.any_of(matches.get(items[key], ()))]), items)
            for literal, items in self._select(where, keys, absent=query.optional)
        ]
        return [row for row in rows if row[0] != FALSE]

    def _groups(self) -> list[list[Row]]:
        """Return the query's possible rows in groups, one for each row of its result."""
        keys = [self._expressions.slot(item) for item in self._query.group]
        rows = self._rows(self._query.conditions)
        if not self._query.is_grouped:
            return [[row] for row in rows]
        if not keys:
            return [rows]
        groups: dict[object, list[Row]] = {}
        key_of = itemgetter(*keys)
        for row in rows:
            groups.setdefault(key_of(row[1]), []).append(row)
        return list(groups.values())

    def _exists(self, rows: Sequence[Row]) -> int:
        """Return a Boolean solver variable that is true if these input rows produce a row of the result."""
        if self._query.is_grouped and not self._query.group:
            return TRUE
        return self._program.any_of(literal for literal, _ in rows)

    def _is_constant_without(self, rows: Sequence[Row], linear: Linear, *numbers: Number) -> bool:
        """Return whether ``linear`` is constant if none of ``rows`` exists, or a number is NULL."""
        known = [number.known for number in numbers if number.known is not None]
        return all(linear.terms.keys() <= those for those in ({literal for literal, _ in rows}, *known))

    # statements

    def require(self) -> None:
        """Add a CHECK statement to the program as constraints."""
        goal = self._bound.goal
        assert goal is not None, "it is a CHECK"
        if not depends(goal, self._query):
            # forbid the rows that would violate it
            for literal, _ in self._rows([*self._query.conditions, negate(goal)]):
                self._program.require_any([-literal])
            return
        parts = [self._requirement(part) for part in conjuncts(goal)]
        for rows in self._groups():
            self._program.check_time()
            for require in parts:
                require(rows)

    def _requirement(self, node: exp.Expr) -> Callable[[Sequence[Row]], None]:
        """Return a function that adds this constraint for one result row."""
        if isinstance(node, ORDERS) and depends(node, self._query):
            return self._order(node)
        if isinstance(node, exp.Anonymous) and node.name.lower() == "all_different":
            return self._expressions.require_different(node)
        compute, program = self._expressions.compile(node), self._program

        def require(rows: Sequence[Row]) -> None:
            truth = self._expressions.values.truth(compute(rows))
            if truth.false != FALSE:
                program.require_any([-truth.false, -self._exists(rows)])

        return require

    def _order(self, node: exp.Binary) -> Callable[[Sequence[Row]], None]:
        left, right = self._expressions.compile(node.left), self._expressions.compile(node.right)
        values, program = self._expressions.values, self._program

        def require(rows: Sequence[Row]) -> None:
            a, b = values.number(left(rows)), values.number(right(rows))
            if a is None or b is None:
                return
            for linear, limit in orders(node, a.linear, b.linear):
                when = TRUE
                if linear.constant > limit or not self._is_constant_without(rows, linear, a, b):
                    when = program.all_of([self._exists(rows), values.is_known(a), values.is_known(b)])
                program.require_at_most(linear, limit, when)

        return require

    def objective(self) -> Linear:
        """Return a MAXIMIZE statement's expression, summed over all result rows, as a linear expression."""
        goal = self._bound.goal
        assert goal is not None, "it is a MAXIMIZE"
        compute, values, program = self._expressions.compile(goal), self._expressions.values, self._program
        total = Sum()
        for rows in self._groups():
            program.check_time()
            number = values.number(compute(rows))
            if number is None:
                continue
            linear = values.whole(number)
            if linear.constant or not self._is_constant_without(rows, linear, number):
                linear = program.when(program.all_of([self._exists(rows), values.is_known(number)]), linear)
            total.add(linear)
        objective = total.linear()
        program.bounds(objective)  # raises if the solver could overflow
        return objective

    def view(self) -> None:
        """Store every row that a SQL view can have under some plan in a table, with its existence literal."""
        relation = self._bound.relation
        assert relation is not None, "it is a view"
        items = [item.unalias() for item in self._query.tree.expressions]
        computes = [(self._expressions.compile(item), depends(item, self._query)) for item in items]
        rows: list[tuple[object, ...]] = []
        for group in self._groups():
            self._program.check_time()
            row: list[object] = []
            for compute, is_computed in computes:
                value = compute(group) if group or is_computed else None
                if is_computed and value is not None:
                    self._space.values.append(value)
                    value = len(self._space.values) - 1
                row.append(value)
            rows.append((None, self._exists(group), *row))
        table, db = quoted(OPEN + relation.name), self._space.db
        columns = ", ".join(f"{quoted(name)} {kind}" for name, kind in relation.columns.items())
        db.execute(f"DROP TABLE IF EXISTS {table}")
        db.execute(f"CREATE TABLE {table} (row__ INTEGER PRIMARY KEY, literal__ INTEGER, {columns})")
        db.execute("BEGIN")
        db.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * (len(items) + 2))})", rows)
        db.execute("COMMIT")
