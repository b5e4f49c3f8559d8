"""Stores the runs of all benchmarks in an SQLite file. Results are computed from them when they are read."""

from __future__ import annotations

import json
import sqlite3
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from rapid.bench.layout import Layout
from rapid.bench.meter import Moment, Usage
from rapid.bench.origin import Origin
from rapid.errors import RapidError

RUNNING, OK, FAILED, MISSING, INTERRUPTED = "running", "ok", "failed", "missing", "interrupted"
SPOILED = "spoiled"
"""The outcome of a run in which a host failed. Its measurements are stored, but no figure uses them."""
_FORMAT = 4
_BUSY_TIMEOUT = 120.0
"""Seconds to wait for another benchmark that writes to the same file."""
SCHEMA = """
pragma user_version = 1;

-- one call of `rapid bench run`
create table sessions (
    id integer primary key,
    begun real not null,            -- unix time in seconds, as all times of real processes
    command text not null,
    code text not null,             -- commit; with a digest of the changes where there were any
    dirty integer not null,
    cpu text not null,
    cores integer not null,
    memory integer not null,        -- bytes
    kernel text not null,
    python text not null,
    libraries text not null,        -- JSON: name to version
    settings text not null,         -- JSON: of rapid's members
    network text not null           -- own: lo carried only the run; shared: anything else here too
) strict;

-- one cluster of one system, or the reason why there was none
create table runs (
    id integer primary key,
    session integer not null references sessions,
    experiment text not null,
    system text not null,
    version text not null,
    nodes integer not null,
    number integer not null,        -- 1, 2, ... of the same experiment, system and size
    options text not null,          -- JSON: of the experiment
    begun real not null,
    ended real,
    outcome text not null,          -- ok, failed, missing, interrupted, spoiled; running: it was cut short
    problem text                    -- why, unless ok
) strict;

-- the processes of a run; a restarted member is another process of the same name
create table processes (
    id integer primary key,
    run integer not null references runs,
    name text not null,             -- the address
    role text not null,             -- founder, joiner, restarted, server, faulty (struck by a fault)
    started real not null,
    killed real                     -- when the benchmark ended it, if it did within the experiment
) strict;

-- all views, as the processes report them
create table views (
    process integer not null references processes,
    at real not null,               -- by the process's own clock; virtual seconds where simulated
    size integer not null
) strict;
create index views_of_process on views (process);

-- instants of an experiment, with cumulative counters
create table moments (
    id integer primary key,
    run integer not null references runs,
    name text not null,
    at real not null,
    bytes integer,                  -- carried by lo, IP headers included, each packet once
    packets integer,
    busy real,                      -- CPU seconds of the whole machine
    own real                        -- CPU seconds of the benchmark's own process
) strict;

-- resource usage of a process and its children at a moment
create table samples (
    moment integer not null references moments,
    process integer not null references processes,
    user real not null,             -- CPU seconds since its start
    system real not null,
    rss integer,                    -- bytes; null where memory was not measured
    pss integer
) strict;
create index samples_of_moment on samples (moment);
"""
"""Format 1. A new file is created in this format and then migrated, like an old one."""
_TO_FORMAT_2 = """
pragma user_version = 2;

-- early files of format 1 have the former name of an option, and lack the next table
update runs set options = replace(options, '"part"', '"fraction"');

-- members that were in one view of a process and not in its next, for peers that report members
create table if not exists removals (
    process integer not null references processes,
    at real not null,
    name text not null              -- the address
) strict;
create index if not exists removals_of_process on removals (process);

alter table processes add column host text /* the name in the inventory; null on a single machine */;

-- the hosts of a run on an inventory; all stored times are already corrected by the offset
create table hosts (
    run integer not null references runs,
    name text not null,
    address text not null,
    machine text not null,
    python text not null,
    "offset" real not null,         -- the host's clock minus the controller's, in seconds
    error real not null,            -- the bound of the offset's error
    late real not null              -- the longest delay of a joint release or fault on this host
) strict;
"""
_TO_FORMAT_3 = """
pragma user_version = 3;

alter table runs add column variant text not null default '' /* one of a script's cases, as the fault */;

-- the numbers of a run that a script has measured itself; such a run has no processes or moments
create table measurements (
    run integer not null references runs,
    name text not null,             -- the identifier of the quantity
    value real not null
) strict;
"""
_TO_FORMAT_4 = """
pragma user_version = 4;

-- The options of a run may have slow and members_per_process, which are 1 if absent, and kill instead of
-- fraction. Each member of a shared process has a row in processes, and an equal part of the samples.
alter table processes add column inside integer references processes /* the first member of its process */;
"""


@dataclass(frozen=True, slots=True)
class Process:
    """A member or server of a run. ``group`` is the key of its process in the usage of a moment."""

    name: str
    role: str
    started: float
    killed: float | None
    group: int
    views: tuple[tuple[float, int], ...]
    """Times and sizes."""
    removals: tuple[tuple[float, str], ...] = ()
    """Times and names of members that were in one of its views and not in the next."""
    host: str | None = None


@dataclass(frozen=True, slots=True)
class HostRecord:
    """A host of a run, with its clock's offset, the offset's error and its longest delay, in seconds."""

    name: str
    address: str
    machine: str
    python: str
    offset: float
    error: float
    late: float


@dataclass(frozen=True, slots=True)
class Plan:
    """A planned run."""

    experiment: str
    system: str
    version: str
    nodes: int
    number: int
    options: tuple[tuple[str, float], ...] = ()
    variant: str = ""

    @property
    def layout(self) -> Layout:
        """How its members share processes, and how much they are slowed."""
        return Layout.of(dict(self.options))

    def __str__(self) -> str:
        return f"{self.experiment} of {self.nodes} {self.layout.annotate(self.system)}, run {self.number}"


class Store:
    """A results file, which is created if it does not exist. Each run is written at its end, atomically.

    Raises RapidError if the file is not a results file.
    """

    def __init__(self, file: Path) -> None:
        try:
            self._db = sqlite3.connect(file, timeout=_BUSY_TIMEOUT)
        except sqlite3.Error as problem:
            raise RapidError(
                f"{file} is not a database of results: {problem}; name another file"
            ) from problem
        try:
            self._prepare(file)
        except BaseException:
            self._db.close()
            raise

    def _prepare(self, file: Path) -> None:
        try:
            if self._read_format() != _FORMAT:
                with self._db as db:
                    # another benchmark may create or migrate the file at the same time
                    db.execute("begin immediate")
                    self._migrate(file)
        except sqlite3.Error as problem:
            raise RapidError(
                f"{file} is not a database of results: {problem}; name another file"
            ) from problem

    def _read_format(self) -> int:
        return int(self.rows("pragma user_version")[0][0])

    def _migrate(self, file: Path) -> None:
        if not self.rows("select 1 from sqlite_master"):
            self._execute_script(SCHEMA)
        for old, script in enumerate((_TO_FORMAT_2, _TO_FORMAT_3, _TO_FORMAT_4), 1):
            if self._read_format() == old:
                self._execute_script(script)
        if (found := self._read_format()) != _FORMAT:
            raise RapidError(f"{file} has the format {found}, not 1 to {_FORMAT}; name another file")

    def _execute_script(self, script: str) -> None:
        """Execute statements in the open transaction, which ``executescript`` would commit first."""
        statement = ""
        for line in script.splitlines(keepends=True):
            statement += line
            if sqlite3.complete_statement(statement):
                self._db.execute(statement)
                statement = ""

    def session(self, origin: Origin) -> int:
        """Store a new session, and return its id."""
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
            "options": json.dumps(dict(plan.options), sort_keys=True),
            "variant": plan.variant,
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
        """Return the origin of each session, by id."""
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
