"""The solver gets a program that allows the placements of the policy, each with its worth, and no others."""

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from time import monotonic

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from ortools.sat.python import cp_model_helper as sat

from rapid.declarative import Model
from rapid.declarative.connections import adapt
from rapid.declarative.program import Linear
from rapid.declarative.scope import Scope
from rapid.declarative.search import Search
from rapid.declarative.solver import encode
from rapid.declarative.tables import Snapshot
from rapid.declarative.worker import build_model

from .oracle import Oracle, Placement
from .policies import Tables, policies, tables
from .test_oracle import database, fill


class Placements(sat.SolutionCallback):
    """Collects the placements that a program allows."""

    def __init__(self, scope: Scope) -> None:
        super().__init__()
        self._scope = scope
        self.found: set[Placement] = set()

    def OnSolutionCallback(self) -> None:  # noqa: N802 - OR-tools names it
        scope, values = self._scope, list(self.Response().solution)
        placed = scope._read(literal for literal in scope._choices.cells if values[literal])
        worth = tuple(objective.evaluate(values) for objective in scope._objectives)
        self.found.add(Placement(tuple(placed[cell] for cell in sorted(placed)), worth))


def allowed(scope: Scope) -> set[Placement]:
    """The placements that the program allows."""
    if scope.is_infeasible:
        return set()
    solver, parameters, placements = sat.SolveWrapper(), sat.SatParameters(), Placements(scope)
    parameters.enumerate_all_solutions = True
    parameters.num_workers = 1
    solver.set_parameters(parameters)
    solver.add_solution_callback(placements)
    response = solver.solve(build_model(encode(scope._program, Linear(), {})))
    assert response.status.name in ("OPTIMAL", "INFEASIBLE")
    return placements.found


def agrees(db: sqlite3.Connection, model: Model, placements: set[Placement]) -> None:
    """Compare the program for all decisions, and what the solver makes of it, with these placements."""
    relations = model._tables.values()
    snapshot = Snapshot(adapt(db), relations)
    with closing(snapshot.db):
        scope = Search(snapshot, relations, model._statements, monotonic())._scope(None)
        assert allowed(scope) == placements
        steps = list(scope.solve(None, (), monotonic() + 60))
        assert bool(steps) == bool(placements)
        if placements:
            best = max(placement.worth for placement in placements)
            assert tuple(step.bound for step in steps)[: len(best)] == best
            values = tuple(value for _, value in sorted(steps[-1].values.items()))
            assert Placement(values, best) in placements


def check(policy: str, states: Sequence[Tables]) -> None:
    """Translate a policy once, as that takes longer than all else, and apply it to several states."""
    with closing(database(states[0])) as db:
        model = Model(db, policy)
        for rows in states:
            fill(db, rows)
            with closing(database(rows)) as tried:
                agrees(db, model, set(Oracle(tried, policy).placements()))


STATES = st.lists(tables(), min_size=5, max_size=5)


@pytest.mark.slow
@given(policy=policies(), states=STATES)
@settings(suppress_health_check=list(HealthCheck))
def test_the_program_allows_what_the_policy_does(policy: str, states: list[Tables]) -> None:
    check(policy, states)
