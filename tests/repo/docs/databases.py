"""Databases for the fencing guide's functions, which expect the ``fetchrow`` of an asyncpg pool."""

import asyncio
import re
import sqlite3
from contextlib import closing, contextmanager

from .programs import defined_by

STEP = 0.25
"""Seconds between two rounds in which the server executes the statements that have arrived."""


def load_recipe():
    """Return the names that the fencing guide defines, and the durable counters that build on them."""
    recipe = defined_by("fencing.md", "CLAIM =", "def add_one")
    return defined_by("leaders-and-shards.md", "class Counters", **recipe)


@contextmanager
def open_sqlite():
    """Yield a function that executes a statement, with its placeholders replaced as the guide says."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        yield lambda statement, *values: db.execute(re.sub(r"\$\d", "?", statement), values).fetchall()


@contextmanager
def open_postgres(url):
    """Yield such a function for PostgreSQL. It blocks, so it also works in virtual time."""
    import psycopg

    with psycopg.connect(url, autocommit=True, cursor_factory=psycopg.RawCursor) as db:

        def execute(statement, *values):
            cursor = db.execute(statement, values)
            return cursor.fetchall() if cursor.description else []

        yield execute


class Database:
    """A server in virtual time. A statement that was sent takes effect, even if its sender has died since.

    Create it in the test's own task. Each statement arrives after ``delay()`` seconds.
    """

    def __init__(self, execute, recipe, delay=lambda: 0.0):
        self.accepted = {}
        """The values of the accepted writes to each row, in order."""
        self._execute, self._write, self._delay = execute, recipe["WRITE"], delay
        self._sent = []
        execute("DROP TABLE IF EXISTS items")
        execute(recipe["TABLE"])
        self._serving = asyncio.create_task(self._serve())

    async def fetchrow(self, statement, *values):
        response = []
        self._sent.append((self._delay(), statement, values, response))
        while not response:  # noqa: ASYNC110 - simulated processes must not share a future
            await asyncio.sleep(STEP)
        return response[0]

    async def _serve(self):
        while True:
            await asyncio.sleep(STEP)
            sent, self._sent = self._sent, []
            for delay, statement, values, response in sent:
                if delay > 0:
                    self._sent.append((delay - STEP, statement, values, response))
                else:
                    response.append(self._apply(statement, values))

    def _apply(self, statement, values):
        rows = self._execute(statement, *values)
        if statement == self._write and rows:
            self.accepted.setdefault(values[1], []).append(values[0])
        return rows[0] if rows else None

    def count_writes(self):
        return {name: len(values) for name, values in self.accepted.items()}

    def find_losses(self):
        """Return the rows that have lost a write, given that each write adds one."""
        stored = dict(self._execute("SELECT name, value FROM items"))
        return [
            name
            for name, values in self.accepted.items()
            if values != list(range(1, len(values) + 1)) or stored[name] != len(values)
        ]
