"""Tables with several decisions, in the shapes that applications give them."""

import itertools
import random
import sqlite3
from contextlib import closing

import pytest

from rapid.declarative import DataError, Infeasible, Model, PolicyError

MEMBERS = """
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER);
INSERT INTO members VALUES ('a', 40), ('b', 40), ('c', 40);
"""
STAY = "CREATE CONSTRAINT stay AS SELECT * FROM {0} WHERE {1} = previous({1}) MAXIMIZE count(*);"
SHARDS = """
CREATE TABLE shards (shard TEXT PRIMARY KEY, load INTEGER, controllable__member TEXT REFERENCES members);
INSERT INTO shards VALUES ('s1', 1, 'a'), ('s2', 2, 'a');
"""


@pytest.fixture
def database():
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:

        def fill(*schema: str) -> sqlite3.Connection:
            connection.executescript("PRAGMA foreign_keys = ON;" + MEMBERS + "".join(schema))
            return connection

        yield fill


def test_an_objective_of_one_table_proves_nothing_for_another(database) -> None:
    db = database(
        SHARDS,
        "CREATE TABLE jobs (job TEXT PRIMARY KEY, controllable__member TEXT REFERENCES members);"
        "INSERT INTO jobs VALUES ('j1', 'a'), ('j2', 'a');",
    )
    better = "CREATE CONSTRAINT c AS SELECT * FROM jobs WHERE controllable__member = 'c' MAXIMIZE count(*)"
    plan = Model(db, STAY.format("shards", "controllable__member") + better).solve(60)
    assert [objective.value for objective in plan.objectives] == [2, 2]
    assert plan.is_optimal


GOALS = [
    "SELECT * FROM shards WHERE controllable__member = 'b' MAXIMIZE count(*)",
    "SELECT * FROM shards WHERE controllable__backup = 'c' MAXIMIZE load",
    "SELECT * FROM shards WHERE controllable__backup != controllable__member MAXIMIZE sum(load)",
    "SELECT * FROM jobs WHERE controllable__member = 'b' MAXIMIZE count(*)",
    "SELECT * FROM shards AS s JOIN jobs AS j ON s.controllable__backup = j.controllable__member "
    "MAXIMIZE count(*)",
]


@pytest.mark.parametrize("seed", range(12))
def test_a_proven_plan_is_the_best_of_all(database, seed: int) -> None:
    rng = random.Random(seed)
    schema = """
        CREATE TABLE shards (shard INTEGER PRIMARY KEY, load INTEGER,
            controllable__member TEXT REFERENCES members, controllable__backup TEXT REFERENCES members);
        CREATE TABLE jobs (job INTEGER PRIMARY KEY, controllable__member TEXT REFERENCES members);
    """
    db = database(schema)
    for number in range(2):
        row = (number, rng.randint(1, 3), rng.choice("abc"), rng.choice("abc"))
        db.execute("INSERT INTO shards VALUES (?, ?, ?, ?)", row)
    db.execute("INSERT INTO jobs VALUES (0, ?)", (rng.choice("abc"),))
    goals = rng.sample(GOALS, 2)
    stay = STAY.format("shards", "controllable__member")
    policy = stay + ";".join(f"CREATE CONSTRAINT g{at} AS {goal}" for at, goal in enumerate(goals))
    plan = Model(db, policy).solve(60)
    assert plan.is_optimal

    before = [member for (member,) in db.execute("SELECT controllable__member FROM shards ORDER BY shard")]
    best: tuple[int, ...] = ()
    for first, second, third, fourth, job in itertools.product("abc", repeat=5):
        db.execute(
            "UPDATE shards SET controllable__member = ?, controllable__backup = ? WHERE shard = 0",
            (first, third),
        )
        db.execute(
            "UPDATE shards SET controllable__member = ?, controllable__backup = ? WHERE shard = 1",
            (second, fourth),
        )
        db.execute("UPDATE jobs SET controllable__member = ?", (job,))
        worth = [(first == before[0]) + (second == before[1])]
        for goal in goals:
            query, _, value = goal.partition(" MAXIMIZE ")
            total = value if "(" in value else f"sum({value})"
            worth.append(db.execute(query.replace("*", f"coalesce({total}, 0)", 1)).fetchone()[0])
        best = max(best, tuple(worth))
    assert tuple(objective.value for objective in plan.objectives) == best


def test_rows_are_found_by_a_key_in_another_order_than_the_columns(database) -> None:
    db = database(
        "CREATE TABLE r (a TEXT, b TEXT, controllable__member TEXT REFERENCES members, PRIMARY KEY (b, a));"
        "INSERT INTO r VALUES ('x', 'y', NULL), ('y', 'x', 'a'), (NULL, 'z', NULL);"
    )
    Model(db, "CREATE CONSTRAINT c AS SELECT * FROM r CHECK controllable__member = 'b' OR b = 'x'").solve(
        60
    ).write(db)
    found = db.execute("SELECT a, b, controllable__member FROM r ORDER BY b").fetchall()
    assert found == [("y", "x", "a"), ("x", "y", "b"), (None, "z", "b")]


def test_two_rows_may_swap_values_that_are_unique(database) -> None:
    db = database(
        "CREATE TABLE r (n INTEGER PRIMARY KEY, controllable__member TEXT UNIQUE REFERENCES members);"
        "INSERT INTO r VALUES (1, 'a'), (2, 'b');"
    )
    swapped = "CASE n WHEN 1 THEN 'b' ELSE 'a' END"
    policy = f"CREATE CONSTRAINT c AS SELECT * FROM r CHECK controllable__member = {swapped}"
    Model(db, policy).solve(60).write(db)
    assert db.execute("SELECT * FROM r ORDER BY n").fetchall() == [(1, "b"), (2, "a")]


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        (
            "(s TEXT, controllable__member TEXT REFERENCES members, PRIMARY KEY (s, controllable__member))",
            "primary key",
        ),
        ("(s TEXT PRIMARY KEY, controllable__member TEXT REFERENCES members ON DELETE CASCADE)", "CASCADE"),
    ],
)
def test_a_decision_that_would_lose_its_row_is_refused(database, table: str, problem: str) -> None:
    db = database(f"CREATE TABLE r {table};")
    with pytest.raises(DataError, match=problem):
        Model(db, "CREATE CONSTRAINT c AS SELECT * FROM r CHECK controllable__member = 'a'")


def test_a_view_of_the_database_reads_decisions_by_its_columns_and_not_by_names(database) -> None:
    db = database(
        SHARDS,
        "CREATE VIEW load AS SELECT controllable__member AS m, sum(load) AS n FROM shards GROUP BY 1;"
        "CREATE VIEW big AS SELECT member, capacity AS payload FROM members WHERE capacity > 10;"
        "CREATE VIEW renamed (shard, load, place) AS SELECT * FROM shards;",
    )
    within = (
        "CREATE CONSTRAINT c AS SELECT * FROM shards CHECK controllable__member IN (SELECT member FROM big)"
    )
    assert Model(db, within).solve(60).moves == ()
    for view, column in (("renamed", "place"), ("load", "m")):
        with pytest.raises(DataError, match=f"the view {view} reads a column"):
            Model(db, f"CREATE CONSTRAINT c AS SELECT * FROM {view} CHECK {column} = 'b'")


@pytest.mark.parametrize(
    ("condition", "holds"),
    [
        ("(SELECT 'b') IN (SELECT s.controllable__member FROM shards AS s)", True),
        ("EXISTS (SELECT count(*) FROM members WHERE capacity > 99)", True),
        ("EXISTS (SELECT capacity FROM members WHERE capacity > 99)", False),
    ],
)
def test_subqueries_mean_what_they_mean_in_sqlite(database, condition: str, holds: bool) -> None:
    policy = f"CREATE CONSTRAINT c AS SELECT * FROM shards CHECK {condition} AND controllable__member != 'a'"
    if holds:
        assert {move.after for move in Model(database(SHARDS), policy).solve(60).moves} & {"b"}
    else:
        with pytest.raises(Infeasible):
            Model(database(SHARDS), policy).solve(60)


def test_a_limit_counts_before_the_check(database) -> None:
    db = database(SHARDS)
    first = "CREATE CONSTRAINT c AS SELECT * FROM members ORDER BY member LIMIT 1 CHECK member = 'a'"
    assert Model(db, first).check() == ()
    assert Model(db, first.replace("= 'a'", "= 'b'")).check() == ("c",)


def test_computed_columns_can_be_used(database) -> None:
    db = database(
        "CREATE TABLE r (n INTEGER PRIMARY KEY, twice INTEGER AS (2 * n),"
        "    controllable__member TEXT REFERENCES members);"
        "INSERT INTO r (n) VALUES (1), (2);"
    )
    wanted = "CASE twice WHEN 2 THEN 'a' ELSE 'b' END"
    policy = f"CREATE CONSTRAINT c AS SELECT * FROM r CHECK controllable__member = {wanted}"
    assert [move.after for move in Model(db, policy).solve(60).moves] == ["a", "b"]


def test_distinct_rows_have_no_condition(database) -> None:
    policy = "CREATE CONSTRAINT c AS SELECT DISTINCT capacity FROM members CHECK capacity > 1"
    with pytest.raises(PolicyError, match=r"DISTINCT .* CHECK"):
        Model(database(SHARDS), policy)
