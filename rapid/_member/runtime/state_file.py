"""The file in which a member keeps its state, so that it can resume as the same member after a restart."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import xxhash

from rapid._base.system.files import format_sqlite_uri
from rapid._base.system.range_locks import lock_file, unlock_file
from rapid._member.parsing import QUOTES
from rapid.errors import StateFileError, WireError
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.proto.durable import decode_state, encode_agreement, encode_configuration
from rapid.protocol.durable import DurableState

try:
    import sqlite3
except ModuleNotFoundError as missing:
    raise StateFileError(
        "state: this Python was built without the module sqlite3; build it again with the development files"
        " of SQLite (libsqlite3-dev, sqlite-devel), or use another Python"
    ) from missing

APPLICATION_ID = int.from_bytes(b"rapd")
"""Marks a SQLite database as a state file."""
FORMAT = 2
"""The version of the tables and of their contents. Format 2 only adds fields to the records of format 1,
so opening an older file upgrades it by changing this number."""

_AGREEMENT, _CONFIGURATION = "agreement", "configuration"
"""The names of the two records. The first is empty when this is not the file of a member."""
_TABLE = "CREATE TABLE record (name TEXT PRIMARY KEY, content BLOB NOT NULL, checksum BLOB NOT NULL)"

_DAMAGED = "its content is damaged"
_OTHER_PROCESS = "another process uses it: stop that process, or give each member a file of its own"
_NO_ACCESS = "give a file in an existing folder, and let this process write to both"
_NEW_MEMBER = "move the file away to join as a new member"
_REMEDIES = {
    sqlite3.SQLITE_BUSY: _OTHER_PROCESS,
    sqlite3.SQLITE_LOCKED: _OTHER_PROCESS,
    sqlite3.SQLITE_CANTOPEN: _NO_ACCESS,
    sqlite3.SQLITE_PERM: _NO_ACCESS,
    sqlite3.SQLITE_READONLY: _NO_ACCESS,
    sqlite3.SQLITE_NOTADB: "give the path of a state file, or of a new file",
    sqlite3.SQLITE_CORRUPT: _NEW_MEMBER,
    sqlite3.SQLITE_ERROR: _NEW_MEMBER,  # the statements are right, so the table is damaged
}
"""What to do about an error of SQLite, by its primary code."""
_FIX_DISK = "check the disk and its free space, and start the member again"


class StateFile:
    """A SQLite database with the state of one member.

    It is locked against other processes until :meth:`close`, or until this process ends in any way. Every
    method raises :class:`StateFileError` when the file cannot be used; what it held is unchanged then.

    Args:
        path: The file, which is created if there is none. While it is open, SQLite keeps a journal beside it,
            which belongs to it when the process was killed.
        cluster_name: The name of the member's cluster, or empty.
    """

    def __init__(self, path: str | os.PathLike[str], cluster_name: str = "") -> None:
        # as an absolute path, because SQLite gives some names another meaning, such as ":memory:"
        self.path = Path(path).absolute()
        self._deadline_mark = Path(f"{self.path}-lease")
        self._shares_deadline = False
        self._cluster_name = cluster_name
        self._saved: tuple[Configuration | None, tuple[ClusterId, ...]] | None = None
        """The configuration that is stored in the file, with its predecessors."""
        try:
            self._lock = lock_file(self.path)
        except BlockingIOError as error:
            raise self._error("database is locked", _OTHER_PROCESS) from error
        # SQLite's own locks would conflict with this one
        uri = format_sqlite_uri(self.path) + ("" if self._lock is None else "?nolock=1")
        try:
            with self._explained():
                # the library's loop may move to another thread, and only one thread runs it at a time
                self._connection = sqlite3.connect(
                    uri, timeout=0, isolation_level=None, check_same_thread=False, uri=True
                )
        except BaseException:
            unlock_file(self._lock)
            raise
        _connections.add(self._connection)
        try:
            self._open()
        except BaseException:
            self.close()
            raise

    def load(self, me: Endpoint, k: int, cluster_id: ClusterId | None = None) -> DurableState | None:
        """Return the saved state, or None when there is none.

        It must be that of a member at this address, in a cluster with ``k`` rings and the name that this file
        was opened with; with a ``cluster_id``, in that cluster or in one that has replaced it.
        """
        agreement = self._read(_AGREEMENT)
        if not agreement:
            return None
        try:
            state, cluster_name = decode_state(self._read(_CONFIGURATION), agreement)
        except WireError as error:
            raise self._error(_DAMAGED, _NEW_MEMBER) from error
        if state.configuration is None:  # it was never a member, so a mismatch loses nothing
            return state if state.member.endpoint == me else None
        mismatch = None
        if state.member.endpoint != me:
            mismatch = f"the member at {state.member.endpoint}, and this one is at {me}"
        elif self._cluster_name not in (cluster_name, cluster_name.strip(QUOTES)):  # as from an env file
            mismatch = f"a member with cluster_name={cluster_name!r}, and this one has {self._cluster_name!r}"
        elif state.configuration.k != k:
            mismatch = f"a member of a cluster with k={state.configuration.k}, and this one has k={k}"
        elif cluster_id not in (None, state.configuration.cluster_id, *state.predecessors):
            mismatch = (
                f"a member of cluster {state.configuration.cluster_id}, and this one joins {cluster_id}"
            )
        if mismatch is not None:
            raise self._error(
                f"it belongs to {mismatch}",
                "use another file, or restore the member's previous configuration",
            )
        self._saved = state.configuration, state.predecessors
        return state

    def save(self, state: DurableState | None) -> None:
        """Replace the state, or delete it; this is on disk when the method returns.

        An unchanged configuration is not written again.
        """
        if state is None:
            with self._transaction():
                self._write(_AGREEMENT, b"")
            return
        agreement = encode_agreement(state, self._cluster_name)
        saved = state.configuration, state.predecessors
        changed = self._saved is None or self._saved[0] is not saved[0] or self._saved[1] != saved[1]
        configuration = encode_configuration(state) if changed else None
        with self._transaction():
            self._write(_AGREEMENT, agreement)
            if configuration is not None:
                self._write(_CONFIGURATION, configuration)
        self._saved = saved

    @property
    def is_outlived(self) -> bool:
        """Whether the work of this file's last process may go on until its lease expires."""
        return os.path.lexists(self._deadline_mark)

    def share_deadline(self) -> None:
        """Record that work may outlive this process until its lease expires. Thread-safe.

        The record is an empty file, because only one thread may use the database. It need not reach the
        disk: a loss of power ends that work too.
        """
        if not self._shares_deadline:
            try:
                self._deadline_mark.touch()
            except OSError as error:
                raise self._error(str(error), _FIX_DISK) from error
            self._shares_deadline = True

    def forget_deadline(self) -> None:
        """Record that no work can outlive this process any more."""
        with suppress(OSError):  # it costs only a wait
            self._deadline_mark.unlink()

    def close(self) -> None:
        """Close and unlock the file. Idempotent."""
        _connections.discard(self._connection)
        self._connection.close()
        unlock_file(self._lock)
        self._lock = None

    def _open(self) -> None:
        with self._explained():
            # the lock of the first transaction is kept until the connection is closed
            self._connection.execute("PRAGMA locking_mode = EXCLUSIVE")
            self._connection.execute("PRAGMA synchronous = FULL")
            # macOS otherwise leaves the data in the disk's cache
            self._connection.execute("PRAGMA fullfsync = ON")
        with self._transaction():
            if self._is_empty():
                self._connection.execute(_TABLE)
                self._connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
                self._write(_AGREEMENT, b"")
            # written also when it is the same, so that a file that cannot be written is found now
            self._connection.execute(f"PRAGMA user_version = {FORMAT}")

    def _is_empty(self) -> bool:
        """Return whether the database is new. Raise if it is not a state file that this release can read."""
        [application_id] = self._connection.execute("PRAGMA application_id").fetchone()
        [version] = self._connection.execute("PRAGMA user_version").fetchone()
        [tables] = self._connection.execute("SELECT count(*) FROM sqlite_master").fetchone()
        if not (application_id or version or tables):
            return True
        if application_id != APPLICATION_ID:
            raise self._error("it is a database of another application", "give another path")
        if not 1 <= version <= FORMAT:
            raise self._error(
                f"it has format {version}, and this version of the library reads 1 to {FORMAT}",
                "use the version that wrote it, or give another path to join as a new member",
            )
        return False

    def _read(self, name: str) -> bytes:
        with self._explained():
            row = self._connection.execute(
                "SELECT content, checksum FROM record WHERE name = ?", (name,)
            ).fetchone()
        content, checksum = row or (None, None)
        # a damaged database may have values of any type
        if not isinstance(content, bytes) or checksum != _checksum(name, content):
            raise self._error(_DAMAGED, _NEW_MEMBER)
        return content

    def _write(self, name: str, content: bytes) -> None:
        self._connection.execute(
            "INSERT INTO record VALUES (?, ?, ?) ON CONFLICT (name)"
            " DO UPDATE SET content = excluded.content, checksum = excluded.checksum",
            (name, content, _checksum(name, content)),
        )

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        with self._explained():
            self._connection.execute("BEGIN EXCLUSIVE")
            try:
                yield
                self._connection.execute("COMMIT")
            except BaseException:
                # SQLite has ended the transaction already after some errors
                with suppress(sqlite3.Error):
                    self._connection.execute("ROLLBACK")
                raise

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR) & 0xFF
            raise self._error(str(error), _REMEDIES.get(code, _FIX_DISK)) from error
        except UnicodeDecodeError as error:
            # SQLite quotes damaged text in its messages
            raise self._error(_DAMAGED, _NEW_MEMBER) from error

    def _error(self, problem: str, remedy: str) -> StateFileError:
        return StateFileError(f"cannot use the state file {self.path}: {problem}; {remedy}")


def _checksum(name: str, content: bytes) -> bytes:
    return xxhash.xxh3_128(name.encode() + content).digest()


_connections: set[sqlite3.Connection] = set()
"""The open connections of this process."""


def _disown() -> None:
    """Keep the connections open in a forked child: closing one could undo what the parent is writing."""
    for connection in _connections:
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection))
    _connections.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown)
