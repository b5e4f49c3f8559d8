"""The tables in which :class:`rapid.declarative.Placement` records its plans, and their format version."""

from contextlib import nullcontext

from rapid.declarative.database import Database
from rapid.errors import StateError

FORMAT = 1
"""The version of the tables' layout. Tables without ``placed_format`` have version 1."""
TABLES = (
    """
CREATE TABLE IF NOT EXISTS placed (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    cluster_id TEXT NOT NULL,
    version BIGINT NOT NULL,  -- the view that the placement is for
    term BIGINT NOT NULL,     -- the view in which the writing leader began
    since BIGINT NOT NULL     -- the oldest view whose placement can be reconstructed
)
""",
    """
CREATE TABLE IF NOT EXISTS placed_moves (
    version BIGINT NOT NULL,  -- the view that the move was made for
    relation TEXT NOT NULL,   -- the table of the item
    item TEXT NOT NULL,       -- its primary key, with / between several columns
    decision TEXT NOT NULL,   -- the decided column
    before {any_type},
    after {any_type},
    reason TEXT NOT NULL      -- empty if it was not found in time
)
""",
    # a table of its own, so that the stored tables keep their columns
    "CREATE TABLE IF NOT EXISTS placed_format (version INTEGER PRIMARY KEY)",
)


def require_format(db: Database) -> bool:
    """Return whether the database records a format version for the tables that store placement plans.

    Raises :class:`StateError` if this release cannot read that version.
    """
    if db.describe("placed_format") is None:
        return False
    ((version,),) = db.execute("SELECT max(version) FROM placed_format")
    if version not in (None, FORMAT):
        raise StateError(
            f"the placement tables have format {version}, and this release reads format {FORMAT}: "
            "upgrade rapid-membership"
        )
    return version is not None


def create_tables(db: Database) -> None:
    """Create any missing tables that store placement plans, and record their format version."""
    with db.reading():
        # without the write lock, which the leader holds while it solves
        if require_format(db) and db.describe("placed") and db.describe("placed_moves"):
            return
    with nullcontext() if db.in_transaction else db.writing():
        for table in TABLES:
            db.execute(table.format(any_type=db.any_type))
        db.execute("INSERT INTO placed_format VALUES (?) ON CONFLICT DO NOTHING", (FORMAT,))
