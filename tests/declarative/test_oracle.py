"""Plans equal what trying everything finds, for random policies and tables."""

import sqlite3
from contextlib import closing
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rapid.declarative import Infeasible, Model, search

from .oracle import Oracle
from .policies import SCHEMA, Tables, policies, tables


def database(rows: Tables) -> sqlite3.Connection:
    db = sqlite3.connect(":memory:", isolation_level=None)
    db.executescript(SCHEMA)
    fill(db, rows)
    return db


def fill(db: sqlite3.Connection, rows: Tables) -> None:
    """Replace what the tables have."""
    for table, own in rows._asdict().items():
        db.execute(f"DELETE FROM {table}")
        for row in own:
            db.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)


def agrees(db: sqlite3.Connection, tried: sqlite3.Connection, policy: str) -> None:
    """Solve a policy in one database, and try everything in an equal one."""
    contradiction: Infeasible | None = None
    try:
        plan = Model(db, policy).solve(deadline=20.0)
    except Infeasible as infeasible:
        contradiction = infeasible
    if contradiction is not None:
        assert contradiction.is_minimal
        contradicting = set(contradiction.constraints)
        every = set(Oracle(tried, policy).names)
        assert Oracle(tried, policy, without=every - contradicting).best() is None
        for name in contradicting:
            assert Oracle(tried, policy, without={name, *(every - contradicting)}).best() is not None, name
        return
    oracle = Oracle(tried, policy)
    before = oracle.values(db)
    assert tuple(objective.value for objective in plan.objectives) == oracle.best()
    assert plan.is_optimal, plan
    plan.write(db)
    after = oracle.values(db)
    assert after in [placement.values for placement in oracle.placements()]
    assert [move.reason.replace("node", "member") for move in plan.moves] == oracle.reasons(before, after)


def check(rows: Tables, policy: str, choices: int) -> None:
    """Solve with the limit of choices up to which everything is decided at once."""
    with (
        closing(database(rows)) as db,
        closing(database(rows)) as tried,
        patch.object(search, "SMALL", choices),
        patch.object(search, "FIRST", choices),
    ):
        agrees(db, tried, policy)


LIMITS = st.sampled_from([search.SMALL, 3])


@pytest.mark.slow
@given(rows=tables(), policy=policies(), choices=LIMITS)
@settings(suppress_health_check=list(HealthCheck))
def test_a_plan_is_the_best_of_all_placements(rows: Tables, policy: str, choices: int) -> None:
    check(rows, policy, choices)
