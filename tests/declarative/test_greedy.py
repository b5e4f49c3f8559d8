"""A plan is at least as good as that of a greedy program, however little time there is."""

from contextlib import closing
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rapid.declarative import Model, SolveTimeout, search

from .oracle import Oracle, Worth
from .policies import Tables, policies, tables
from .test_oracle import database


def greedy(oracle: Oracle, values: list[object]) -> Worth | None:
    """Keep each value that there is, and give every other decision in turn what is the best until then."""
    for at, decision in enumerate(oracle.decisions):
        if values[at] not in decision.values:
            values[at] = None
    for at, decision in enumerate(oracle.decisions):
        if values[at] is None:
            ratings = [oracle.rate((*values[:at], value, *values[at + 1 :])) for value in decision.values]
            values[at] = decision.values[ratings.index(max(ratings))]
    violated, worth = oracle.rate(tuple(values))
    return None if violated else worth


@pytest.mark.slow
@given(rows=tables(), policy=policies())
@settings(max_examples=100, deadline=None, suppress_health_check=list(HealthCheck))
def test_a_plan_without_time_is_as_good_as_a_greedy_one(rows: Tables, policy: str) -> None:
    with closing(database(rows)) as db, closing(database(rows)) as tried:
        oracle = Oracle(tried, policy)
        worth = greedy(oracle, list(oracle.values(db)))
        if worth is not None:
            plan = Model(db, policy).solve(deadline=1e-9)
            assert tuple(objective.value for objective in plan.objectives) >= worth


CAPACITY = """
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards WHERE controllable__member = previous(controllable__member) MAXIMIZE count(*);
"""


def fits(loads: list[int], capacities: list[int]) -> bool:
    """Whether they fit, if the largest ones are placed first, each where most is left."""
    room = list(capacities)
    for load in sorted(loads, reverse=True):
        room[room.index(max(room))] -= load
    return min(room) >= 0


@pytest.mark.slow
@given(
    loads=st.lists(st.integers(5, 9), min_size=20, max_size=40),
    capacities=st.lists(st.integers(5, 50), min_size=10, max_size=20),
)
@settings(max_examples=25, deadline=None, suppress_health_check=list(HealthCheck))
def test_a_plan_without_time_is_found_among_all_values(loads: list[int], capacities: list[int]) -> None:
    members: list[tuple[object, ...]] = [
        (f"m{at}", capacity, None, 0) for at, capacity in enumerate(capacities)
    ]
    shards: list[tuple[object, ...]] = [(f"s{at}", load, None, None) for at, load in enumerate(loads)]
    # a program with few values for each decision comes first
    few = patch.multiple(search, SMALL=60, FIRST=60)
    with closing(database(Tables(members, shards, []))) as db, few:
        try:
            plan = Model(db, CAPACITY).solve(deadline=1e-9)
        except SolveTimeout:
            assert not fits(loads, capacities)
        else:
            assert len(plan.moves) == len(loads)


BALANCE = """
CREATE CONSTRAINT usage AS SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
CREATE CONSTRAINT balance AS SELECT * FROM usage MAXIMIZE -max(load);
"""


@given(loads=st.lists(st.integers(1, 50), min_size=20, max_size=40), count=st.integers(6, 12))
@settings(max_examples=25, deadline=None, suppress_health_check=list(HealthCheck))
def test_a_plan_without_time_balances_as_well_as_a_greedy_one(loads: list[int], count: int) -> None:
    busy = [0] * count
    for load in sorted(loads, reverse=True):
        busy[busy.index(min(busy))] += load
    members: list[tuple[object, ...]] = [(f"m{at}", None, None, 0) for at in range(count)]
    shards: list[tuple[object, ...]] = [(f"s{at}", load, None, None) for at, load in enumerate(loads)]
    with closing(database(Tables(members, shards, []))) as db:
        (balance,) = Model(db, BALANCE).solve(deadline=1e-9).objectives
    assert balance.value >= -max(busy)
