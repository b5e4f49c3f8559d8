"""The tables in a real PostgreSQL server. Run by ``make postgres``."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from urllib.parse import quote

import pytest
from hypothesis import HealthCheck, given, settings

from rapid import StateError
from rapid.declarative import DataError, Infeasible, Model, Placed, Placement, Superseded

from .policies import CAPACITY, FEWEST_MOVES, SCHEMA, policies, tables
from .test_oracle import database
from .test_placement import member, view

psycopg = pytest.importorskip("psycopg")
pytestmark = pytest.mark.postgres
POLICY = CAPACITY + FEWEST_MOVES
SHARDS = "INSERT INTO shards SELECT 's' || n, 5, NULL, NULL FROM generate_series(0, 3) AS n"


@pytest.fixture(params=[True, False], ids=["autocommit", "transactions"])
def connect(request, postgres_url):
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(
            closing(psycopg.connect(postgres_url, autocommit=request.param, **options))
        )


@pytest.fixture
def admin(postgres_url):
    with psycopg.connect(postgres_url, autocommit=True) as db:
        db.execute(SCHEMA)
        db.execute(SHARDS)
        yield db


def where(db):
    return dict(db.execute("SELECT shard, controllable__member FROM shards").fetchall())


async def test_plans_follow_the_views_and_old_views_keep_their_answer(admin, connect, postgres_url):
    placement = Placement(connect(row_factory=psycopg.rows.dict_row), POLICY, columns={"Capacity": 10})
    first, second = view(1, member(1), member(2)), view(2, member(1), member(3))
    placement.place(first.token, first)
    before = where(admin)
    plan = placement.place(first.token, second)
    assert [(m.before, m.after, m.reason) for m in plan.moves] == [
        ("10.0.0.1:2", "10.0.0.1:3", "its member is gone")
    ] * 2
    assert admin.execute("SELECT member FROM members ORDER BY 1").fetchall() == [
        ("10.0.0.1:1",),
        ("10.0.0.1:3",),
    ]
    placed = Placed(postgres_url, "Shards")
    assert [await placed(first), await placed(second)] == [before, where(admin)]
    assert placement.place(first.token, second) is None


def test_errors_and_replaced_leaders_change_nothing(admin, connect):
    db = connect()
    placement = Placement(db, POLICY, columns={"capacity": 10})
    now = view(5, member(1), member(2))
    placement.place(now.token, now)
    before = where(admin)
    with pytest.raises(Infeasible, match="capacity"):
        placement.place(now.token, view(6, member(3)))
    with pytest.raises(Superseded):
        placement.place(view(4).token, view(6, member(3), member(4)))
    with db.transaction(), pytest.raises(StateError, match="commit"):
        placement.keep(now.token, now)
    assert where(admin) == before
    other = view(1, member(3), member(4), cluster_id="d" * 32)
    placement.adopt(other.token)
    assert len(placement.place(other.token, other).moves) == 4
    admin.execute("UPDATE placed_format SET version = 2")
    with pytest.raises(StateError, match="format 2"):
        placement.keep(other.token, other)


def test_of_members_that_start_and_place_together_one_writes(admin, connect):
    now, barrier = view(1, member(1), member(2)), threading.Barrier(4, timeout=60)

    def start(db):
        barrier.wait()
        placement = Placement(db, POLICY, columns={"capacity": 10})
        barrier.wait()
        return placement.place(now.token, now)

    with ThreadPoolExecutor(4) as pool:
        assert sum(plan is not None for plan in pool.map(start, [connect() for _ in range(4)])) == 1


def test_types_and_unusual_names(postgres_url):
    with psycopg.connect(postgres_url, autocommit=True) as db:
        db.execute("""
            CREATE TABLE hosts (id bigint PRIMARY KEY, size numeric, up boolean, labels jsonb);
            CREATE TABLE "Jobs? 100%" (
                id uuid, day date, size float8, controllable__host bigint REFERENCES hosts,
                PRIMARY KEY (day, id));
            INSERT INTO hosts VALUES (1, 9, false, '{"ssd": 1}'), (2, 9, true, '{}'),
                (3, 2.0, true, '{"ssd": 1}');
            INSERT INTO "Jobs? 100%" VALUES (gen_random_uuid(), '2024-03-05', 2, NULL)""")
        policy = """CREATE CONSTRAINT c AS SELECT *
            FROM "jobs? 100%" j JOIN hosts h ON controllable__host = h.id
            CHECK up AND j.size <= h.size AND labels ->> 'ssd' IS 1 AND day = '2024-03-05'"""
        Model(db, policy).solve(60).write(db)
        assert db.execute('SELECT controllable__host FROM "Jobs? 100%"').fetchall() == [(3,)]


@pytest.mark.parametrize(
    ("change", "table", "problem"),
    [
        (
            "CREATE VIEW a AS SELECT controllable__member m FROM shards; CREATE VIEW b AS TABLE a",
            "b",
            "to be decided",
        ),
        ("CREATE VIEW a AS SELECT count(*) FROM members", "a", "reads members"),
        ("ALTER TABLE shards DROP CONSTRAINT shards_pkey", "shards", "no primary key"),
        (
            "ALTER TABLE shards ADD controllable__b text REFERENCES members ON DELETE CASCADE",
            "shards",
            "CASCADE",
        ),
    ],
)
def test_unusable_schemas_are_refused(admin, change, table, problem):
    admin.execute(change)
    with pytest.raises(DataError, match=problem):
        Placement(admin, f"CREATE CONSTRAINT c AS SELECT * FROM {table} CHECK 1", columns={})


async def test_errors_do_not_show_the_password(postgres_url):
    folder = quote(psycopg.conninfo.conninfo_to_dict(postgres_url)["host"], safe="")
    for url in (
        postgres_url.replace("rapid@", "nobody:secret@"),
        postgres_url.replace("rapid@", "a:secret%zz@"),
        *(f"postgresql://a:{password}@{folder}/b" for password in ("a@secret", "a@@secret", "secret/a")),
        f"postgresql://{folder}:5432/secret@b",  # a password that begins with digits and a slash
    ):
        with pytest.raises(StateError, match="cannot read the placement") as raised:
            await Placed(url, "shards")(view(1))
        assert "secret" not in str(raised.value)


def test_the_own_connection_prepares_no_statement_that_could_collide_behind_a_pooler(postgres_url):
    from rapid.declarative.postgres import Postgres, connect

    with connect(postgres_url, "a test") as connection:
        for _ in range(10):
            Postgres(connection).list_tables()
        assert Postgres(connection).execute("SELECT name FROM pg_prepared_statements") == []


def test_plans_are_worth_the_same_as_with_sqlite(admin):
    admin.execute("ALTER TABLE shards DROP CONSTRAINT shards_controllable__member_fkey")

    def solve(db, policy):
        try:
            return [objective.value for objective in Model(db, policy).solve(60).objectives]
        except Infeasible as error:
            return error.constraints

    @given(tables(), policies())
    @settings(deadline=None, suppress_health_check=list(HealthCheck))
    def compare(rows, policy):
        with admin.transaction(force_rollback=True), closing(database(rows)) as local:
            admin.execute("DELETE FROM shards")
            for table, own in rows._asdict().items():
                for row in own:
                    admin.execute(f"INSERT INTO {table} VALUES ({', '.join(['%s'] * len(row))})", row)
            # NOT VALID: some shards are on members that are gone
            admin.execute(
                "ALTER TABLE shards ADD FOREIGN KEY (controllable__member) REFERENCES members NOT VALID"
            )
            assert solve(admin, policy) == solve(local, policy)

    compare()
