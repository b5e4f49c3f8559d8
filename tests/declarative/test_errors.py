"""What is wrong with a policy or its tables is said, with its place."""

import pickle
import sqlite3
import tracemalloc
from collections.abc import Iterator
from contextlib import closing

import pytest

from rapid import RapidError, SettingsError
from rapid.declarative import DataError, Infeasible, Model, PolicyError, SolveTimeout, Superseded

from .policies import SCHEMA

USAGE = """CREATE CONSTRAINT usage AS
SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
"""
CAPACITY = """CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
"""


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    connection = sqlite3.connect(":memory:")
    connection.executescript(SCHEMA)
    connection.executescript("""
        INSERT INTO members VALUES ('m0', 10, 'x', 0), ('m1', 10, 'y', 0);
        INSERT INTO shards VALUES ('s0', 6, 't', 'm0'), ('s1', 6, 't', NULL);
    """)
    yield connection
    connection.close()


@pytest.mark.parametrize(
    ("policy", "at", "problem"),
    [
        ("", "", "the policy is empty"),
        ("SELECT 1", "SELECT", "expected CREATE CONSTRAINT"),
        ("CREATE CONSTRAINT c AS DELETE FROM shards", "DELETE", "expected SELECT"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards CHECK", "", "nothing follows"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards CHECK load = = 2", "=", "not valid SQL"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards CHECK tenant = 'a", "", "not closed"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shard CHECK load > 2", "shard ", "did you mean 'shards'?"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards CHECK lode > 2", "lode", "did you mean 'load'?"),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards CHECK members.zone = 'x'", "members", "in FROM"),
        (
            "CREATE CONSTRAINT c AS SELECT * FROM shards a, shards b\nCHECK load > 2",
            "load",
            "is in several tables",
        ),
        ("CREATE CONSTRAINT c AS SELECT * FROM shards, shards CHECK 1", "shards C", "two tables are called"),
        (
            "CREATE CONSTRAINT c AS SELECT 1 AS a;\nCREATE CONSTRAINT C AS SELECT 1 AS a",
            "C AS",
            "two constraints",
        ),
        (
            "CREATE CONSTRAINT c AS SELECT * FROM shards GROUP BY load CHECK sum(load) < tenant",
            "tenant",
            "neither in GROUP BY",
        ),
        (
            "CREATE CONSTRAINT c AS SELECT * FROM shards CHECK previous(load) = 2",
            "previous",
            "controllable__",
        ),
        ("CREATE CONSTRAINT c AS SELECT load + 1 FROM shards", "load", "needs a name"),
        ("CREATE CONSTRAINT c AS SELECT load, load FROM shards", "load F", "two columns"),
    ],
)
def test_a_mistake_in_a_policy_is_named_with_its_place(
    db: sqlite3.Connection, policy: str, at: str, problem: str
) -> None:
    with pytest.raises(PolicyError) as raised:
        Model(db, policy)
    assert problem in raised.value.problem
    if at:
        offset = (
            sum(len(line) + 1 for line in policy.split("\n")[: raised.value.line - 1])
            + raised.value.column
            - 1
        )
        assert policy[offset:].startswith(at), policy[offset:]


DECIDED = "SELECT * FROM shards JOIN members ON shards.controllable__member = members.member"


@pytest.mark.parametrize(
    ("policy", "named"),
    [
        (f"{DECIDED} GROUP BY members.member HAVING count(*) > 2 CHECK count(*) < 4", "HAVING"),
        (f"{DECIDED} GROUP BY members.member HAVING count(*) < 4", "HAVING"),
        (f"{DECIDED} ORDER BY load CHECK load < 4", "ORDER"),
        (f"{DECIDED} LIMIT 2 CHECK load < 4", "LIMIT"),
        ("SELECT DISTINCT * FROM shards CHECK controllable__member = 'm0'", "DISTINCT"),
        ("WITH a AS (SELECT 1) SELECT * FROM shards CHECK controllable__member = 'm0'", "WITH"),
        (
            "SELECT * FROM members RIGHT JOIN shards ON controllable__member = member CHECK load < 4",
            "RIGHT JOIN",
        ),
        (
            "SELECT * FROM members LEFT JOIN shards ON controllable__member = member, allowed CHECK load < 4",
            "must be the last join",
        ),
        (f"SELECT * FROM ({DECIDED}) CHECK load < 4", "subquery"),
        ("SELECT * FROM shards NATURAL JOIN members CHECK controllable__member = 'm0'", "NATURAL"),
        ("SELECT * FROM shards GROUP BY controllable__member CHECK avg(load) < 4", "AVG()"),
        ("SELECT * FROM shards GROUP BY controllable__member CHECK sum(DISTINCT load) < 4", "DISTINCT"),
        ("SELECT * FROM shards GROUP BY controllable__member CHECK abs(sum(load)) < 4", "ABS()"),
        ("SELECT * FROM shards GROUP BY controllable__member CHECK 4 / sum(load) < 4", "divisor"),
        (
            "SELECT 1 FROM members CHECK (SELECT max(load) FROM shards WHERE controllable__member = zone)",
            "aggregate in a subquery",
        ),
        ("SELECT sum(load) OVER (PARTITION BY controllable__member) AS load FROM shards", "WINDOW"),
        (f"{DECIDED} GROUP BY 1 CHECK count(*) < 4", "not its number"),
        (f"{DECIDED} GROUP BY zone COLLATE NOCASE CHECK count(*) < 4", "COLLATE"),
        (f"{DECIDED} CHECK count(DISTINCT zone COLLATE NOCASE) < 4", "COLLATE"),
        (f"{DECIDED} GROUP BY zone CHECK all_different(load, zone)", "all_different() takes one value"),
        (f"{DECIDED} CHECK all_equal()", "all_equal() takes one value"),
        (f"{DECIDED} GROUP BY zone CHECK count() < 4", "count(*)"),
        (f"{DECIDED} GROUP BY zone CHECK sum(sum(load)) < 4", "misuse of aggregate"),
        (f"{DECIDED} GROUP BY zone CHECK sum(load) < :most", "binding"),
        (f"{DECIDED} CHECK region(zone) = 'a'", "no such function"),
        ("SELECT * FROM members CHECK region(zone) = 'a'", "no such function"),
        ("SELECT region(zone) AS region FROM members", "no such function"),
        ("SELECT * FROM sqlite_master CHECK name = 'a'", "no table 'sqlite_master'"),
    ],
)
def test_what_is_not_supported_is_refused_by_name(db: sqlite3.Connection, policy: str, named: str) -> None:
    with pytest.raises(PolicyError) as raised:
        Model(db, f"CREATE CONSTRAINT c AS {policy}")
    assert named in raised.value.problem
    assert raised.value.constraint == "c"
    assert raised.value.line == 1


@pytest.mark.parametrize("quotient", ["count(*) / 2.0", "sum(1.0 * load) / 2", "max(load) * 1.0 / 4"])
def test_a_quotient_that_is_not_rounded_is_refused(db: sqlite3.Connection, quotient: str) -> None:
    model = Model(db, f"CREATE CONSTRAINT c AS {DECIDED} GROUP BY member CHECK {quotient} <= 1")
    with pytest.raises(PolicyError, match="multiply the other side instead"):
        model.solve(60)


def test_a_decision_needs_a_foreign_key_and_its_table_a_primary_key(db: sqlite3.Connection) -> None:
    db.execute("CREATE TABLE loose (name TEXT PRIMARY KEY, controllable__member TEXT)")
    db.execute("CREATE TABLE nameless (controllable__member TEXT REFERENCES members)")
    with pytest.raises(DataError, match="loose.controllable__member has no foreign key"):
        Model(db, "CREATE CONSTRAINT c AS SELECT * FROM loose CHECK 1")
    with pytest.raises(DataError, match="nameless has no primary key"):
        Model(db, "CREATE CONSTRAINT c AS SELECT * FROM nameless CHECK 1")


@pytest.mark.parametrize(
    ("reference", "problem"),
    [
        ("FOREIGN KEY (zone, controllable__m) REFERENCES m (zone, name)", "no foreign key"),
        ("FOREIGN KEY (controllable__m) REFERENCES nowhere (name)", "nowhere.name, which does not exist"),
        ("FOREIGN KEY (controllable__m) REFERENCES m (other)", "m.other, which does not exist"),
        ("FOREIGN KEY (controllable__m) REFERENCES m", "no primary key of one column"),
    ],
)
def test_a_foreign_key_names_the_values_of_one_decision(
    db: sqlite3.Connection, reference: str, problem: str
) -> None:
    db.execute("CREATE TABLE m (zone TEXT, name TEXT, PRIMARY KEY (zone, name))")
    db.execute(f"CREATE TABLE s (name TEXT PRIMARY KEY, zone TEXT, controllable__m TEXT, {reference})")
    with pytest.raises(DataError, match=problem):
        Model(db, "CREATE CONSTRAINT c AS SELECT * FROM s CHECK 1")


def test_a_view_of_the_database_cannot_read_decisions(db: sqlite3.Connection) -> None:
    # it would show where everything was before
    db.execute("CREATE VIEW busy AS SELECT controllable__member AS member, load FROM shards")
    db.execute("CREATE VIEW loads AS SELECT member, sum(load) AS load FROM busy GROUP BY member")
    for name in ("busy", "loads"):
        with pytest.raises(DataError, match=f"view {name} .*decided"):
            Model(db, f"CREATE CONSTRAINT c AS SELECT * FROM {name} CHECK load < 7")


@pytest.mark.parametrize("value", [0.5, "many"])
def test_what_cannot_be_added_up_is_bad_data(db: sqlite3.Connection, value: object) -> None:
    db.execute("UPDATE shards SET load = ?", (value,))
    with pytest.raises(DataError, match=f"usage: {value!r} is not a"):
        Model(db, USAGE + "CREATE CONSTRAINT c AS SELECT * FROM usage CHECK load < 9").solve(60)


@pytest.mark.parametrize("load", [2**60, 2**62 - 1])
def test_numbers_that_are_too_large_to_add_up_are_bad_data(db: sqlite3.Connection, load: int) -> None:
    db.execute("UPDATE shards SET load = ?", (load,))
    with pytest.raises(DataError, match=r"c: .*too large"):
        Model(db, USAGE + "CREATE CONSTRAINT c AS SELECT * FROM usage MAXIMIZE -max(load)").solve(60)
    with pytest.raises(DataError, match="c: "):
        Model(db, f"CREATE CONSTRAINT c AS {DECIDED} GROUP BY zone CHECK sum(load) * sum(load) > 0").solve(60)


def test_what_sqlite_cannot_calculate_is_bad_data(db: sqlite3.Connection) -> None:
    model = Model(db, f"CREATE CONSTRAINT c AS {DECIDED} CHECK json_extract(tenant, '$') = 1")
    for call in (model.solve, model.check):
        with pytest.raises(DataError, match="c: malformed JSON"):
            call()


def test_a_contradiction_names_the_constraints_that_take_part(db: sqlite3.Connection) -> None:
    policy = """
        CREATE CONSTRAINT light AS SELECT * FROM shards CHECK load < 10;
        CREATE CONSTRAINT capacity AS
        SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
        GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
        CREATE CONSTRAINT together AS SELECT * FROM shards CHECK all_equal(controllable__member)
    """
    with pytest.raises(Infeasible) as raised:
        Model(db, policy).solve(60)
    assert raised.value.constraints == ("capacity", "together")
    assert raised.value.is_minimal
    assert "capacity, together" in str(raised.value)


def test_without_time_there_is_no_plan_and_no_contradiction(db: sqlite3.Connection) -> None:
    # only 5 + 4 and 3 + 3 + 3 fit, and no greedy program finds that
    db.executescript("UPDATE members SET capacity = 9; DELETE FROM shards")
    loads = enumerate((5, 3, 3, 3, 4))
    db.executemany("INSERT INTO shards VALUES (?, ?, NULL, NULL)", [(f"s{at}", load) for at, load in loads])
    model = Model(db, CAPACITY)
    with pytest.raises(SolveTimeout):
        model.solve(deadline=0)
    with pytest.raises(SettingsError, match="deadline"):
        model.solve(deadline=float("nan"))
    assert len(model.solve(60).moves) == 5


@pytest.mark.parametrize(
    "error",
    [PolicyError("wrong", 2, 3, "c"), Infeasible(("a", "b"), True), SolveTimeout("late"), Superseded("old")],
)
def test_errors_can_be_pickled(error: RapidError) -> None:
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_a_policy_file_past_the_limit_is_refused_without_reading_it_all(tmp_path):
    with (path := tmp_path / "policy.sql").open("wb") as file:
        file.truncate(100 << 20)
    tracemalloc.start()
    try:
        with closing(sqlite3.connect(":memory:")) as db, pytest.raises(PolicyError, match="16 MiB"):
            Model(db, path)
        assert tracemalloc.get_traced_memory()[1] < 50 << 20
    finally:
        tracemalloc.stop()
