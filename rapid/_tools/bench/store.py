"""Stores the runs of all benchmarks in an SQLite file. Results are computed from them when they are read."""

import json
import sqlite3
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, closing
from dataclasses import asdict, astuple, dataclass, field
from pathlib import Path
from typing import Any, override

from rapid._tools.bench.joining import Joining
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.meter import Moment, Usage
from rapid._tools.bench.origin import BEFORE, Origin
from rapid._tools.bench.schema import FORMAT, MIGRATIONS, SCHEMA
from rapid.errors import RapidError

RUNNING, OK, FAILED, MISSING, INTERRUPTED = "running", "ok", "failed", "missing", "interrupted"
SPOILED = "spoiled"
"""The outcome of a run in which a host failed, or whose members had other settings or code than planned.
Its measurements are stored, but no figure uses them."""
_BUSY_TIMEOUT = 120.0
"""Seconds to wait for another benchmark that writes to the same file."""


@dataclass(frozen=True, slots=True)
class Process:
    """A member or server of a benchmark run. ``group`` is its key in the CPU and memory measurements."""

    name: str
    role: str
    started: float
    killed: float | None
    group: int
    views: tuple[tuple[float, int], ...]
    """The time and the size of each view that it reported."""
    removals: tuple[tuple[float, str], ...] = ()
    """Times and names of members that were in one of its views and not in the next."""
    host: str | None = None


@dataclass(frozen=True, slots=True)
class HostRecord:
    """A remote host of a benchmark run, with the accuracy of its timing, in seconds.

    ``offset`` is its clock minus the controller's, within ``error``. ``late`` is the longest delay of a
    scheduled action.
    """

    name: str
    address: str
    machine: str
    python: str
    offset: float
    error: float
    late: float


@dataclass(frozen=True, slots=True)
class Reported:
    """What a run's members stated they ran: their settings as JSON, and a digest of their package."""

    settings: str
    sources: str | None


@dataclass(frozen=True, slots=True)
class Plan:
    """The specification of one benchmark run: the experiment, system, cluster size and settings."""

    experiment: str
    system: str
    version: str
    nodes: int
    number: int
    options: tuple[tuple[str, float], ...] = ()
    variant: str = ""
    changes: tuple[tuple[str, float], ...] = ()
    """The settings that ``variant`` names."""
    is_baseline: bool = False
    """Whether it runs the version of ``--against``."""
    seed_offset: int = field(default=0, compare=False)
    """Shifts the random seed past the seeds that stored runs have used."""

    @property
    def seed(self) -> int:
        """The seed of the run's random choices."""
        return self.number + self.seed_offset

    @property
    def layout(self) -> Layout:
        """The run's number of members per process, and the factor by which their timers are slowed."""
        return Layout.of(dict(self.options))

    @override
    def __str__(self) -> str:
        name = " ".join(filter(None, (self.system, self.variant, f"({BEFORE})" if self.is_baseline else "")))
        name = ", ".join([self.layout.annotate(name), *Joining.of(dict(self.options)).list_notes()])
        return f"{self.experiment} of {self.nodes} {name}, run {self.number}"


class Store:
    """A results file, which is created if it does not exist. Each run is written at its end, atomically.

    A file of an earlier format is converted; with ``read_only`` only a copy in memory is, so that the release
    that wrote the file can still open it. Raises RapidError if the file is not a results file.
    """

    def __init__(self, file: Path, *, read_only: bool = False) -> None:
        with ExitStack() as on_failure:
            try:
                self._db = sqlite3.connect(file, timeout=_BUSY_TIMEOUT)
                on_failure.callback(self.close)
                if self._read_format() != FORMAT:
                    self._convert(file, read_only)
            except sqlite3.Error as problem:
                raise RapidError(
                    f"{file} is not a database of results: {problem}; name another file"
                ) from problem
            on_failure.pop_all()

    def _convert(self, file: Path, read_only: bool) -> None:
        if read_only:
            with closing(self._db) as stored:
                self._db = sqlite3.connect(":memory:")
                stored.backup(self._db)
        self._db.autocommit = True  # otherwise executescript would commit the open transaction
        # another benchmark may create or migrate the file at the same time
        self._db.execute("begin immediate")
        self._migrate(file)
        self._db.execute("commit")
        self._db.autocommit = sqlite3.LEGACY_TRANSACTION_CONTROL

    def _read_format(self) -> int:
        return int(self.rows("pragma user_version")[0][0])

    def _migrate(self, file: Path) -> None:
        if not self.rows("select 1 from sqlite_master"):
            self._db.executescript(SCHEMA)
        for old, script in enumerate(MIGRATIONS, 1):
            if self._read_format() == old:
                self._db.executescript(script)
        if (found := self._read_format()) != FORMAT:
            raise RapidError(f"{file} has the format {found}, not 1 to {FORMAT}; name another file")

    def session(self, origin: Origin) -> int:
        """Store the code and machine of a benchmark invocation, and return the id that its runs refer to."""
        with self._db as db:
            return _insert(db, "sessions", asdict(origin))

    def begin(self, session: int, plan: Plan) -> int:
        """Store a new run with the outcome ``running``, and return its id."""
        row = {
            "session": session,
            "experiment": plan.experiment,
            "system": plan.system,
            "version": plan.version,
            "nodes": plan.nodes,
            "number": plan.number,
            "seed": plan.seed,
            "options": json.dumps(dict(plan.options), sort_keys=True),
            "variant": plan.variant,
            "changes": json.dumps(dict(plan.changes)),
            "begun": time.time(),
            "outcome": RUNNING,
        }
        with self._db as db:
            return _insert(db, "runs", row)

    def end(
        self,
        run: int,
        outcome: str,
        problem: str | None = None,
        processes: Iterable[Process] = (),
        moments: Iterable[Moment] = (),
        hosts: Iterable[HostRecord] = (),
        measurements: Mapping[str, float] | None = None,
        reported: Reported | None = None,
    ) -> None:
        """Store the end of a run with all its measurements, in one transaction."""
        with self._db as db:
            ids: dict[int, list[int]] = {}
            for process in processes:
                together = ids.setdefault(process.group, [])
                row = {
                    "run": run,
                    "name": process.name,
                    "role": process.role,
                    "started": process.started,
                    "killed": process.killed,
                    "host": process.host,
                    "inside": together[0] if together else None,
                }
                key = _insert(db, "processes", row)
                together.append(key)
                db.executemany(
                    "insert into views values (?, ?, ?)", [(key, at, size) for at, size in process.views]
                )
                db.executemany(
                    "insert into removals values (?, ?, ?)",
                    [(key, at, name) for at, name in process.removals],
                )
            for moment in moments:
                traffic = {} if moment.traffic is None else moment.traffic._asdict()
                row = {
                    "run": run,
                    "name": moment.name,
                    "at": moment.at,
                    "busy": moment.busy,
                    "own": moment.own,
                }
                key = _insert(db, "moments", row | traffic)
                samples = [
                    (key, member, *_divide(used, len(ids[group])))
                    for group, used in moment.usage.items()
                    for member in ids[group]
                ]
                db.executemany("insert into samples values (?, ?, ?, ?, ?, ?)", samples)
            for name, value in (measurements or {}).items():
                _insert(db, "measurements", {"run": run, "name": name, "value": value})
            for host in hosts:
                _insert(db, "hosts", {"run": run, **asdict(host)})
            if reported is not None:
                db.execute(
                    "update runs set settings = ?, sources = ? where id = ?", (*astuple(reported), run)
                )
            db.execute(
                "update runs set ended = ?, outcome = ?, problem = ? where id = ?",
                (time.time(), outcome, problem, run),
            )

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def rows(self, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Return the rows of a query."""
        return self._db.execute(query, values).fetchall()

    def records(self, query: str, *values: object) -> list[dict[str, Any]]:
        """Return the rows of a query as dictionaries by column."""
        cursor = self._db.execute(query, values)
        names = [column[0] for column in cursor.description]
        return [dict(zip(names, row, strict=True)) for row in cursor]

    def count_runs(self) -> int:
        """Return the number of stored runs."""
        return int(self.rows("select count(*) from runs")[0][0])

    def origins(self) -> dict[int, Origin]:
        """Return the code, machine and command of each stored benchmark invocation, by its id."""
        found = self.records("select * from sessions order by id")
        return {record.pop("id"): Origin(**record) for record in found}

    def __enter__(self) -> Store:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _divide(used: Usage, members: int) -> tuple[float | None, ...]:
    memory = (None if size is None else size // members for size in (used.rss, used.pss))
    return used.user / members, used.system / members, *memory


def _insert(db: sqlite3.Connection, table: str, row: dict[str, Any]) -> int:
    names, marks = ", ".join(row), ", ".join("?" * len(row))
    key = db.execute(f"insert into {table} ({names}) values ({marks})", list(row.values())).lastrowid
    assert key is not None, "a row was inserted"
    return key
