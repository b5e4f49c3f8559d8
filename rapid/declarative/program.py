"""A policy as constraints on Boolean and integer variables.

A literal is ``n`` for the Boolean variable n, and ``-n`` for its negation. ``TRUE`` and ``FALSE`` are
literals too. Constant subexpressions are folded here and never reach the solver.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

TRUE, FALSE = 1, -1
LARGEST = 2**53
"""Every integer up to this is exact as a float."""
MOST = 2**60
"""The largest sum that CP-SAT can compute without an overflow."""
CAPACITY = 600_000
"""The maximum total of variables, clauses and query rows in one program, which bounds its memory.

Tables with more than 15,000 decisions get proportionally more.
"""


class Interrupted(Exception):
    """The deadline passed while a program was being built or used."""


class TooLarge(Exception):
    """The program exceeds :data:`CAPACITY`."""


@dataclass(frozen=True)
class Linear:
    """A linear expression with integer coefficients."""

    terms: Mapping[int, int] = field(default_factory=dict)
    """The coefficient of each variable; never 0."""
    constant: int | float = 0

    def plus(self, other: Linear, times: int = 1) -> Linear:
        """Return ``self + times * other``."""
        total = Sum()
        total.add(self)
        total.add(other, times)
        return total.linear()

    def shifted(self, constant: float) -> Linear:
        """Return ``self + constant``."""
        return Linear(self.terms, self.constant + constant)

    def evaluate(self, values: Sequence[int]) -> int:
        """Return the value of the expression for these values of the variables."""
        return int(self.constant) + sum(factor * values[variable] for variable, factor in self.terms.items())

    def times(self, factor: int) -> Linear:
        """Return ``self * factor``."""
        return Linear(
            {v: c * factor for v, c in self.terms.items()} if factor else {}, self.constant * factor
        )


class Sum:
    """Accumulates a :class:`Linear` in place."""

    def __init__(self) -> None:
        self.constant: int | float = 0
        self._terms: dict[int, int] = {}

    def add(self, other: Linear, times: int = 1) -> None:
        """Add ``times * other``."""
        self.constant += times * other.constant
        terms = self._terms
        for variable, factor in other.terms.items():
            terms[variable] = terms.get(variable, 0) + times * factor

    def add_literal(self, literal: int, factor: int) -> None:
        """Add ``factor`` if the literal is true."""
        if literal == TRUE:
            self.constant += factor
        elif literal > 0:
            self._terms[literal] = self._terms.get(literal, 0) + factor
        elif literal != FALSE:
            self.constant += factor
            self._terms[-literal] = self._terms.get(-literal, 0) - factor

    def add_literals(self, factors: Iterable[tuple[int, int]]) -> None:
        """Add each factor if its literal is true."""
        terms = self._terms
        for literal, factor in factors:
            if literal > TRUE:
                terms[literal] = terms.get(literal, 0) + factor
            else:
                self.add_literal(literal, factor)

    def linear(self) -> Linear:
        """Return the sum so far."""
        return Linear({v: c for v, c in self._terms.items() if c}, self.constant)


class Program:
    """The solver's input: Boolean and integer variables, and constraints. Variable 1 is the constant true."""

    def __init__(self, is_over: Callable[[], bool], decisions: int) -> None:
        self._capacity = max(CAPACITY, 40 * decisions)
        self._is_over = is_over
        self._spent = 0
        self.ranges: list[tuple[int, int]] = [(0, 0), (1, 1)]
        """The lower and upper bound of each variable. Variable 0 is unused."""
        self.exactly_one: list[Sequence[int]] = []
        """Sets of literals of which exactly one is true."""
        self.clauses: list[frozenset[int]] = []
        """Sets of literals of which at least one is true."""
        self.limits: list[tuple[Linear, int, int]] = []
        """Constraints ``expression <= limit``, each with the literal that enforces it."""
        self.maxima: dict[int, list[Linear]] = {}
        """Variables that equal the maximum of several expressions."""
        self.products: dict[int, tuple[Linear, Linear]] = {}
        """Variables that equal the product of two expressions."""
        self.conditional: dict[int, Linear] = {}
        """Variables that equal an expression if a condition holds, and otherwise 0."""
        self.quotients: dict[int, tuple[Linear, int]] = {}
        """Variables that equal an expression divided by a constant, rounded towards 0."""
        self._conjunctions: dict[frozenset[int], int] = {}
        self._conjuncts: dict[int, frozenset[int]] = {}
        self._any: dict[int, frozenset[int]] = {}
        """The operands of each disjunction, by its literal."""
        self._required: set[frozenset[int]] = set()

    def check_time(self) -> None:
        """Raise :class:`Interrupted` if the deadline has passed."""
        if self._is_over():
            raise Interrupted

    def metered[T](self, rows: Iterable[T]) -> Iterator[T]:
        """Yield a query's rows, and raise if the deadline passes or the program becomes too large."""
        for row in rows:
            self._spend(1)
            yield row

    def _spend(self, amount: int) -> None:
        before, self._spent = self._spent, self._spent + amount
        if before >> 8 != self._spent >> 8:
            self.check_time()
            if self._spent > self._capacity:
                raise TooLarge

    def boolean(self) -> int:
        """Return a new Boolean variable."""
        return self.integer(0, 1)

    def integer(self, low: int, high: int) -> int:
        """Return a new integer variable. Raises :class:`OverflowError` if a bound exceeds :data:`MOST`."""
        _limit(low, high)
        self._spend(1)
        self.ranges.append((low, high))
        return len(self.ranges) - 1

    def bounds(self, linear: Linear) -> tuple[int, int]:
        """Return the range of an expression. Raises :class:`OverflowError` if it exceeds :data:`MOST`."""
        low = high = int(linear.constant)
        ranges = self.ranges
        for variable, factor in linear.terms.items():
            least, most = ranges[variable]
            if factor > 0:
                low, high = low + factor * least, high + factor * most
            else:
                low, high = low + factor * most, high + factor * least
        _limit(low, high)
        self.check_time()
        return low, high

    # conditions

    def all_of(self, literals: Iterable[int]) -> int:
        """Return a literal (a Boolean variable or its negation) that is true if all of ``literals`` are."""
        operands = frozenset(literals) - {TRUE}
        if FALSE in operands or any(-literal in operands for literal in operands):
            return FALSE
        if len(operands) < 2:
            return next(iter(operands), TRUE)
        if any(self._conjuncts[-literal] <= operands for literal in operands if -literal in self._conjuncts):
            # a conjunction is denied while all its parts are required
            return FALSE
        found = self._conjunctions.get(operands)
        if found is None:
            self._spend(len(operands))
            found = self._conjunctions[operands] = self.boolean()
            self._conjuncts[found] = operands
            self.clauses.append(frozenset([found, *(-literal for literal in operands)]))
            self.clauses += [frozenset([-found, literal]) for literal in operands]
        return found

    def any_of(self, literals: Iterable[int]) -> int:
        """Return a literal (a Boolean variable or its negation) that is true if any of ``literals`` is."""
        operands = frozenset(literals)
        found = -self.all_of(-literal for literal in operands)
        self._any[found] = operands
        return found

    def at_most(self, linear: Linear, limit: float) -> int:
        """Return a literal (a Boolean variable or its negation) that is true if ``linear <= limit``."""
        low, high = self.bounds(Linear(linear.terms))
        room = int((limit - linear.constant) // 1)
        if high <= room:
            return TRUE
        if low > room:
            return FALSE
        if len(linear.terms) == 1:
            ((variable, factor),) = linear.terms.items()
            if self.ranges[variable] == (0, 1):
                return -variable if factor > 0 else variable
        found = self.boolean()
        terms = Linear(linear.terms)
        self.limits += [(terms, room, found), (terms.times(-1), -room - 1, -found)]
        return found

    # constraints

    def require_any(self, literals: Iterable[int]) -> None:
        """Require at least one of these literals to be true."""
        operands = frozenset(literals) - {FALSE}
        if (
            TRUE in operands
            or operands in self._required
            or any(-literal in operands for literal in operands)
        ):
            return
        self._spend(1)
        self._required.add(operands)
        self.clauses.append(operands)

    def require_at_most(self, linear: Linear, limit: float, when: int = TRUE) -> None:
        """Require ``linear <= limit`` if ``when`` is true."""
        low, high = self.bounds(Linear(linear.terms))
        room = int((limit - linear.constant) // 1)
        if high <= room or when == FALSE:
            return
        if low > room:
            self.require_any([-when])
            return
        self.limits.append((Linear(linear.terms), room, when))

    # non-linear expressions

    def when(self, condition: int, linear: Linear) -> Linear:
        """Return an expression that equals ``linear`` if the condition is true, and otherwise 0."""
        if condition == TRUE or not (linear.terms or linear.constant):
            return linear
        if not linear.constant and linear.terms.keys() <= self._any.get(condition, frozenset()):
            # the expression is 0 anyway when the condition is false
            return linear
        if condition == FALSE:
            return Linear()
        total = Sum()
        if not linear.terms:
            total.add_literal(condition, _whole(linear.constant))
            return total.linear()
        low, high = self.bounds(linear)
        found = self.integer(min(low, 0), max(high, 0))
        self.conditional[found] = linear
        value = Linear({found: 1})
        for difference, where in ((value.plus(linear, -1), condition), (value, -condition)):
            for sign in (1, -1):
                self.require_at_most(difference.times(sign), 0, where)
        return value

    def largest(self, operands: Sequence[tuple[int, Linear]]) -> Linear:
        """Return the maximum of the expressions whose conditions are true; a lower bound if none is."""
        lowest = min(self.bounds(linear)[0] for _, linear in operands)
        terms = [
            self.when(condition, linear.shifted(-lowest)).shifted(lowest) for condition, linear in operands
        ]
        bounds = [self.bounds(term) for term in terms]
        known = max(low for low, _ in bounds)
        open_terms = [term for term, (_, high) in zip(terms, bounds, strict=True) if high > known]
        if not open_terms:
            return Linear(constant=known)
        found = self.integer(known, max(high for _, high in bounds))
        self.maxima[found] = [*open_terms, Linear(constant=known)]
        return Linear({found: 1})

    def product(self, left: Linear, right: Linear) -> Linear:
        """Return the product of two expressions."""
        for one, other in ((left, right), (right, left)):
            if not one.terms:
                return other.times(_whole(one.constant))
        ends = [a * b for a in self.bounds(left) for b in self.bounds(right)]
        found = self.integer(min(ends), max(ends))
        self.products[found] = (left, right)
        return Linear({found: 1})

    def quotient(self, left: Linear, divisor: int) -> tuple[Linear, Linear]:
        """Return the quotient, rounded towards 0 as in SQLite, and the remainder."""
        low, high = self.bounds(left)
        most = max(abs(low), abs(high))
        found = self.integer(-most, most)
        self.quotients[found] = (left, divisor)
        quotient = Linear({found: 1})
        return quotient, left.plus(quotient, -divisor)


def _limit(low: int, high: int) -> None:
    if low < -MOST or high > MOST:
        raise OverflowError


def _whole(number: float) -> int:
    assert number == int(number), "the grounding lets no fraction through"
    return int(number)
