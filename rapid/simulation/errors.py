"""The errors of the simulator."""

from typing import override

from rapid.errors import RapidError


class ScenarioError(RapidError, ValueError):
    """An argument is out of range, or asks for something impossible. The world is unchanged."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(f"{field}: {problem}")
        self.field = field
        """The name of the argument."""
        self._problem = problem

    @override
    def __reduce__(self) -> tuple[type[ScenarioError], tuple[str, str], dict[str, object]]:
        return type(self), (self.field, self._problem), vars(self)


class InvariantViolation(RapidError, AssertionError):
    """The protocol violated an invariant. The same scenario with the same seed reproduces it.

    The world stays as it was at that moment.
    """

    def __init__(self, invariant: str, problem: str, seed: int, at: float, trace: list[str]) -> None:
        super().__init__(f"seed {seed}, {at:.6f} s: {invariant}: {problem}")
        self.invariant = invariant
        """The name of the invariant."""
        self.problem = problem
        """A description of the violation."""
        self.seed = seed
        """The seed of the world."""
        self.at = at
        """The virtual time, in seconds."""
        self.trace = trace
        """The last events, each a line of text."""

    @override
    def __reduce__(
        self,
    ) -> tuple[type[InvariantViolation], tuple[str, str, int, float, list[str]], dict[str, object]]:
        # keeps all fields when a worker process returns the error
        return type(self), (self.invariant, self.problem, self.seed, self.at, self.trace), vars(self)
