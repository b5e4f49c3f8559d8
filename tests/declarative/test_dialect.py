"""Each expression of a policy has the value that SQLite gives its original text."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rapid.declarative import Model, PolicyError

ROW = """CREATE TABLE t (name TEXT, flags INTEGER, size TEXT, r REAL, j TEXT, d TEXT, n INTEGER);
INSERT INTO t VALUES ('North-1', 6, '7', 2.5, '{"a":{"b":3},"z":"x","l":[1,2],"a.b":4}',
'2024-03-05 10:20:30', NULL)"""
TYPES = "NUMERIC|DECIMAL(10, 2)|BOOLEAN|DATE|STRING|UNSIGNED BIG INT|DOUBLE PRECISION|BLOB|VARCHAR(1)|BINARY"
EXPRESSIONS = [
    *(f"CAST({value} AS {kind})" for kind in TYPES.split("|") for value in ("size", "d")),
    *"""CAST(CAST(r AS INT) AS TEXT); mod(r, 2); MOD(7, 4) * 2; flags & 0x04; 0xFFFFFFFFFFFFFFFF; x'41'
    1e2; .5
    json_extract(j, '$.z'); json_extract(j, '$.z', '$.a'); j -> 'z'; j ->> '$.a.b'; j -> 'l' ->> 1
    j ->> 'a.b'; j ->> ('z'); j -> ('$.' || 'l') ->> (0 + 1); j ->> 'l[1]'
    j -> '$.l[#-1]'; j ->> '$."a.b"'; j ->> 'z' || 'y'; json_array_length(j, '$.l'); json_object('a', 1)
    log(100); log(2, 8); log10(100); log2(8); ln(r); pow(r, 2); trunc(r); ceiling(r); round(r); sign(-r)
    date(d, '+1 day'); strftime('%j %W', d); time(d); unixepoch(d); printf('%5.1f', r); format('%d', flags)
    substr(name, -3, 2); instr(name, 'r'); trim(name, 'N1'); ltrim(name, 'N'); replace(name, 'N', 'n')
    char(65, 66); unicode(name); hex(name); like('n%', name); glob('N*', name); name NOT LIKE ('n%')
    name LIKE 'N_rth!-1' ESCAPE '!'; name NOT GLOB 'n*'; name = 'north-1' COLLATE NOCASE; iif(n, 1, 2)
    ifnull(n, 3); nullif(flags, 6); coalesce(n, n, 2); max(flags, n); min(flags, r, 9); n ISNULL; n NOTNULL
    n IS NOT NULL = 0; flags IS NOT 6; flags IS TRUE; flags IS NOT FALSE; n IS DISTINCT FROM 1; flags == 6
    flags / 4; r / 2; - -flags; ~flags; 'it''s'; 'a\\b'; [flags] + `flags`; (flags, r) = (6, 2.5)
    (SELECT total(flags) FROM t); (SELECT group_concat(name, '/') FROM t); typeof(+size)""".replace(
        "\n", ";"
    ).split(";"),
]


def compare(expression):
    with closing(sqlite3.connect(":memory:")) as db:
        db.executescript(ROW)
        try:
            ((text, is_false),) = db.execute(f"SELECT quote(quote({expression})), NOT ({expression}) FROM t")
        except sqlite3.OperationalError:
            return  # this build of SQLite lacks it
        policy = f"""CREATE CONSTRAINT same AS SELECT * FROM t CHECK quote({expression}) = {text};
            CREATE CONSTRAINT truth AS SELECT * FROM t CHECK {expression}"""
        assert Model(db, policy).check() == (("truth",) if is_false else ())


@pytest.mark.parametrize("expression", [text.strip() for text in EXPRESSIONS])
def test_an_expression_keeps_its_value(expression):
    compare(expression)


ATOMS = st.sampled_from(["flags", "n", "r", "0", "1", "2"])
OPERATORS = "=,!=,<,>=,IS,IS NOT,AND,OR,+,*,/,%,||,&,|,<<,LIKE,NOT LIKE,BETWEEN 0 AND,NOT BETWEEN 1 AND"
SUFFIXES = st.one_of(
    st.tuples(st.sampled_from(OPERATORS.split(",")), ATOMS).map(" ".join),
    st.sampled_from(["IS NULL", "IS NOT NULL", "NOTNULL", "IN (0, 6)", "NOT IN (1, 2)"]),
)
CHAINS = st.tuples(st.sampled_from(["", "NOT", "-"]), ATOMS, SUFFIXES, SUFFIXES, st.just("") | SUFFIXES)


def compare_or_refuse(chain):
    try:
        compare(" ".join(chain))
    except PolicyError as error:
        refusal = error.problem
    else:
        return
    assert "add parentheses" in refusal or "not valid SQL" in refusal


def test_a_negation_inside_a_chain_needs_parentheses():
    with pytest.raises(PolicyError, match="add parentheses"):
        compare("flags = flags NOT LIKE flags IS 0")
    compare("(flags = (flags NOT LIKE flags)) IS 0")
    compare("flags = (-flags NOT IN (1, 2))")
    compare("flags = 1 AND flags IS (NOT n)")


@given(CHAINS)
@settings(suppress_health_check=list(HealthCheck))
def test_a_chain_of_operators_keeps_its_value_or_is_refused(chain):
    compare_or_refuse(chain)
