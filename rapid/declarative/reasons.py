"""Explains each move of a plan, and undoes unnecessary moves."""

from collections.abc import Callable, Collection, Mapping

from rapid.declarative.database import PREFIX
from rapid.declarative.judge import Cell, Found, Judge


class Reasons:
    """Finds the reason for each move of a plan, and undoes the moves that have none.

    A move needs no further reason if the old value is NULL or no longer exists. Any other move is undone as a
    trial. Its reason is the first constraint that is then violated, or else the first objective that drops.
    """

    def __init__(
        self, judge: Judge, before: Mapping[Cell, object], gone: Collection[Cell], plan: Found
    ) -> None:
        self._judge = judge
        self._before = before
        self._gone = gone
        self._reasons: dict[Cell, str] = {}
        self.plan = plan
        """The plan without the moves that were undone."""

    def of(self, cell: Cell) -> str:
        """Return why the plan changes a decision, as text; empty if the reason was not found in time."""
        if cell not in self._gone:
            return self._reasons.get(cell, "")
        what = cell[1][len(PREFIX) :].replace("_", " ")
        return f"it had no {what}" if self._before[cell] is None else f"its {what} is gone"

    def find(self, is_over: Callable[[], bool]) -> None:
        """Find the reasons, and undo each move without which the plan is as good."""
        while unknown := self.plan.values.keys() - self._gone - self._reasons.keys():
            for cell in sorted(unknown):
                if is_over():
                    return
                others = {one: value for one, value in self.plan.values.items() if one != cell}
                self._judge.place(others)
                reason = self._find_regression()
                if reason is None:
                    self.plan = Found(others, self._judge.worths())
                    # the reasons so far assumed the move that is now undone
                    self._reasons.clear()
                else:
                    self._reasons[cell] = reason

    def _find_regression(self) -> str | None:
        """Return why the values under trial are worse than the solver's plan; None if they are not."""
        for constraint in self._judge.violated():
            return f"staying would violate {constraint.name}"
        for objective, planned in zip(self._judge.objectives, self.plan.worth, strict=True):
            worth = self._judge.worth(objective)
            if worth != planned:
                return f"it improves {objective.name}" if worth < planned else None
        return None
