"""Searches for a plan until a deadline: first among the decisions that must change, then among more."""

import random
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from rapid._base.concurrency.originals import monotonic
from rapid.declarative import greedy
from rapid.declarative.ceiling import ceiling
from rapid.declarative.choices import Sample, values_of, write_values
from rapid.declarative.database import quoted
from rapid.declarative.errors import DataError, Infeasible, SolveTimeout
from rapid.declarative.judge import Cell, Found, Judge
from rapid.declarative.plan import Move, Objective, Plan
from rapid.declarative.policy import Kind
from rapid.declarative.program import Interrupted, TooLarge
from rapid.declarative.queries import Bound, find_join_columns
from rapid.declarative.reasons import Reasons
from rapid.declarative.scope import Scope
from rapid.declarative.tables import Relation, Snapshot

SMALL = 2_000
"""Up to this many candidate values in all, the whole problem is solved at once if no decision must change."""
FIRST = 10_000
"""The maximum number of candidate values in the first program, so that a plan is found early."""
LARGE = 100_000
"""The maximum number of candidate values in any program, which bounds the memory."""
FEW = 100
"""Up to this many candidate values, SQLite also tries each one if the solver's plan is not proven optimal."""
GUARANTEED = 2_000
"""Greedy attempts ignore the deadline until they have covered this many candidates, so the first finishes."""
PACE = 50e-6
"""Estimated seconds per candidate value for building the first program. Later ones use the measured time."""
RESERVE = 0.05
"""The fraction of the time that is reserved for explaining the moves, and again for proving the bounds."""
OVERTIME = (0.2, 0.1)
"""How long a search without a plan may overrun its deadline: a fraction of its time, plus seconds."""


class Search:
    """Searches for the best placement that satisfies a policy, on one copy of the tables."""

    def __init__(
        self, snapshot: Snapshot, relations: Iterable[Relation], statements: Sequence[Bound], until: float
    ) -> None:
        seconds = max(until - monotonic(), 0)
        self._until, self._solve_until = until - RESERVE * seconds, until - 2 * RESERVE * seconds
        self._cutoff = until + OVERTIME[0] * seconds + OVERTIME[1]
        self._snapshot = snapshot
        relations = tuple(relations)
        self._relations = [relation for relation in relations if relation.decisions]
        self._statements = statements
        self._judge = Judge(snapshot, statements)
        self._objectives = self._judge.objectives
        tables = {relation.name for relation in relations}
        snapshot.index(
            pair for bound in statements for pair in find_join_columns(bound.query) if pair[0] in tables
        )
        self._counts = write_values(snapshot, self._relations)
        self._before = dict(self._present())
        self._gone = self._find_unassigned()
        self._best: Found | None = None
        self._bounds: list[float | None] = [None] * len(self._objectives)
        self._staying: Mapping[Cell, object] = {}
        """The current values of the decisions that are valid, and take part in no violated constraint."""
        self._has_tried = False
        """Whether the greedy search has run with all values, or as many as a program can hold."""
        self._is_judging = False
        self._pace = PACE
        self._most = FIRST
        self._largest = LARGE
        self._opened: Collection[Cell] = ()
        """The decisions that the newest program may change."""
        self._newest = 0
        """The number of candidate values in the newest program."""
        self._covered = 0
        """The total number of candidate values in all finished greedy attempts."""
        # equal tables give equal plans, as far as time allows
        self._random = random.Random(0)

    def translate(self) -> None:
        """Run each statement once and build the program, to raise the errors that :meth:`run` would."""
        self._judge.calculate()
        self._scope(None)

    def run(self) -> Plan:
        """Return the best plan that is found in time, which is at least as good as the greedy plan.

        Raises :class:`Infeasible` and :class:`SolveTimeout`.
        """
        self._require_values()
        with self._snapshot.limited(self._is_over):
            self._search()
        if not self._is_optimal() and self._size(self._before) <= FEW:
            self._try_each()
        if self._best is None:
            raise SolveTimeout("no plan was found before the deadline: allow more time, or add capacity")
        reasons = Reasons(self._judge, self._before, self._gone, self._best)
        self._is_judging = False
        with self._snapshot.limited(self._is_over):
            reasons.find(self._is_over)
        worths = zip(self._objectives, reasons.plan.worth, self._bounds, strict=True)
        objectives = [
            Objective(b.name, w, None if bound is None else max(w, bound)) for b, w, bound in worths
        ]
        return Plan(tuple(self._moves(reasons)), tuple(objectives))

    def _require_values(self) -> None:
        for relation in self._relations:
            for column, (target, _) in relation.decisions.items():
                if not self._counts[relation.name, column] and any(c[0] == relation.name for c in self._gone):
                    cause = f"{target} has no rows, so there is no value for {relation.name}.{column}"
                    raise Infeasible((), True, cause)

    def _is_over(self) -> bool:
        """Return whether the search has run out of time. It gets extra time to find or check a plan."""
        if self._is_judging or (self._best is None and not self._has_tried):
            return self._covered >= GUARANTEED and monotonic() > self._cutoff
        return monotonic() > self._until

    def _is_optimal(self) -> bool:
        worth = () if self._best is None else self._best.worth
        pairs = zip(worth, self._bounds, strict=False)
        return self._best is not None and all(bound is not None and value >= bound for value, bound in pairs)

    def _search(self) -> None:
        size = self._size(self._before)
        must = self._must_change()
        self._staying = {cell: value for cell, value in self._before.items() if cell not in must}
        if not must:
            # the current placement wins ties
            self._consider({})
            if self._best is not None and self._is_proven(set(), None, []):
                return
        cells = must if must or size > SMALL else set(self._before)
        turn = 0
        while monotonic() < self._solve_until or not (self._best or self._has_tried):
            try:
                is_sample = self._size(cells) > self._affordable_size()
                if self._solve_sample(cells, turn := turn + 1) if is_sample else self._solve_whole(cells):
                    return
            except TooLarge:
                self._shrink()
                continue
            except DataError as error:
                # a program with more choices has larger sums, which must not cost the plan that was found
                if self._best is None or not isinstance(error.__cause__, OverflowError):
                    raise
                return
            if not is_sample or self._best is None:
                cells = self._widen(must if self._best is None else set(), len(cells))

    def _solve_whole(self, cells: Collection[Cell]) -> bool:
        """Solve for these decisions with all their candidate values. Return whether the search can end."""
        if len(cells) == len(self._before):
            self._solve_all()
            return True
        is_final = bool(cells) and self._solve_some(cells)
        self._has_tried = self._has_tried or bool(cells)
        return is_final

    def _solve_sample(self, cells: Collection[Cell], turn: int) -> bool:
        """Solve for these decisions with a random sample of values. Return whether the search can end."""
        best, most = self._best, self._affordable_size()
        if self._solve_some(cells, Sample(max(2, most // len(cells)), turn)):
            return True
        self._has_tried = self._has_tried or most >= self._largest
        if best is None or self._best is not best:
            return False
        # the first objective is proven, and there is no time to prove the others
        return best.worth[0] == self._bounds[0] and self._size(cells) > self._affordable_size()

    def _shrink(self) -> None:
        """Halve the size limit of the problems given to the solver, after one has needed too much memory."""
        if self._newest <= 2 * len(self._opened):
            if self._best is not None:
                raise Interrupted
            raise DataError(
                "the policy needs too much memory for these tables: "
                "replace joins of a table with itself by GROUP BY, or place fewer items"
            )
        self._largest = self._newest // 2

    def _size(self, cells: Iterable[Cell]) -> int:
        """Return the total number of values that the solver can choose from for these table cells."""
        return sum(self._counts[table, column] for table, column, _ in cells)

    def _affordable_size(self) -> int:
        """Return how many candidate values a program may have, so that it can be built and solved in time."""
        left = self._solve_until - monotonic()
        if left < 0:
            # only a greedy plan is still wanted, and the last sample was too small for one
            return min(self._largest, max(SMALL, 4 * self._newest))
        share = 0.5 if self._best is None else 0.8
        return min(self._largest, max(SMALL, min(self._most, round(left * share / self._pace))))

    def _present(self) -> Iterator[tuple[Cell, object]]:
        for relation in self._relations:
            for column in relation.decisions:
                text = f"SELECT row__, {quoted(column)} FROM {quoted(relation.name)}"
                for row, value in self._snapshot.db.execute(text):
                    yield (relation.name, column, row), value

    def _find_unassigned(self) -> frozenset[Cell]:
        """Return the table cells to be solved for whose current value is NULL or no longer exists."""
        found: set[Cell] = set()
        for table, column in self._counts:
            known = f"SELECT value FROM {quoted(values_of(table, column))}"
            gone = f"{quoted(column)} IS NULL OR {quoted(column)} NOT IN ({known})"
            rows = self._snapshot.db.execute(f"SELECT row__ FROM {quoted(table)} WHERE {gone}")
            found |= {(table, column, row) for (row,) in rows}
        return frozenset(found)

    def _must_change(self) -> set[Cell]:
        """Return the table cells to be solved for that lack a valid value or violate a constraint."""
        found = set(self._gone)
        for bound in self._judge.violated():
            found |= self._judge.involved(bound)
        return found

    def _widen(self, must: Collection[Cell], before: int) -> set[Cell]:
        """Return the next set of decisions to solve for: ``must``, and random others.

        The set has at least twice ``before`` decisions. If that is more than half of all, it has all of them.
        """
        average = self._size(self._before) / len(self._before)
        count = max(2 * before, round(SMALL / average), 1)
        if 2 * count > len(self._before):
            return set(self._before)
        others = sorted(self._before.keys() - set(must))
        return {*must, *self._random.sample(others, min(len(others), max(0, count - len(must))))}

    # one scope

    def _scope(
        self, cells: Collection[Cell] | None, sample: Sample | None = None, without: Collection[str] = ()
    ) -> Scope:
        statements = [bound for bound in self._statements if bound.name not in without]
        self._opened = self._before if cells is None else cells
        began = monotonic()
        self._newest = min(self._size(self._opened), sample.values * len(self._opened) if sample else LARGE)
        scope = Scope(self._snapshot, self._judge, self._relations, statements, cells, sample, self._is_over)
        self._pace, self._most = (monotonic() - began) / max(scope.size, SMALL), sys.maxsize
        return scope

    def _solve_all(self) -> None:
        scope = self._scope(None)
        bounds = self._improve(scope, self._solve_until)
        self._has_tried = True
        if scope.is_infeasible:
            raise self._find_contradiction()
        self._bounds = [*bounds, *self._bounds[len(bounds) :]]

    def _solve_some(self, cells: Collection[Cell], sample: Sample | None = None) -> bool:
        """Solve for these decisions while all others stay fixed. Return whether the search can stop.

        It can stop once no other choice of decisions can give a better plan. With a ``sample``, only some
        values are tried, for half of the remaining time, so the solver's bounds prove nothing.
        """
        self._judge.place({} if self._best is None else self._best.values)
        scope = self._scope(cells, sample)
        if sample is not None:
            now = monotonic()
            self._improve(scope, now + (self._solve_until - now) / 2)
            return self._best is not None and self._is_proven(set(), None, [])
        bounds = self._improve(scope, self._solve_until)
        return self._best is not None and not scope.is_infeasible and self._is_proven(cells, scope, bounds)

    def _improve(self, scope: Scope, until: float) -> list[float]:
        """Solve a subproblem, keep any better plan, and return an upper bound for each objective."""
        if self._best is None:
            self._place_greedily(scope)
        elif self._newest >= FIRST:
            # the solver rarely improves a program this large, but more candidates help the greedy plan
            values = next(scope.greedy(self._staying), {})
            if len(values) == len(self._before):
                self._consider(values)
        bounds = []
        start: dict[Cell, object] | None = None
        worth: tuple[float, ...] = ()
        if self._best is not None:
            start, worth = {**self._before, **self._best.values}, self._best.worth
        for step in scope.solve(start, worth, until):
            bounds.append(step.bound)
            self._consider(step.values)
        return bounds[: len(self._objectives)]

    def _place_greedily(self, scope: Scope) -> None:
        """Look for a first valid placement greedily, without the solver.

        Table cells that fit none of a random sample of their values get a second try.
        """
        newest, partial = (self._newest, self._opened), None
        is_sample = self._newest < self._size(self._opened)
        for values in scope.greedy(self._staying):
            if len(values) == len(self._before):
                self._consider(values)
            elif is_sample and (partial is None or len(values) > len(partial)):
                partial = values
            if self._best is not None:
                break
        self._covered += max(self._newest, 1)
        while self._best is None and partial is not None and len(partial) < len(self._before):
            rest = self._before.keys() - partial.keys()
            self._judge.place(partial)
            sample = Sample(max(2, FIRST // len(rest)), len(partial))
            values = max(self._scope(rest, sample).greedy({}), key=len, default={})
            partial = values if len(values) > len(partial) else None
            if len(values) == len(self._before):
                self._consider(values)
        self._newest, self._opened = newest

    def _consider(self, values: Mapping[Cell, object]) -> None:
        """Keep these values as the best plan if they satisfy the policy and beat the best one so far."""
        changed = {cell: value for cell, value in values.items() if value != self._before[cell]}
        self._is_judging = True
        self._judge.place(changed)
        if not any(self._judge.violated()):
            found = Found(changed, self._judge.worths())
            if self._best is None or found.worth > self._best.worth:
                self._best = found
        self._is_judging = False

    def _try_each(self) -> None:
        """Try greedy plans in which SQLite rates each candidate, so non-linear constraints count too."""
        for cells in (self._gone, self._before.keys() - self._staying.keys()):
            values = {cell: self._values(cell) for cell in sorted(cells)}
            if all(values.values()):
                self._consider(greedy.place_each(self._judge, values))

    def _values(self, cell: Cell) -> list[object]:
        """Return all values that a decision can take."""
        table = quoted(values_of(*cell[:2]))
        return [value for (value,) in self._snapshot.db.execute(f"SELECT value FROM {table} ORDER BY value")]

    def _is_proven(self, cells: Collection[Cell], scope: Scope | None, bounds: Sequence[float]) -> bool:
        """Return whether changing a decision outside ``cells`` provably cannot improve the best plan.

        That is so if each such change lowers an objective that is at its upper bound, and all objectives of
        higher priority are at theirs. This method also updates the upper bounds.
        """
        assert self._best is not None, "there is a plan"
        self._judge.place(self._best.values)
        is_highest = True
        free = {(table, column) for table, column, _ in self._before.keys() - set(cells)}
        """The columns with decisions outside of the scope that may still change."""
        for at, objective in enumerate(self._objectives):
            outside = ceiling(self._snapshot, objective, cells)
            inside = self._best.worth[at] if scope is None else scope.ceiling(at)
            if outside is None or inside is None:
                self._bounds[at], is_highest = None, False
                continue
            highest = self._bounds[at] = inside + outside.gain
            is_highest = is_highest and self._best.worth[at] >= highest
            if is_highest and outside.is_strict:
                ((alias, column),) = objective.query.decided
                free.discard((objective.query.sources[alias].name, column))
            if is_highest and not free:
                rest = [*bounds[at + 1 :], *[None] * len(self._objectives)]
                if scope is None:
                    rest = list(self._best.worth[at + 1 :])
                self._bounds[at + 1 :] = rest[: len(self._objectives) - at - 1]
                return True
        return not self._objectives

    def _find_contradiction(self) -> Infeasible:
        """Return the error with a minimal set of constraints that contradict each other."""
        names = [b.name for b in self._statements if b.statement.kind is Kind.CHECK]
        without = {b.name for b in self._objectives}
        is_minimal = True
        for name in names:
            try:
                scope = self._scope(None, without={*without, name})
            except Interrupted, TooLarge:
                is_minimal = False
                break
            if not list(scope.solve(None, (), self._until)) and not scope.is_infeasible:
                is_minimal = False
            if scope.is_infeasible:
                without.add(name)
        return Infeasible(tuple(name for name in names if name not in without), is_minimal)

    # the plan

    def _moves(self, reasons: Reasons) -> Iterator[Move]:
        values = reasons.plan.values
        for relation in self._relations:
            keys = ", ".join(quoted(name) for name in relation.key)
            rows = self._snapshot.db.execute(
                f"SELECT row__, {keys} FROM {quoted(relation.name)} ORDER BY row__"
            )
            for row, *key in rows:
                for column in relation.decisions:
                    cell = (relation.name, column, row)
                    if cell in values:
                        before = self._before[cell]
                        yield Move(relation.name, tuple(key), column, before, values[cell], reasons.of(cell))
