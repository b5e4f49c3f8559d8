"""Builds and solves the program for a *scope*: a subset of the decisions, while the others stay fixed."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from rapid._base.concurrency.originals import monotonic
from rapid.declarative import greedy
from rapid.declarative.choices import Choices, Sample
from rapid.declarative.ground import add
from rapid.declarative.judge import Cell, Judge
from rapid.declarative.program import Linear, Program
from rapid.declarative.queries import Bound
from rapid.declarative.rows import Space, forbid
from rapid.declarative.solver import Status, maximise
from rapid.declarative.tables import Relation, Snapshot


@dataclass(frozen=True)
class Step:
    """The result of maximising one objective."""

    values: Mapping[Cell, object]
    bound: float
    """An upper bound among plans of this scope that are as good in all earlier objectives."""


class Scope:
    """The optimisation problem in which only the decisions in ``cells`` may change; all of them for None."""

    def __init__(
        self,
        snapshot: Snapshot,
        judge: Judge,
        relations: Sequence[Relation],
        statements: Iterable[Bound],
        cells: Collection[Cell] | None,
        sample: Sample | None,
        is_over: Callable[[], bool],
    ) -> None:
        self._choices = Choices(snapshot, relations, cells, sample)
        self._program = Program(is_over, self._choices.decisions)
        rest = []
        for bound in statements:
            with bound.converting_errors():
                if not forbid(self._choices, bound):
                    rest.append(bound)
        self._objectives: list[Linear] = []
        self.is_infeasible = not self._choices.open(self._program)
        """Whether the scope is known to have no plan. Solving may set it."""
        if not self.is_infeasible:
            space = Space(snapshot, self._choices, self._program)
            for bound in rest:
                with bound.converting_errors():
                    objective = add(space, judge, bound)
                if objective is not None:
                    self._objectives.append(objective)

    @property
    def size(self) -> int:
        """The number of candidate values that the solver may choose from, over all open decisions."""
        return len(self._choices.cells)

    def ceiling(self, objective: int) -> float | None:
        """Return an upper bound on an objective: its value if each open decision took its best candidate.

        Return None unless the objective is a sum of independent terms, one for each decision.
        """
        linear = self._objectives[objective]
        if not self._choices.cells.keys() >= linear.terms.keys():
            return None
        best = [max(linear.terms.get(literal, 0) for literal in own) for own in self._choices.of.values()]
        return linear.constant + sum(best)

    def greedy(self, staying: Mapping[Cell, object]) -> Iterator[dict[Cell, object]]:
        """Yield greedy plans, which may violate constraints, and omit decisions that fit nowhere.

        ``staying`` has the values to keep if possible.
        """
        if self.is_infeasible:
            return
        attempts = [(self._objectives, staying)]
        attempts += [([], staying)] if self._objectives else []
        attempts += [(self._objectives, {})] if staying.keys() & self._choices.of.keys() else []
        for objectives, kept in attempts:
            yield self._read(greedy.place(self._program, self._choices, objectives, kept))

    def solve(
        self, start: Mapping[Cell, object] | None, worth: Sequence[float], until: float
    ) -> Iterator[Step]:
        """Maximise the objectives in order, and yield the result of each; one result if there are none.

        It ends early when time runs out, or when there is no plan.

        Args:
            start: Values that satisfy the policy.
            worth: The value of each objective for ``start``.
            until: When to end, by the monotonic clock.
        """
        if self.is_infeasible:
            return
        program, values = self._program, start
        hint = {}
        if start is not None:
            hint = {own: int(start[cell] == value) for own, (cell, value) in self._choices.cells.items()}
        for at, objective in enumerate(self._objectives or [Linear()]):
            highest = program.bounds(objective)[1]
            is_start = start is not None and values is start
            if values is not None and (not objective.terms or (is_start and worth[at] >= highest)):
                # already at its upper bound
                program.require_at_most(objective.times(-1), -highest)
                yield Step(values, highest)
                continue
            if (now := monotonic()) >= until:
                return
            # until there is a plan, the first objective gets all the time
            left = 1 if values is None else max(len(self._objectives) - at, 1)
            result = maximise(program, objective, hint, now + (until - now) / left)
            self.is_infeasible = result.status is Status.INFEASIBLE
            if result.status is not Status.SOLVED:
                return
            values = self._read(literal for literal in self._choices.cells if result.values[literal])
            yield Step(values, result.bound)
            hint = dict(enumerate(result.values))
            # later objectives must not lower this one
            program.require_at_most(objective.times(-1), -objective.evaluate(result.values))

    def _read(self, chosen: Iterable[int]) -> dict[Cell, object]:
        return {**self._choices.fixed, **dict(self._choices.cells[literal] for literal in chosen)}
