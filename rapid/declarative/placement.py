"""Keeps the placement of a cluster in a database that its members share."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from rapid._base.values import named_in
from rapid._features.work.thread_calls import keep_context_open
from rapid._member.runtime.services.lease_rules import is_idle
from rapid.declarative.connections import Connection, adapt
from rapid.declarative.database import Database, quoted
from rapid.declarative.errors import Superseded
from rapid.declarative.members import MemberRows
from rapid.declarative.model import Model
from rapid.declarative.placed import item_name
from rapid.declarative.plan import Plan
from rapid.declarative.policy import PolicySource
from rapid.declarative.stored import create_tables, require_format
from rapid.declarative.tables import Snapshot
from rapid.durations import Duration, require_seconds
from rapid.views.token import FencingToken
from rapid.views.view import View

KEPT = 8
"""The number of plans whose moves are kept, so that a lagging member can reconstruct its view's placement."""


@named_in("rapid.declarative")
class Placement:
    """Applies a policy to each view, and writes the plans into a database that all members share.

    The table ``members`` gets a row for each member of the view: ``member`` is its endpoint, and the other
    columns come from its metadata. The constructor creates three tables: ``placed`` has the view that the
    placement is for, ``placed_moves`` the recent moves with their reasons, and ``placed_format`` the format
    version. Nothing else may change the decided columns.

    Args:
        connection: As for :class:`Model`. One thread at a time uses it.
        policy: As for :class:`Model`.
        columns: The columns of ``members`` besides ``member``, each with the default for a member without
            that metadata. If the default is a number, a value that is not a whole number below 2**53 is
            replaced by the default, with a warning.
        deadline: Seconds for solving, as for :meth:`Model.solve`.

    Raises:
        PolicyError, DataError: As for :class:`Model`.
        SettingsError: A value of ``columns`` is neither a whole number nor text.
        StateError: A newer release wrote the tables.
    """

    def __init__(
        self,
        connection: Connection,
        policy: PolicySource,
        *,
        columns: Mapping[str, int | str],
        deadline: Duration = 1.0,
    ) -> None:
        self._members = MemberRows(columns)
        self._connection = connection
        self._db = adapt(connection)
        self._deadline = require_seconds("deadline", deadline)
        self._model = Model(connection, policy)
        if not self._db.defers_foreign_keys:
            self._model._reject_views_of_members()
        create_tables(self._db)

    def place(self, token: FencingToken, view: View) -> Plan | None:
        """Place all items on the members of a view, and write the plan with the token, in one transaction.

        This blocks: call it on a thread, not on an event loop. After an error the database is unchanged.

        ``token`` is the leader's, as :func:`rapid.singleton` passes it.

        Returns:
            The plan; None if this view or a newer one is placed already.

        Raises:
            Superseded: A newer leader has written, or the token belongs to another cluster.
            Infeasible, SolveTimeout, DataError: As for :meth:`Model.solve`.
            StateError: The connection has an open transaction, which stays open.
        """
        with self._transaction(token) as db:
            if not self._pass_fence(token, view):
                return None
            gone = self._members.write(db, [member for member in view.members if not is_idle(member)])
            self._members.warn_of_unfilled(db, self._model._find_used_columns("members"), view.members)
            if db.defers_foreign_keys:
                _remove_members(db, gone)
                plan = self._model.solve(self._deadline)
                plan.write(self._connection)
            else:
                plan = self._model._solve(self._deadline, lambda copy: _hide_members(copy, gone))
                plan.write(self._connection)
                db.executemany("DELETE FROM members WHERE member = ?", gone)
            _write_moves(db, plan, view.version)
            db.execute("UPDATE placed SET version = ?", (view.version,))
            return plan

    def keep(self, token: FencingToken, view: View) -> None:
        """Reuse the previous plan for a view, when there is no new one.

        :class:`Placed` waits for a plan in each view. Items on departed members stay unassigned until the
        next view.

        Raises:
            Superseded: As for :meth:`place`.
            StateError: As for :meth:`place`.
        """
        with self._transaction(token) as db:
            if self._pass_fence(token, view):
                db.execute("UPDATE placed SET version = ?", (view.version,))

    def adopt(self, token: FencingToken) -> None:
        """Accept leaders of this cluster from now on, although the tables were placed for another one.

        This is an operator's decision: the old cluster must have stopped permanently.
        """
        with self._transaction(token) as db:
            db.execute("DELETE FROM placed")
            db.execute("DELETE FROM placed_moves")
            self._claim(token)

    @contextmanager
    def _transaction(self, token: FencingToken) -> Iterator[Database]:
        decided = sorted(table.name for table in self._model._tables.values() if table.decisions)
        with keep_context_open(token) as is_open:
            if not is_open:
                raise Superseded(
                    f"the token of view {token.version} is no longer valid, because its singleton has ended"
                )
            with self._db.writing(["placed", *decided], self._deadline):
                require_format(self._db)
                yield self._db

    def _claim(self, token: FencingToken) -> None:
        text = "INSERT INTO placed VALUES (1, ?, -1, ?, -1) ON CONFLICT DO NOTHING"
        self._db.execute(text, (token.cluster_id, token.version))

    def _pass_fence(self, token: FencingToken, view: View) -> bool:
        """Check and record the leader's fencing token, and return whether the view still needs a plan."""
        self._claim(token)
        ((cluster_id, version, term),) = self._db.execute("SELECT cluster_id, version, term FROM placed")
        if cluster_id != token.cluster_id:
            raise Superseded(
                f"the placement belongs to cluster {cluster_id}, and the token to {token.cluster_id}: call"
                " adopt() once the old cluster has stopped permanently"
            )
        if term > token.version:
            raise Superseded(
                f"a newer leader, of view {term}, has written to the database; this leader is of view"
                f" {token.version}"
            )
        self._db.execute("UPDATE placed SET term = ?", (token.version,))
        return bool(version < view.version)


def _hide_members(copy: Snapshot, members: Sequence[tuple[str]]) -> None:
    if copy.tables.describe("members") is not None:
        copy.tables.executemany("DELETE FROM members WHERE member = ?", members)


def _remove_members(db: Database, members: Sequence[tuple[str]]) -> None:
    """Delete members. Items keep their previous member for the solver, even with ON DELETE SET NULL."""
    restore = []
    for table in filter(None, map(db.describe, db.list_tables() if members else ())):
        for column in map(quoted, db.find_placed_columns(table)):
            name, key = quoted(table.name), map(quoted, table.key)
            found = f"SELECT {', '.join([column, *key])} FROM {name} WHERE {column} = ?"
            rows = [row for member in members for row in db.execute(found, member)]
            restore.append((f"UPDATE {name} SET {column} = ? WHERE {db.match_key(table)}", rows))
    db.executemany("DELETE FROM members WHERE member = ?", members)
    for text, rows in restore:
        db.executemany(text, rows)


def _write_moves(db: Database, plan: Plan, version: int) -> None:
    """Record a plan's moves under a view's version, and delete those of all but the last ``KEPT`` plans."""
    rows = [
        (version, move.table, item_name(move.key), move.column, move.before, move.after, move.reason)
        for move in plan.moves
    ]
    db.executemany("INSERT INTO placed_moves VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
    versions = db.execute("SELECT DISTINCT version FROM placed_moves ORDER BY version DESC")
    for (oldest,) in versions[KEPT:]:
        db.execute("DELETE FROM placed_moves WHERE version = ?", (oldest,))
        db.execute("UPDATE placed SET since = ? WHERE since < ?", (oldest, oldest))
