"""Errors in policies, in their data, and in solving."""

from typing import override

from rapid.errors import RapidError


class PolicyError(RapidError, ValueError):
    """A policy is invalid: it has a syntax error, an unknown name or an unsupported construct."""

    def __init__(self, problem: str, line: int, column: int, constraint: str = "") -> None:
        of = f" ({constraint})" if constraint else ""
        super().__init__(f"line {line}, column {column}{of}: {problem}")
        self.problem = problem
        """What is wrong, and what to write instead."""
        self.line = line
        """The line in the policy, from 1."""
        self.column = column
        """The column in that line, from 1."""
        self.constraint = constraint
        """The name of the constraint; empty if the error is outside of one."""

    @override
    def __reduce__(self) -> tuple[type[PolicyError], tuple[str, int, int, str], dict[str, object]]:
        # keeps the attributes when the error is pickled
        return type(self), (self.problem, self.line, self.column, self.constraint), vars(self)


class DataError(RapidError, ValueError):
    """The tables have a schema or values that the policy cannot use. Nothing was changed."""


class Infeasible(RapidError):
    """No plan satisfies all constraints. The current placement is unchanged."""

    def __init__(self, constraints: tuple[str, ...], is_minimal: bool, cause: str = "") -> None:
        names = ", ".join(constraints) or "the foreign keys"
        some = "" if is_minimal else "some of "
        super().__init__(
            f"no plan exists: {cause}"
            if cause
            else f"no plan satisfies {some}these constraints together: {names}; "
            "relax one of them, or add capacity"
        )
        self._cause = cause
        self.constraints = constraints
        """The names of the constraints that contradict each other, in the order of the policy."""
        self.is_minimal = is_minimal
        """Whether dropping any one of them allows a plan. It is False if time ran out before that was known.
        """

    @override
    def __reduce__(self) -> tuple[type[Infeasible], tuple[tuple[str, ...], bool, str], dict[str, object]]:
        return type(self), (self.constraints, self.is_minimal, self._cause), vars(self)


class SolveTimeout(RapidError, TimeoutError):
    """No plan was found before the deadline, though one may exist. The current placement is unchanged."""


class Superseded(RapidError):
    """A newer leader has written, or the token belongs to another cluster. Nothing was changed."""
