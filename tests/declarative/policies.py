"""Random policies and random small tables to apply them to."""

from typing import NamedTuple

from hypothesis import strategies as st

SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER, zone TEXT, draining INTEGER);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER, tenant TEXT, controllable__member TEXT REFERENCES members (member)
);
CREATE TABLE allowed (tenant TEXT, zone TEXT);
"""


class Tables(NamedTuple):
    """Rows for the schema."""

    members: list[tuple[object, ...]]
    shards: list[tuple[object, ...]]
    allowed: list[tuple[object, ...]]


ZONES = st.sampled_from(["x", "y", None])
TENANTS = st.sampled_from(["t", "u", None])
LOADS = st.one_of(st.integers(-2, 9), st.none())


@st.composite
def tables(draw: st.DrawFn) -> Tables:
    """Up to three members and four shards, some of them on members that are gone."""
    members: list[tuple[object, ...]] = [
        (f"m{n}", draw(LOADS), draw(ZONES), draw(st.integers(0, 1))) for n in range(draw(st.integers(1, 3)))
    ]
    places = st.sampled_from(["m0", "m1", "m2", None])
    shards: list[tuple[object, ...]] = [
        (f"s{n}", draw(LOADS), draw(TENANTS), draw(places)) for n in range(draw(st.integers(0, 4)))
    ]
    return Tables(members, shards, draw(st.lists(st.tuples(TENANTS, ZONES), max_size=3)))


class Source(NamedTuple):
    """What a statement selects from: the text, and the columns that it has then."""

    text: str
    numbers: tuple[str, ...]
    texts: tuple[str, ...]
    group: str = ""


MEMBER_NUMBERS, MEMBER_TEXTS = ("members.capacity", "members.draining"), ("members.member", "members.zone")
SHARD_TEXTS = (
    "shards.shard",
    "shards.tenant",
    "shards.controllable__member",
    "previous(shards.controllable__member)",
)
SOURCES = [
    Source("FROM shards", ("shards.load",), SHARD_TEXTS, "shards.controllable__member"),
    Source(
        "FROM shards JOIN members ON shards.controllable__member = members.member",
        ("shards.load", *MEMBER_NUMBERS),
        SHARD_TEXTS + MEMBER_TEXTS,
        "members.member",
    ),
    Source(
        "FROM shards JOIN members ON shards.controllable__member = members.member",
        ("shards.load", "members.draining"),
        SHARD_TEXTS + MEMBER_TEXTS,
        "members.zone",
    ),
    Source(
        "FROM shards a JOIN shards b ON a.shard < b.shard",
        ("a.load", "b.load"),
        ("a.tenant", "b.tenant", "a.controllable__member", "b.controllable__member"),
        "a.controllable__member",
    ),
    Source("FROM members", MEMBER_NUMBERS, MEMBER_TEXTS, "members.zone"),
    Source(
        "FROM usage", ("usage.load", "usage.number", "usage.capacity"), ("usage.member",), "usage.capacity"
    ),
    Source(
        "FROM usage, members WHERE usage.member != members.member",
        ("usage.load", "usage.number", *MEMBER_NUMBERS),
        ("usage.member", *MEMBER_TEXTS),
        "members.member",
    ),
    Source(
        "FROM members LEFT JOIN shards ON shards.controllable__member = members.member",
        ("shards.load", *MEMBER_NUMBERS),
        SHARD_TEXTS + MEMBER_TEXTS,
        "members.member",
    ),
    Source(
        "FROM shards LEFT JOIN members ON shards.controllable__member = members.member AND draining = 0",
        ("shards.load", "members.capacity"),
        SHARD_TEXTS + MEMBER_TEXTS,
        "members.zone",
    ),
    Source("FROM located", ("located.load",), ("located.tenant", "located.zone"), "located.zone"),
]
VIEWS = {
    "usage": """CREATE CONSTRAINT usage AS
SELECT members.member AS member, members.capacity AS capacity, sum(shards.load) AS load, count(*) AS number
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
""",
    "located": """CREATE CONSTRAINT located AS SELECT shards.tenant, shards.load, members.zone
FROM shards JOIN members ON shards.controllable__member = members.member;
""",
}
COMPARISONS = st.sampled_from(["=", "!=", "<", "<=", ">", ">="])


@st.composite
def numbers(draw: st.DrawFn, atoms: tuple[str, ...], depth: int = 1) -> str:
    """A calculation with these."""
    if depth == 0 or draw(st.booleans()):
        return draw(st.sampled_from([*atoms, "0", "2", "5"]))
    if draw(st.integers(0, 4)) == 0:
        divisor = draw(st.sampled_from(["2", "3", "-2", "0"]))
        return f"({draw(numbers(atoms, 0))} {draw(st.sampled_from('/%'))} {divisor})"
    operator = draw(st.sampled_from("+-*"))
    return f"({draw(numbers(atoms, depth - 1))} {operator} {draw(numbers(atoms, depth - 1))})"


@st.composite
def conditions(draw: st.DrawFn, source: Source, depth: int = 1) -> str:
    """A condition on one row."""
    if depth and draw(st.integers(0, 2)) == 0:
        operator = draw(st.sampled_from(["AND", "OR"]))
        return f"({draw(conditions(source, depth - 1))} {operator} {draw(conditions(source, depth - 1))})"
    if depth and draw(st.integers(0, 5)) == 0:
        return f"(NOT {draw(conditions(source, depth - 1))})"
    text = draw(st.sampled_from(source.texts))
    # a LEFT JOIN takes no subquery with decisions
    match draw(st.sampled_from([0, 3, 5]) if "LEFT" in source.text else st.integers(0, 6)):
        case 0:
            tested = draw(st.sampled_from([*source.texts, *source.numbers]))
            return f"{tested} IS {draw(st.sampled_from(['', 'NOT ']))}NULL"
        case 1:
            inner = draw(
                st.sampled_from(
                    [
                        "SELECT member FROM members WHERE draining = 0",
                        "SELECT zone FROM allowed",
                        "SELECT s.controllable__member FROM shards s WHERE s.load > 2",
                        "SELECT m.zone FROM shards s JOIN members m ON s.controllable__member = m.member",
                    ]
                )
            )
            return f"{text} {draw(st.sampled_from(['', 'NOT ']))}IN ({inner})"
        case 2:
            inner = draw(
                st.sampled_from(
                    [
                        f"SELECT 1 FROM allowed WHERE allowed.zone = {text}",
                        f"SELECT 1 FROM shards s WHERE s.controllable__member = {text} AND s.load > 2",
                        f"SELECT 1 FROM shards s WHERE s.tenant = {text}",
                    ]
                )
            )
            return f"{draw(st.sampled_from(['', 'NOT ']))}EXISTS ({inner})"
        case 3 | 4:
            other = draw(st.sampled_from([*source.texts, "'m0'", "'t'", "'x'"]))
            return f"{text} {draw(st.sampled_from(['=', '!=']))} {other}"
        case _:
            return f"{draw(numbers(source.numbers))} {draw(COMPARISONS)} {draw(numbers(source.numbers))}"


@st.composite
def aggregates(draw: st.DrawFn, source: Source) -> str:
    """A number that is of a whole group."""
    match draw(st.integers(0, 6)):
        case 0:
            return "count(*)"
        case 1:
            return f"count({draw(st.sampled_from(source.texts))})"
        case 2 if "usage" not in source.text:
            return f"count(DISTINCT {draw(st.sampled_from(source.texts))})"
        case 3:
            return f"{draw(st.sampled_from(['min', 'max']))}({draw(numbers(source.numbers, 0))})"
        case 4:
            return f"coalesce(sum({draw(numbers(source.numbers, 0))}), {draw(st.sampled_from('03'))})"
        case _:
            return f"sum({draw(numbers(source.numbers))})"


@st.composite
def statements(draw: st.DrawFn, name: str, is_objective: bool) -> str:
    """One CHECK or MAXIMIZE."""
    source = draw(st.sampled_from(SOURCES))
    text, goal = source.text, "CHECK"
    if draw(st.booleans()):
        text += f" {'AND' if 'WHERE' in text else 'WHERE'} {draw(conditions(source))}"
    if draw(st.booleans()):
        numeric = draw(aggregates(source))
        if draw(st.booleans()):
            text += f" GROUP BY {source.group}"
        if is_objective:
            goal = f"MAXIMIZE {draw(st.sampled_from(['', '-']))}{numeric}"
        elif draw(st.integers(0, 4)) == 0 and "usage" not in source.text:
            test = draw(st.sampled_from(["all_different", "all_equal"]))
            goal = f"CHECK {test}({draw(st.sampled_from([t for t in source.texts if 'previous' not in t]))})"
        else:
            fixed = ["1", "2", "4", "(SELECT count(*) FROM allowed)", "(SELECT max(capacity) FROM members)"]
            other = draw(st.one_of(st.sampled_from(fixed), aggregates(source)))
            goal = f"CHECK {numeric} {draw(COMPARISONS)} {other}"
    elif is_objective:
        goal = f"MAXIMIZE {draw(numbers(source.numbers))}"
    else:
        goal = f"CHECK {draw(conditions(source))}"
    return f"CREATE CONSTRAINT {name} AS SELECT * {text} {goal}"


@st.composite
def policies(draw: st.DrawFn) -> str:
    """Up to four statements, and the views that they use."""
    objectives = draw(st.lists(st.booleans(), min_size=1, max_size=4))
    text = ";\n".join(draw(statements(f"c{n}", is_one)) for n, is_one in enumerate(objectives))
    # only the tables that a policy names are decided
    used = [] if "shards" in text else ["located"]
    return "".join(view for name, view in VIEWS.items() if f"FROM {name}" in text or name in used) + text


CAPACITY = """CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
"""
FEWEST_MOVES = """CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards WHERE controllable__member = previous(controllable__member) MAXIMIZE count(*);
"""
BALANCE = """CREATE CONSTRAINT usage AS SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
CREATE CONSTRAINT balance AS SELECT * FROM usage MAXIMIZE -max(load);
"""
