"""Symbolic values of expressions that depend on decisions."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import isfinite
from typing import Any

from sqlglot import exp

from rapid.declarative.errors import DataError
from rapid.declarative.program import FALSE, LARGEST, TRUE, Linear, Program, Sum


@dataclass(frozen=True)
class Number:
    """A number that depends on decisions."""

    linear: Linear
    known: frozenset[int] | None = None
    """The number is NULL unless one of these literals is true. None means that it is never NULL."""
    is_real: bool = False
    """Whether its SQLite type is REAL, so that a division does not round."""


@dataclass(frozen=True)
class Truth:
    """A SQL condition that depends on the solver's choices, as Boolean variables for true and false.

    The condition is NULL when neither variable holds.
    """

    true: int
    false: int


type Value = int | float | str | bytes | Number | Truth | None
type Row = tuple[int, tuple[Any, ...]]
"""The literal that is true if the row exists, and the items that SQLite computed."""
type Compute = Callable[[Sequence[Row]], Value]
"""Computes a value from the rows of a group, or from a single row."""


@dataclass(frozen=True)
class Item:
    """An expression that SQLite has computed for each row. Calling it reads the value from a row."""

    at: int
    """The position of the value in the row."""

    def __call__(self, rows: Sequence[Row]) -> Value:
        """Return the value that SQLite has computed for this expression in the first of these rows."""
        value: Value = rows[0][1][self.at]
        return value


class Values:
    """Converts between SQL constants and symbolic numbers and conditions. Errors name the constraint."""

    def __init__(self, program: Program, constraint: str) -> None:
        self._program = program
        self._constraint = constraint

    def truth(self, value: Value) -> Truth:
        """Convert to a condition: a number is true unless it is 0."""
        if isinstance(value, Truth):
            return value
        if value is None:
            return Truth(FALSE, FALSE)
        if isinstance(value, Number):
            both = (value.linear, value.linear.times(-1))
            is_zero = self._program.all_of([self._program.at_most(linear, 0) for linear in both])
            known = self.is_known(value)
            return Truth(self._program.all_of([-is_zero, known]), self._program.all_of([is_zero, known]))
        number = self.number(value)
        return Truth(TRUE, FALSE) if number is None or number.linear != Linear() else Truth(FALSE, TRUE)

    def number(self, value: Value) -> Number | None:
        """Convert to a number: a condition is 1 or 0. Return None for NULL."""
        if value is None or isinstance(value, Number):
            return value
        if isinstance(value, Truth):
            known = None if value.true == -value.false else frozenset([value.true, value.false])
            total = Sum()
            total.add_literal(value.true, 1)
            return Number(total.linear(), known)
        if isinstance(value, int | float) and isfinite(value):
            # a float this large has no fraction, and sums of integers stay exact
            constant = value if abs(value) < LARGEST else int(value)
            return Number(Linear(constant=constant), is_real=isinstance(value, float))
        raise DataError(f"{self._constraint}: {value!r} is not a number that the solver can use")

    def whole(self, number: Number) -> Linear:
        """Return the linear expression of a number. Raises :class:`DataError` for a fraction."""
        linear = number.linear
        if linear.constant != int(linear.constant):
            raise DataError(
                f"{self._constraint}: {linear.constant!r} is not a whole number, and the solver calculates "
                "with whole numbers: use a smaller unit"
            )
        return Linear(linear.terms, int(linear.constant))

    def is_known(self, value: Value) -> int:
        """Return a literal that is true if the value is not NULL."""
        if isinstance(value, Number):
            return TRUE if value.known is None else self._program.any_of(value.known)
        if isinstance(value, Truth):
            return self._program.any_of([value.true, value.false])
        return FALSE if value is None else TRUE


def orders(node: exp.Expr, a: Linear, b: Linear) -> list[tuple[Linear, float]]:
    """Translate a SQL comparison of ``a`` and ``b`` into pairs that mean ``expression <= number``.

    For ``!=`` the pairs express equality, which the caller negates.
    """
    less, more = a.plus(b, -1), b.plus(a, -1)
    if isinstance(node, exp.LTE):
        return [(less, 0)]
    if isinstance(node, exp.GTE):
        return [(more, 0)]
    if isinstance(node, exp.LT | exp.GT):
        strict = less if isinstance(node, exp.LT) else more
        # variables are integers, so the sides are never equal if the constant has a fraction
        is_whole = strict.constant == int(strict.constant)
        return [(strict, -1 if is_whole else 0)]
    return [(less, 0), (more, 0)]
