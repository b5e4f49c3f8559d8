"""Text in a numeric column is refused only in the rows that a policy calculates with."""

import sqlite3
from contextlib import closing

import pytest

from rapid.declarative import DataError, Model

TABLES = """
CREATE TABLE zones (zone TEXT PRIMARY KEY, limited INTEGER);
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER, zone TEXT);
CREATE TABLE shards (shard TEXT PRIMARY KEY, load INTEGER, controllable__member TEXT REFERENCES members);
INSERT INTO zones VALUES ('a', 1), ('b', 0);
INSERT INTO members VALUES ('unlimited', '', 'b'), ('small', 10, 'a');
INSERT INTO shards VALUES ('s1', 10, NULL), ('s2', 10, NULL), ('s3', 30, NULL);
"""
JOINED = "FROM shards JOIN members ON controllable__member = members.member"
SUMS = "GROUP BY members.member CHECK sum(load) <= capacity"
USED = f"SELECT members.member, zone, capacity, sum(load) AS used {JOINED}"
POLICIES = {
    "where": f"SELECT * {JOINED} WHERE capacity != '' {SUMS}",
    "typeof": f"SELECT * {JOINED} WHERE typeof(capacity) != 'text' OR zone = 'a' {SUMS}",
    "another column": f"SELECT * {JOINED} WHERE zone = 'a' {SUMS}",
    "on": f"SELECT * {JOINED} AND capacity != '' {SUMS}",
    "beside a comparison": f"SELECT * {JOINED} WHERE capacity != '' AND capacity < 99 {SUMS}",
    "join": f"SELECT * {JOINED} JOIN zones ON zones.zone = members.zone WHERE limited = 1 {SUMS}",
    "subquery": f"SELECT * {JOINED} WHERE zone IN (SELECT zone FROM zones WHERE limited) {SUMS}",
    "or": f"SELECT * {JOINED} CHECK capacity = '' OR load <= capacity",
    "case": f"SELECT * {JOINED} CHECK load <= CASE WHEN capacity = '' THEN 99 ELSE capacity + 0 END",
    "view": "SELECT * FROM members WHERE capacity != ''; CREATE CONSTRAINT d AS SELECT * FROM shards "
    "JOIN c ON controllable__member = c.member CHECK load <= capacity",
    "in a view with decisions": f"{USED} WHERE capacity != '' GROUP BY members.member; "
    "CREATE CONSTRAINT d AS SELECT * FROM c CHECK used <= capacity",
    "on a view with decisions": f"{USED} GROUP BY members.member; "
    "CREATE CONSTRAINT d AS SELECT * FROM c WHERE zone = 'a' CHECK used <= capacity",
    "left join": "SELECT * FROM members LEFT JOIN shards ON controllable__member = members.member "
    "WHERE capacity != '' GROUP BY members.member CHECK coalesce(sum(load), 0) <= capacity",
}


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        db.executescript(TABLES)
        yield db


@pytest.mark.parametrize("policy", POLICIES.values(), ids=POLICIES)
def test_text_is_refused_only_in_a_row_that_is_not_excluded(policy, db):
    model = Model(db, f"CREATE CONSTRAINT c AS {policy}")
    plan = model.solve(deadline=30)
    assert {move.key: move.after for move in plan.moves}["s3",] == "unlimited"
    plan.write(db)
    assert model.check() == ()
    db.execute("INSERT INTO members VALUES ('typed', '40G', 'a')")
    with pytest.raises(DataError, match=r"'40G' .*members\.capacity .*'typed'"):
        model.check()


@pytest.mark.parametrize(
    "where", ["capacity < 99", "capacity < 99 AND capacity + 0 > 5", "controllable__member != 'small'"]
)
def test_neither_the_text_itself_nor_a_decision_excludes_a_row(where, db):
    with pytest.raises(DataError, match="'' is not a number"):
        Model(db, f"CREATE CONSTRAINT c AS SELECT * {JOINED} WHERE {where} {SUMS}").check()
