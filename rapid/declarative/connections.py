"""Chooses the database for a connection or a location. psycopg is imported only where it is used."""

import re
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from rapid.declarative.database import Database
from rapid.declarative.sqlite import SQLite, open_file
from rapid.errors import MissingExtraError, SettingsError, StateError

if TYPE_CHECKING:
    import psycopg

type Connection = sqlite3.Connection | psycopg.Connection[Any]


def adapt(connection: Connection) -> Database:
    """Wrap a SQLite or psycopg connection as a :class:`Database`; raise SettingsError for any other."""
    driver = sys.modules.get("psycopg")
    if driver is not None and isinstance(connection, driver.Connection):
        from rapid.declarative.postgres import Postgres

        return Postgres(connection)
    # wrappers and drop-in replacements of sqlite3 count too
    if hasattr(connection, "set_authorizer"):
        return SQLite(connection)  # type: ignore[arg-type]  # it is no psycopg connection here
    given = f"{type(connection).__module__}.{type(connection).__name__}"
    raise SettingsError("connection", f"expected a sqlite3.Connection or a psycopg.Connection, not {given}")


def is_url(location: str) -> bool:
    """Return whether a location names a PostgreSQL server rather than a file."""
    return location.startswith(("postgresql://", "postgres://"))


def require_location(name: str, location: str) -> None:
    """Raise unless the location is a file, or a PostgreSQL URL whose driver is installed."""
    if is_url(location):
        try:
            import psycopg  # noqa: F401 - only its presence is checked
        except ImportError as missing:
            raise MissingExtraError("rapid.declarative with PostgreSQL", "postgres", "psycopg") from missing
    elif re.search(r"(^|\s)(host|dbname|user|password)\s*=", location):
        raise SettingsError(name, "expected a postgresql:// URL, not a list of keywords and values")
    elif "://" in location:
        scheme = location.partition("://")[0]
        raise SettingsError(
            name, f"expected the path of a SQLite file or a postgresql:// URL, not {scheme}://"
        )


@contextmanager
def connect(location: str, purpose: str) -> Iterator[Connection]:
    """Connect to a SQLite file or a PostgreSQL URL for reading. Driver errors become :class:`StateError`."""
    if is_url(location):
        from rapid.declarative import postgres

        with postgres.connect(location, purpose) as server:
            yield server
        return
    try:
        with closing(open_file(location)) as connection:
            yield connection
    except sqlite3.Error as problem:
        raise StateError(f"cannot read {purpose} in {location}: {problem}") from None
