"""The example policies, each alone and any of them together, against trying every placement."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.repo.docs.blocks import ROOT

from .test_oracle import agrees

EXAMPLE = (ROOT / "examples/placement/policies.sql").read_text(encoding="utf-8")
SCHEMA, *POLICIES = [part[part.index("CREATE") :].rstrip(";\n") for part in EXAMPLE.split("\n\n")[1:]]
MEMBER, TENANT = st.sampled_from(["m0", "m1", "m2"]), st.sampled_from("tu")
Rows = list[tuple[object, ...]]
MEMBERS: st.SearchStrategy[Rows] = st.lists(
    st.tuples(MEMBER, st.integers(3, 15), st.sampled_from("xy"), st.sampled_from(["no", "no", "yes"])),
    min_size=1,
    max_size=3,
    unique_by=lambda row: row[0],
)
SHARDS: st.SearchStrategy[Rows] = st.lists(
    st.tuples(
        st.sampled_from(["s0", "s1", "s2", "s3"]),
        st.integers(1, 6),
        TENANT,
        st.sampled_from(["leader", "follower"]),
        st.sampled_from([None, None, "m0", "m1"]),
        st.one_of(MEMBER, st.none()),
    ),
    max_size=4,
    unique_by=lambda row: row[0],
)


def database(members: Rows, shards: Rows) -> sqlite3.Connection:
    db = sqlite3.connect(":memory:")
    db.executescript(SCHEMA)
    db.executemany("INSERT INTO members VALUES (?, ?, ?, ?)", members)
    db.executemany("INSERT INTO shards VALUES (?, ?, ?, ?, ?, ?)", shards)
    return db


def test_the_example_has_the_policies() -> None:
    assert len(POLICIES) == 9


@pytest.mark.first_case
@pytest.mark.parametrize("policy", POLICIES, ids=lambda text: text.split()[2])
def test_an_example_policy_is_solved_as_by_trying_everything(policy: str) -> None:
    @given(MEMBERS, SHARDS)
    @settings(max_examples=10, deadline=None, suppress_health_check=list(HealthCheck))
    def solve(members: Rows, shards: Rows) -> None:
        with closing(database(members, shards)) as db, closing(database(members, shards)) as tried:
            agrees(db, tried, policy)

    solve()


@pytest.mark.slow
@given(MEMBERS, SHARDS, st.permutations(range(9)), st.integers(2, 9))
@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))
def test_example_policies_can_be_combined(members: Rows, shards: Rows, order: list[int], count: int) -> None:
    with closing(database(members, shards)) as db, closing(database(members, shards)) as tried:
        agrees(db, tried, ";\n".join(POLICIES[at] for at in order[:count]))
