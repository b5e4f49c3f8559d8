"""The interface to tables in PostgreSQL. Needs the extra ``postgres``."""

import itertools
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from typing import Any, override

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from rapid.declarative.database import OPEN_TRANSACTION, Database, ForeignKey, Table, quoted
from rapid.errors import StateError

TYPES = {
    **dict.fromkeys(["int2", "int4", "int8", "bool"], "INTEGER"),
    **dict.fromkeys(["float4", "float8"], "REAL"),
    "numeric": "NUMERIC",
    "bytea": "BLOB",
}
"""The SQLite type of each PostgreSQL type. All others are read as text."""
CONNECTION_DEFAULTS = {"connect_timeout": 10, "keepalives_idle": 10, "tcp_user_timeout": 30_000}
"""Options that keep an unreachable server from blocking a member, unless the URL sets them."""
ENCODE = "in a user name or a password, write @ as %40, / as %2F and % as %25"
STALL_TIMEOUT = 30.0
"""Seconds after which the server ends the transaction of a stopped leader, so that the next one can write."""
CREATION_LOCK = 0x7261706964
"""The advisory lock that serialises the creation of tables, which ``IF NOT EXISTS`` alone does not."""

VISIBLE = """
SELECT c.relname, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'v', 'm', 'f') AND pg_table_is_visible(c.oid) AND n.nspname != 'pg_catalog'
"""
COLUMNS = """
SELECT a.attname, coalesce(base.typname, t.typname), a.attnotnull, array_position(k.conkey, a.attnum)
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_type base ON base.oid = t.typbasetype
LEFT JOIN pg_constraint k ON k.conrelid = a.attrelid AND k.contype = 'p'
WHERE a.attrelid = ? AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum
"""
FOREIGN_KEYS = """
SELECT a.attname, c.relname, target.attname, k.confdeltype = 'c'
FROM pg_constraint k JOIN pg_class c ON c.oid = k.confrelid
JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = k.conkey[1]
JOIN pg_attribute target ON target.attrelid = k.confrelid AND target.attnum = k.confkey[1]
WHERE k.conrelid = ? AND k.contype = 'f' AND cardinality(k.conkey) = 1 AND NOT c.relispartition
"""
VIEW_READS = """
WITH RECURSIVE reads (relation, number) AS (
    SELECT CAST(? AS oid), -1
    UNION
    SELECT d.refobjid, d.refobjsubid FROM reads JOIN pg_rewrite r ON r.ev_class = reads.relation
    JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
    WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid != reads.relation
)
SELECT lower(c.relname), lower(coalesce(a.attname, '')) FROM reads JOIN pg_class c ON c.oid = reads.relation
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = reads.number WHERE reads.number >= 0
"""


class Postgres(Database):
    """A connection of psycopg 3, with or without autocommit."""

    any_type = "TEXT"
    equals = "="
    defers_foreign_keys = False

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    @override
    def execute(self, text: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        with psycopg.RawCursor(self._connection, row_factory=tuple_row) as cursor:
            cursor.execute(_number_parameters(text), _untype(parameters))
            return [tuple(map(_convert, row)) for row in cursor] if cursor.description else []

    @override
    def executemany(self, text: str, rows: Iterable[Sequence[object]]) -> None:
        with psycopg.RawCursor(self._connection) as cursor:
            cursor.executemany(_number_parameters(text), map(_untype, rows))

    @override
    def list_tables(self) -> list[str]:
        return [name for name, _ in self.execute(VISIBLE)]

    def _find(self, name: str) -> tuple[str, int] | None:
        text = f"{VISIBLE} AND lower(c.relname) = lower(?) ORDER BY c.relname = ? DESC"
        return next(((found, oid) for found, oid in self.execute(text, (name, name))), None)

    @override
    def describe(self, name: str) -> Table | None:
        if (found := self._find(name)) is None:
            return None
        columns = self.execute(COLUMNS, found[1:])
        return Table(
            found[0],
            {column: TYPES.get(kind, "TEXT") for column, kind, _, _ in columns},
            tuple(column for _, column in sorted((at, column) for column, _, _, at in columns if at)),
            frozenset(column for column, _, not_null, _ in columns if not not_null),
            [ForeignKey(*row) for row in self.execute(FOREIGN_KEYS, found[1:])],
        )

    @override
    def trace_view(self, name: str) -> set[tuple[str, str]]:
        found = self._find(name)
        return set() if found is None else set(self.execute(VIEW_READS, found[1:]))

    @override
    def _select(self, table: Table, column: str) -> str:
        return f"CAST({quoted(column)} AS text)" if table.columns[column] == "TEXT" else quoted(column)

    @property
    @override
    def in_transaction(self) -> bool:
        return self._connection.info.transaction_status in (
            TransactionStatus.INTRANS,
            TransactionStatus.INERROR,
        )

    @contextmanager
    @override
    def reading(self) -> Iterator[None]:
        if self.in_transaction:
            yield
            return
        with self._connection.transaction():
            self.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            yield

    @contextmanager
    @override
    def writing(self, tables: Sequence[str] = (), seconds: float = 0) -> Iterator[None]:
        if self.in_transaction:
            raise StateError(OPEN_TRANSACTION)
        with self._connection.transaction():
            if not tables:
                self.execute("SELECT pg_advisory_xact_lock(?)", (CREATION_LOCK,))
            else:
                self.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
                stall = round(1000 * min(STALL_TIMEOUT + 2 * max(seconds, 0), 86_400))
                self.execute(f"SET LOCAL idle_in_transaction_session_timeout = {stall}")
                # before the first query, so that the snapshot includes the previous writer's changes
                self.execute(f"LOCK TABLE {', '.join(map(quoted, tables))} IN SHARE ROW EXCLUSIVE MODE")
            yield


def _number_parameters(text: str) -> bytes:
    """Replace each ``?`` outside of quotes by ``$1``, ``$2`` and so on."""
    numbers = itertools.count(1)
    return re.sub(
        r"""\?|"[^"]*"|'[^']*'""", lambda found: f"${next(numbers)}" if found[0] == "?" else found[0], text
    ).encode()


def _untype(parameters: Sequence[object]) -> list[object]:
    """Pass values as text, so that the server converts each to the type of its column, as SQLite does."""
    return [value if value is None or isinstance(value, bytes) else str(value) for value in parameters]


def _convert(value: object) -> object:
    if isinstance(value, Decimal):
        is_integer = value.is_finite() and abs(value) < 2**63 and value == int(value)
        return int(value) if is_integer else float(value)
    return int(value) if isinstance(value, bool) else value


@contextmanager
def connect(url: str, purpose: str) -> Iterator[psycopg.Connection[Any]]:
    """Connect to a server. Errors become :class:`StateError` and never show the URL's password."""
    try:
        options: dict[str, Any] = {**CONNECTION_DEFAULTS, **conninfo_to_dict(url)}
    except psycopg.Error, UnicodeError:
        raise StateError(f"cannot read {purpose}: the PostgreSQL URL is malformed; {ENCODE}") from None
    # libpq ends a password at its first @ or /, and takes the rest for the host, the port and the database
    hosts, port, database = (str(options.get(name, "")) for name in ("host", "port", "dbname"))
    if re.search(r"(^|,)[^/,][^,]*@", hosts) or not re.fullmatch(r"[\d,\s]*", port):
        raise StateError(f"cannot read {purpose}: the PostgreSQL URL has an invalid host or port; {ENCODE}")
    may_quote_password = "@" in hosts + database
    try:
        # no prepared statements: behind a pooler, their names collide with those of other clients
        with psycopg.connect(autocommit=True, prepare_threshold=None, **options) as connection:
            may_quote_password = False
            yield connection
    except (psycopg.Error, UnicodeError) as problem:
        cause = f"no connection, and the URL has a stray @; {ENCODE}" if may_quote_password else problem
        raise StateError(f"cannot read {purpose} in PostgreSQL: {cause}") from None
