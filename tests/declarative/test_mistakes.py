"""Ordinary mistakes in policies, tables and metadata are accepted or named, never misread."""

import asyncio
import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from rapid import SettingsError, StateError
from rapid._tools.agent.placement_file import read_placement
from rapid.declarative import DataError, Infeasible, Model, Placed, Placement, PolicyError, placed

from .policies import CAPACITY, SCHEMA, Tables
from .test_oracle import database
from .test_placement import member, view

JOINED = "FROM shards JOIN members ON controllable__member = member"
COUNTS = """CREATE CONSTRAINT counts AS SELECT count(shard) AS n, coalesce(sum(load), 0) AS load
FROM members LEFT JOIN shards ON controllable__member = member GROUP BY member;
CREATE CONSTRAINT even AS SELECT * FROM counts """


def tables(capacities, loads, place=None):
    members = [(f"m{n}", capacity, "7", 0) for n, capacity in enumerate(capacities)]
    return closing(database(Tables(members, [(f"s{n}", x, "1,000", place) for n, x in enumerate(loads)], [])))


@pytest.mark.parametrize("place", [None, "m0"])
@pytest.mark.parametrize(
    ("capacity", "load", "policy", "named"),
    [
        ("40G", 30, CAPACITY, "'40G' is not a number, in members.capacity of row 'm0'"),
        (40, "1,000", CAPACITY, "'1,000' is not a number, in shards.load of row 's0'"),
        (40, "", CAPACITY, "shards.load"),
        (b"40", 1, CAPACITY, "members.capacity"),
        ("n/a", 1, f"CREATE CONSTRAINT c AS SELECT * {JOINED} CHECK load <= capacity", "members.capacity"),
        ("n/a", 1, CAPACITY.replace("members.capacity", "coalesce(members.capacity, 0)"), "members.capacity"),
        (40, 1, CAPACITY.replace("shards.load", "tenant"), "shards.tenant"),
        (40, 10, CAPACITY.replace("members.capacity", "zone"), "members.zone"),  # '10' <= '7' as text
        (
            40,
            "x",
            f"CREATE CONSTRAINT v AS SELECT load AS a {JOINED};"
            "CREATE CONSTRAINT c AS SELECT * FROM v MAXIMIZE a",
            "shards.load",
        ),
    ],
)
def test_text_in_place_of_a_number_is_refused(capacity, load, policy, named, place):
    with tables([capacity], [load], place) as db:
        model = Model(db, policy)
        for call in (model.check, model.solve):
            with pytest.raises(DataError, match=named):
                call()


def test_text_is_accepted_where_it_is_text_or_a_plain_number():
    policy = f"CREATE CONSTRAINT c AS SELECT * {JOINED} CHECK zone + 1 = 8 AND tenant < 'a' AND zone > tenant"
    with tables(["unused"], [1], "m0") as db:
        assert Model(db, policy).check() == ()


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("40.0", 40),
        ("40 ", 40),
        ("+40\r", 40),
        ("40G", None),
        ("1,000", None),
        ("1.000", None),
        ("0.5", None),
    ],
)
def test_numeric_metadata_is_read_or_named_once(text, value, caplog):
    with tables([], []) as db:
        db.commit()
        placement = Placement(db, CAPACITY, columns={"capacity": 100}, deadline=60)
        for now in (view(version, member(1, capacity=text)) for version in (1, 2)):
            placement.place(now.token, now)
        assert db.execute("SELECT capacity FROM members").fetchall() == [(value or 100,)]
    assert len(caplog.records) == (value is None)
    assert value or all(part in caplog.text for part in (text, "capacity", "10.0.0.1:1"))


def test_a_column_that_is_not_filled_or_does_not_exist_is_named(caplog):
    now = view(1, member(1, capacity="40"))
    with tables([], [60]) as db:
        db.commit()
        with pytest.raises(DataError, match="members with the column 'capacty'"):
            Placement(db, CAPACITY, columns={"capacty": 1}, deadline=60).place(now.token, now)
        Placement(db, CAPACITY, columns={}, deadline=60).place(now.token, now)
    assert "add it to columns" in caplog.text
    assert "capacity" in caplog.text


@pytest.mark.parametrize("goal", ["MAXIMIZE min(n)", "MAXIMIZE min(load) - max(load)", "CHECK n >= 1"])
@pytest.mark.parametrize(("size", "deadline"), [(3, 60), (40, 0)])
def test_a_left_join_counts_empty_members(goal, size, deadline, caplog):
    with tables([99] * size, [1] * size) as db:
        plan = Model(db, COUNTS + goal).solve(deadline)
    assert set(Counter(move.after for move in plan.moves).values()) == {1}
    assert not caplog.records


@pytest.mark.parametrize(
    ("goal", "warns"), [("MAXIMIZE min(n)", 1), ("CHECK 1 <= n", 1), ("CHECK n <= 1", 0)]
)
def test_a_minimum_over_an_inner_join_is_warned_of(goal, warns, caplog):
    with tables([], []) as db:
        Model(db, COUNTS.replace("LEFT ", "") + goal)
    assert caplog.text.count("LEFT JOIN") == warns


@pytest.mark.parametrize("column", ["controllable_member", "controlable__member", "ControllableMember"])
def test_a_misspelled_decision_is_refused(column):
    with closing(sqlite3.connect(":memory:")) as db:
        db.executescript(SCHEMA.replace("controllable__member", column))
        with pytest.raises(DataError, match=f"shards.{column} does not begin with controllable__"):
            Model(db, CAPACITY.replace("controllable__member", column))


@pytest.mark.parametrize(
    ("policy", "named"),
    [
        ("CREATE CONSTRAINT c AS SELECT * FROM shards MINIMIZE max(load)", "write MAXIMIZE -"),
        (f"CREATE CONSTRAINT c AS SELECT * {JOINED} GROUP BY zone maximise count(*)", "write MAXIMIZE"),
        (CAPACITY.replace(";", "") + COUNTS, "line 4, column 1: a semicolon"),
        ("CREATE CONSTRAINT c AS SELECT * FROM members CHECK zone = \u2018a\u2019", "typographic"),
        ("\ufeff-- a\r\rCREATE CONSTRAINT c AS\r\nSELECT * FROM shards CHECK lode", "line 4, column 28"),
        ("CREATE".encode("utf-16"), "save the file as UTF-8"),
        (b"-- \xe4\nCREATE", "save the file as UTF-8"),
        (None, "expected the text or"),
    ],
)
def test_a_slip_in_a_policy_is_named(policy, named):
    with tables([], []) as db, pytest.raises(PolicyError, match=named):
        Model(db, policy)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\r\n", "\r"])
def test_a_policy_is_read_as_editors_save_it(encoding, newline, tmp_path):
    text = f"-- a comment\n{CAPACITY}".replace("\n", newline)
    path = tmp_path / "policy.sql"
    path.write_bytes(text.encode(encoding))
    joined = f"\ufeff{text}{newline}\ufeff{COUNTS} CHECK 1"
    with tables([1], [2], "m0") as db:
        assert {Model(db, policy).check() for policy in (path, joined)} == {("capacity",)}


def test_missing_members_are_named():
    with tables([], [1]) as db, pytest.raises(Infeasible, match="members has no rows"):
        Model(db, CAPACITY).solve(60)


def test_other_databases_are_refused_by_name():
    with pytest.raises(SettingsError, match="psycopg.Connection, not builtins.str"):
        Model("orders.sqlite", CAPACITY)
    with pytest.raises(SettingsError, match="not mysql://$"):
        Placed("mysql://user:secret@localhost/orders", "shards")


@pytest.fixture
def file(tmp_path):
    path = str(tmp_path / "tables.sqlite")
    with closing(sqlite3.connect(path)) as db:
        db.executescript(SCHEMA)
        yield path, db, Placement(db, CAPACITY, columns={"capacity": 1}, deadline=60)


async def test_tables_of_a_newer_format_are_refused_by_all_readers_and_writers(file):
    path, db, placement = file
    now = view(1, member(1))
    assert db.execute("SELECT * FROM placed_format").fetchall() == [(1,)]
    db.executescript("UPDATE placed_format SET version = 2")
    calls = [
        lambda: read_placement(path),
        lambda: placement.place(now.token, now),
        lambda: Placement(db, CAPACITY, columns={}),
    ]
    for call in calls:
        with pytest.raises(StateError, match="format 2"):
            call()
    with pytest.raises(StateError, match="format 2"):
        await Placed(path, "shards")(now)


@pytest.mark.parametrize(
    ("written", "reason"),
    [
        (None, "must share one"),
        (view(1, member(1)), "is for view 1"),
        (view(2, member(1), cluster_id="d" * 32), "adopt"),
    ],
)
async def test_a_member_that_finds_no_plan_says_why(file, written, reason, caplog, monkeypatch):
    path, _, placement = file
    monkeypatch.setattr(placed, "WARN_AFTER", 0)
    if written:
        placement.place(written.token, written)
    waiting = asyncio.create_task(Placed(path, "shards")(view(2, member(1))))
    while not caplog.records:
        assert not (await asyncio.wait([waiting], timeout=0.01))[0]
    waiting.cancel()
    assert "no plan for this view" in caplog.text
    assert reason in caplog.text
