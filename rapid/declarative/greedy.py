"""Places one item after another, largest first, where it fits and costs least.

The algorithm never backtracks, so it is fast but can miss plans in tight clusters. Its plan is the solver's
starting point, and the result when there is no time for a better one.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from rapid.declarative.choices import Choices
from rapid.declarative.judge import Cell, Judge
from rapid.declarative.program import TRUE, Linear, Program, Sum


class _Limits:
    """Tracks how much room each linear constraint has left while items are placed greedily."""

    def __init__(self, limits: Iterable[tuple[Mapping[int, int], float]]) -> None:
        self.room: list[float] = []
        self.size: list[float] = []
        self.of: dict[int, list[tuple[int, int]]] = {}
        """For each literal, the limits that contain it and its coefficient in each."""
        self._has_minimum = False
        for terms, limit in limits:
            self.add(terms, limit)

    def add(self, terms: Mapping[int, int], limit: float) -> None:
        at = len(self.room)
        self.room.append(limit)
        self._has_minimum = self._has_minimum or limit < 0
        # a limit with unit coefficients says nothing about an item's size
        self.size.append(max(abs(limit), 1) if max(terms.values(), default=0) > 1 else float("inf"))
        for variable, factor in terms.items():
            self.of.setdefault(variable, []).append((at, factor))

    def fits(self, literal: int) -> bool:
        room = self.room
        for at, factor in self.of.get(literal, ()):  # noqa: SIM110 - all() takes three times as long
            if factor > 0 and factor > room[at]:
                return False
        return True

    def needed(self, literals: list[int]) -> list[int]:
        """Return those candidate placements that help to meet a constraint's unmet minimum."""
        if not self._has_minimum:
            return []
        room = self.room
        return [n for n in literals if any(factor < 0 and room[at] < 0 for at, factor in self.of.get(n, ()))]

    def share(self, literals: Iterable[int]) -> float:
        """Return an item's size: the smallest fraction of a capacity that any of its choices would use."""
        of, size = self.of, self.size
        return min(max([factor / size[at] for at, factor in of.get(n, ())], default=0.0) for n in literals)

    def left(self, literal: int) -> float:
        """Return the room that a candidate placement would leave in the tightest constraint on it."""
        sums = [(at, factor) for at, factor in self.of.get(literal, ()) if factor > 0]
        # limits on counts decide only where there is no limit on sizes
        sums = [(at, factor) for at, factor in sums if self.size[at] < float("inf")] or sums
        return min((self.room[at] - factor for at, factor in sums), default=0.0)

    def take(self, literal: int) -> None:
        for at, factor in self.of.get(literal, ()):
            self.room[at] -= factor


def place(
    program: Program,
    choices: Choices,
    objectives: Sequence[Linear],
    staying: Mapping[Cell, object],
) -> list[int]:
    """Choose a value greedily for each open decision that fits somewhere; return the chosen literals.

    It considers limits on sums and nothing else: the result must be checked.

    Args:
        program: The constraints.
        choices: The open decisions.
        objectives: In order of priority. Without any, each choice leaves as much slack as possible.
        staying: Values that are kept, if they fit together, before all else is placed.
    """
    limits = _Limits([(linear.terms, limit) for linear, limit, when in program.limits if when == TRUE])
    for clause in program.clauses:
        program.check_time()
        # auxiliary variables count as false, so a clause matters only if choices alone can violate it
        excluded = [-literal for literal in clause if literal < 0]
        if excluded and all(variable in choices.cells for variable in excluded):
            limits.add({abs(literal): -1 if literal > 0 else 1 for literal in clause}, len(excluded) - 1)
    worth = [_Worth(program, objective) for objective in objectives]
    chosen = []
    kept = {
        cell: [n for n in own if cell in staying and choices.cells[n][1] == staying[cell]]
        for cell, own in choices.of.items()
    }

    def rank(cell: Cell) -> tuple[object, ...]:
        program.check_time()
        own = choices.of[cell]
        # break ties by the item's weight in the objectives
        return not kept[cell], -limits.share(own), [-each.size(own[0]) for each in worth], own[0]

    for cell in sorted(choices.of, key=rank):
        program.check_time()
        own = choices.of[cell]
        fitting = [literal for literal in kept[cell] or own if limits.fits(literal)]
        if not fitting:
            continue
        fitting = limits.needed(fitting) or fitting
        for each in worth:
            fitting = each.best(fitting)
        best = fitting[0] if objectives else max(fitting, key=limits.left)
        limits.take(best)
        for each in worth:
            each.take(best)
        chosen.append(best)
    return chosen


class _Worth:
    """Estimates how much each candidate placement of an item adds to a policy's objective."""

    def __init__(self, program: Program, objective: Linear) -> None:
        while not program.conditional.keys().isdisjoint(objective.terms):
            # assume that conditions hold: they mostly state that a group is not empty
            inner = Sum()
            for variable, factor in objective.terms.items():
                inner.add(program.conditional.get(variable, Linear({variable: 1})), factor)
            objective = inner.linear()
        self._factors = objective.terms
        self._sums: dict[int, list[Any]] = {}
        """For each literal, the sums under a ``max`` or ``min`` that contain it, and its coefficient."""
        for variable, factor in objective.terms.items():
            for linear in program.maxima.get(variable, []):
                total = [linear.constant * factor]
                for literal, part in linear.terms.items():
                    self._sums.setdefault(literal, []).append((total, part * factor))

    def size(self, literal: int) -> int:
        """Return a choice's largest absolute coefficient in the sums under the objective's max or min."""
        return max([abs(part) for _, part in self._sums.get(literal, ())], default=0)

    def best(self, literals: list[int]) -> list[int]:
        """Return those of the candidate choices that are estimated to improve the objective most."""
        if self._factors.keys().isdisjoint(literals) and self._sums.keys().isdisjoint(literals):
            return literals
        worths = [self._of(literal) for literal in literals]
        most = max(worths)
        return [literal for literal, worth in zip(literals, worths, strict=True) if worth == most]

    def _of(self, literal: int) -> float:
        sums = self._sums.get(literal)
        # a negative part belongs where it hurts least, a positive one on the sum that is lowest
        least = min([total[0] + part if part < 0 else -total[0] for total, part in sums]) if sums else 0
        return self._factors.get(literal, 0) + least

    def take(self, literal: int) -> None:
        for total, part in self._sums.get(literal, ()):
            total[0] += part


def place_each(judge: Judge, values: Mapping[Cell, Sequence[object]]) -> dict[Cell, object]:
    """Choose a value for each decision in turn, by asking SQLite about each candidate.

    The candidate that violates the fewest constraints wins, and the objectives break ties. Later decisions
    are NULL meanwhile. This handles any constraint, but reads all tables for each candidate.
    """
    placed: dict[Cell, object] = dict.fromkeys(values)

    def rate(cell: Cell, value: object) -> tuple[int, tuple[float, ...]]:
        judge.place({**placed, cell: value})
        return -sum(1 for _ in judge.violated()), judge.worths()

    for cell, own in values.items():
        placed[cell] = max(own, key=lambda value: rate(cell, value))
    return placed
