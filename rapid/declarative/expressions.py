"""Translates SQL expressions that depend on decisions into the solver's variables and constraints."""

from collections.abc import Callable, Sequence
from typing import NoReturn

from sqlglot import exp

from rapid.declarative.judge import sql
from rapid.declarative.program import FALSE, TRUE, Linear, Sum
from rapid.declarative.queries import Bound, Query, depends, describe, is_aggregate
from rapid.declarative.rows import Space, choice_of, select, substitute_choices
from rapid.declarative.values import Compute, Item, Number, Row, Truth, Value, Values, orders

COMPARISONS = (exp.LTE, exp.GTE, exp.LT, exp.GT, exp.EQ, exp.NEQ)


class Expressions:
    """Translates the SQL expressions of one policy statement into the solver's variables and constraints.

    SQLite computes each subexpression that depends on one row only. These are collected in ``items``, which
    the caller selects for each row. From the first items, ``literal`` derives the Boolean solver variable
    that is true if the plan produces the row.
    """

    def __init__(self, space: Space, bound: Bound) -> None:
        self.items, self.literal = space.presence(bound.query)
        self._own = len(self.items)
        self.values = Values(space.program, bound.name)
        self._space = space
        self._program = space.program
        self._bound = bound
        self._query = bound.query

    def fail(self, problem: str, node: exp.Expr) -> NoReturn:
        """Raise :class:`PolicyError` at the position of a node."""
        raise self._bound.statement.text.error_at(problem, node, self._bound.name)

    def slot(self, item: exp.Expr | str) -> int:
        """Add a SQL expression to the columns that SQLite computes for each row, and return its index."""
        text = item if isinstance(item, str) else substitute_choices(item, [self._query])
        if text not in self.items[self._own :]:
            self.items.append(text)
        return self.items.index(text, self._own)

    def compile(self, node: exp.Expr) -> Compute:
        """Return a function that evaluates a SQL expression symbolically for a row or a group of rows.

        Raises :class:`PolicyError` if the expression is not supported.
        """
        if not depends(node, self._query):
            return self._known(node)
        if isinstance(node, exp.Paren):
            return self.compile(node.this)
        if is_aggregate(node):
            return self._aggregate(node)
        if isinstance(node, exp.Column):
            slot, values = self.slot(node), self._space.values
            return lambda rows: None if rows[0][1][slot] is None else values[rows[0][1][slot]]
        if isinstance(node, exp.Neg | exp.Add | exp.Sub | exp.Mul | exp.Div | exp.Mod):
            return self._arithmetic(node)
        if isinstance(node, exp.Exists | exp.In):
            return self._membership(node)
        if isinstance(node, COMPARISONS):
            return self._comparison(node)
        if isinstance(node, exp.Coalesce):
            return self._coalesce(node)
        return self._logic(node)

    def _known(self, node: exp.Expr) -> Compute:
        if all(column.table not in self._query.sources for column in node.find_all(exp.Column)):
            # a constant, which an empty group has too
            value = self._space.db.execute(f"SELECT {sql(node)}").fetchone()[0]
            return lambda rows: value
        return Item(self.slot(node))

    # conditions

    def _logic(self, node: exp.Expr) -> Compute:
        if isinstance(node, exp.Not):
            inner = self.compile(node.this)

            def invert(rows: Sequence[Row]) -> Value:
                value = self.values.truth(inner(rows))
                return Truth(value.false, value.true)

            return invert
        if isinstance(node, exp.And | exp.Or):
            return self._combination(node)
        if isinstance(node, exp.Between):
            low = exp.GTE(this=node.this.copy(), expression=node.args["low"].copy())
            high = exp.LTE(this=node.this.copy(), expression=node.args["high"].copy())
            return self.compile(exp.And(this=low, expression=high))
        if not isinstance(node, exp.Is) or not isinstance(node.expression, exp.Null):
            self.fail(f"{describe(node)} is not supported on a value that depends on decisions", node)
        tested = self.compile(node.this)

        def is_null(rows: Sequence[Row]) -> Value:
            known = self.values.is_known(tested(rows))
            return Truth(-known, known)

        return is_null

    def _combination(self, node: exp.And | exp.Or) -> Compute:
        sides = [self.compile(node.left), self.compile(node.right)]
        program = self._program

        def combine(rows: Sequence[Row]) -> Value:
            truths = [self.values.truth(side(rows)) for side in sides]
            true, false = [value.true for value in truths], [value.false for value in truths]
            if isinstance(node, exp.And):
                return Truth(program.all_of(true), program.any_of(false))
            return Truth(program.any_of(true), program.all_of(false))

        return combine

    def _comparison(self, node: exp.Binary) -> Compute:
        left, right = self.compile(node.left), self.compile(node.right)
        program = self._program

        def compare(rows: Sequence[Row]) -> Value:
            a, b = self.values.number(left(rows)), self.values.number(right(rows))
            if a is None or b is None:
                return None
            holds = program.all_of([program.at_most(*order) for order in orders(node, a.linear, b.linear)])
            if isinstance(node, exp.NEQ):
                holds = -holds
            known = [self.values.is_known(a), self.values.is_known(b)]
            return Truth(program.all_of([holds, *known]), program.all_of([-holds, *known]))

        return compare

    def _membership(self, node: exp.Expr) -> Compute:
        """Compile an IN or EXISTS test whose result depends on values that the solver chooses."""
        if isinstance(node, exp.In) and node.args.get("query") is None:
            options = [exp.EQ(this=node.this.copy(), expression=item.copy()) for item in node.expressions]
            return self.compile(exp.or_(*options, copy=False))
        tree = next(
            part for part in node.args.get("query", node).find_all(exp.Select) if "query" in part.meta
        )
        inner = self._query.inner[tree.meta["query"]]
        matching: list[exp.Expr] = []
        unknown: list[exp.Expr] = []
        if isinstance(node, exp.In):
            item = tree.expressions[0].unalias()
            if depends(node.this, self._query) or depends(item, inner):
                self.fail("IN is not supported on a value that is computed from decisions", node)
            matching = [exp.EQ(this=node.this.copy(), expression=item.copy())]
            unknown = [exp.Is(this=exp.Paren(this=matching[0].copy()), expression=exp.Null())]
        keys = [f"{alias}.row__" for alias in self._query.sources]
        keys += [choice_of(alias, column) for alias, column in self._query.decided]
        slots = [self.slot(key) for key in keys]
        found = self._matches(keys, inner, matching)
        missing = self._matches(keys, inner, unknown) if unknown else {}
        program = self._program

        def contains(rows: Sequence[Row]) -> Value:
            key = tuple(rows[0][1][slot] for slot in slots)
            true, null = program.any_of(found.get(key, ())), program.any_of(missing.get(key, ()))
            return Truth(true, program.all_of([-true, -null]))

        return contains

    def _matches(
        self, keys: list[str], inner: Query, conditions: Sequence[exp.Expr]
    ) -> dict[tuple[object, ...], list[int]]:
        """Return, for each row of the query, a Boolean solver variable for each matching subquery row.

        A variable is true if the solver's choices produce that row of the subquery.
        """
        presence, literal = self._space.presence(inner)
        known = [condition for condition in self._query.conditions if not depends(condition, self._query)]
        text = select([self._query, inner], [*keys, *presence], [*known, *inner.conditions, *conditions])
        found: dict[tuple[object, ...], list[int]] = {}
        for row in self._program.metered(self._space.db.execute(text)):
            found.setdefault(row[: len(keys)], []).append(literal(row[len(keys) :]))
        return found

    # numbers

    def _arithmetic(self, node: exp.Expr) -> Compute:
        if isinstance(node, exp.Neg):
            return self._arithmetic(exp.Sub(this=exp.Literal.number(0), expression=node.this.copy()))
        assert isinstance(node, exp.Binary), "the others have two sides"
        if isinstance(node, exp.Div | exp.Mod) and depends(node.right, self._query):
            self.fail("the divisor must not depend on the decisions", node.right)
        left, right = self.compile(node.left), self.compile(node.right)
        program = self._program

        def calculate(rows: Sequence[Row]) -> Value:
            a, b = self.values.number(left(rows)), self.values.number(right(rows))
            if a is None or b is None:
                return None
            linear = self._calculate(node, a, b)
            if linear is None:
                return None
            is_real = a.is_real or b.is_real
            if a.known is None or b.known is None:
                return Number(linear, a.known if b.known is None else b.known, is_real)
            both = program.all_of([self.values.is_known(a), self.values.is_known(b)])
            return Number(linear, frozenset([both]), is_real)

        return calculate

    def _coalesce(self, node: exp.Coalesce) -> Compute:
        arguments = [self.compile(argument) for argument in (node.this, *node.expressions)]
        values, program = self.values, self._program

        def coalesce(rows: Sequence[Row]) -> Value:
            numbers = [n for argument in arguments if (n := values.number(argument(rows))) is not None]
            total, is_null = Sum(), TRUE
            for number in numbers:
                known = values.is_known(number)
                total.add(program.when(program.all_of([is_null, known]), values.whole(number)))
                is_null = program.all_of([is_null, -known])
            is_real = any(number.is_real for number in numbers)
            return Number(total.linear(), None if is_null == FALSE else frozenset([-is_null]), is_real)

        return coalesce

    def _calculate(self, node: exp.Binary, a: Number, b: Number) -> Linear | None:
        if isinstance(node, exp.Add | exp.Sub):
            return a.linear.plus(b.linear, 1 if isinstance(node, exp.Add) else -1)
        left, right = self.values.whole(a), self.values.whole(b)
        if isinstance(node, exp.Mul):
            return self._program.product(left, right)
        if isinstance(node, exp.Div) and (a.is_real or b.is_real):
            self.fail("the quotient of REAL numbers has a fraction: multiply the other side instead", node)
        divisor = int(right.constant)
        if divisor == 0:
            return None
        quotient, remainder = self._program.quotient(left, divisor)
        return quotient if isinstance(node, exp.Div) else remainder

    # aggregates

    def _aggregate(self, node: exp.Expr) -> Compute:
        argument = node.expressions[0] if isinstance(node, exp.Anonymous) else node.this
        if isinstance(argument, exp.Star):
            return lambda rows: Number(_count([literal for literal, _ in rows]))
        is_distinct = isinstance(argument, exp.Distinct)
        compute = self.compile(argument.expressions[0] if is_distinct else argument)
        if isinstance(node, exp.Anonymous):
            return lambda rows: self._test_group(rows, compute, node)
        if isinstance(node, exp.Count):
            if is_distinct:
                return lambda rows: Number(_count(self._find_distinct(rows, compute, node)))
            return lambda rows: Number(_count([literal for literal, _ in self._present(rows, compute)]))
        if is_distinct:
            self.fail("DISTINCT is supported in count() only", node)
        if isinstance(node, exp.Sum):
            return lambda rows: self._sum(rows, compute)
        return lambda rows: self._extreme(rows, compute, 1 if isinstance(node, exp.Max) else -1)

    def _present(self, rows: Sequence[Row], compute: Compute) -> list[tuple[int, Value]]:
        """Evaluate a SQL expression for each row, and return (condition, value) pairs without the NULLs.

        The condition is a Boolean solver variable, true if the solver's choices produce the row and its
        value.
        """
        if isinstance(compute, Item):
            at = compute.at
            return [(literal, row[at]) for literal, row in rows if row[at] is not None]
        found: list[tuple[int, Value]] = []
        for row in rows:
            value, literal = compute([row]), row[0]
            if value is None:
                continue
            if isinstance(value, Number | Truth):
                literal = self._program.all_of([literal, self.values.is_known(value)])
            found.append((literal, value))
        return found

    def _group_by_value(self, rows: Sequence[Row], compute: Compute, node: exp.Expr) -> list[list[int]]:
        """Group rows by an expression's value, giving each row as a Boolean solver variable.

        A variable is true if the solver's choices produce its row.
        """
        found: dict[object, list[int]] = {}
        for literal, value in self._present(rows, compute):
            if isinstance(value, Number | Truth):
                self.fail("distinct values can be counted in columns only, not in computed values", node)
            found.setdefault(value, []).append(literal)
        return list(found.values())

    def _find_distinct(self, rows: Sequence[Row], compute: Compute, node: exp.Expr) -> list[int]:
        """Return, for each distinct value, a Boolean solver variable that is true if the value occurs."""
        return [self._program.any_of(literals) for literals in self._group_by_value(rows, compute, node)]

    def require_different(self, node: exp.Expr) -> Callable[[Sequence[Row]], None]:
        """Return a function that adds ``all_different`` for one group of rows, as linear constraints."""
        # linear, because the greedy algorithm understands little else
        compute = self.compile(node.expressions[0])

        def require(rows: Sequence[Row]) -> None:
            for literals in self._group_by_value(rows, compute, node):
                if len(literals) > 1:
                    self._program.require_at_most(_count(literals), 1)

        return require

    def _test_group(self, rows: Sequence[Row], compute: Compute, node: exp.Expr) -> Value:
        """Translate the SQL aggregate ``all_different`` or ``all_equal`` into a condition for the solver."""
        program = self._program
        if node.name.lower() == "all_equal":
            holds = program.at_most(_count(self._find_distinct(rows, compute, node)), 1)
        else:
            # one sum per value propagates better than comparing two counts
            values = self._group_by_value(rows, compute, node)
            holds = program.all_of([program.at_most(_count(literals), 1) for literals in values])
        return Truth(holds, -holds)

    def _sum(self, rows: Sequence[Row], compute: Compute) -> Value:
        total, present = Sum(), self._present(rows, compute)
        total.add_literals((literal, value) for literal, value in present if isinstance(value, int))
        for literal, value in present:
            if not isinstance(value, int) and (number := self.values.number(value)) is not None:
                total.add(self._program.when(literal, self.values.whole(number)))
        return self._wrap_aggregate(total.linear(), present, rows)

    def _extreme(self, rows: Sequence[Row], compute: Compute, sign: int) -> Value:
        present = self._present(rows, compute)
        numbers = [(literal, self.values.number(value)) for literal, value in present]
        terms = [(literal, self.values.whole(n).times(sign)) for literal, n in numbers if n is not None]
        return (
            self._wrap_aggregate(self._program.largest(terms).times(sign), present, rows) if terms else None
        )

    def _wrap_aggregate(self, linear: Linear, present: list[tuple[int, Value]], rows: Sequence[Row]) -> Value:
        """Wrap an aggregate's linear expression as a value that is NULL if none of its input rows exists."""
        literals = frozenset(literal for literal, _ in present)
        # a group exists only if one of its rows does
        is_certain = bool(self._query.group) and literals >= {literal for literal, _ in rows}
        is_real = any(v.is_real if isinstance(v, Number) else isinstance(v, float) for _, v in present)
        return Number(linear, None if is_certain else literals, is_real) if literals else None


def _count(literals: Sequence[int]) -> Linear:
    total = Sum()
    total.add_literals((literal, 1) for literal in literals)
    return total.linear()
