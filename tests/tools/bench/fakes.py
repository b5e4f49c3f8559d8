"""Results made up for the tests."""

import json
import os
import sys
from pathlib import Path

from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.meter import Moment, Traffic, Usage
from rapid._tools.bench.origin import Origin
from rapid._tools.bench.runs import Run, load
from rapid._tools.bench.store import FAILED, MISSING, OK, Plan, Process, Reported, Store
from rapid._tools.bench.sweep import Variant

RUN = [sys.executable, "-m", "rapid", "bench", "run", "--peers", "rapid-embedded"]
ORIGIN = Origin(
    begun=1000.0,
    command="rapid bench run",
    code="aaaa",
    dirty=False,
    cpu="Abacus",
    cores=2,
    memory=2**34,
    kernel="6.1",
    python="CPython 3.11",
    libraries="{}",
    settings="{}",
    network="own",
)
SETTLE = (("settle", 1.0),)


def process(number: int, *views: tuple[float, int], killed: float | None = None) -> Process:
    """A joiner, or the founder for number 0."""
    role = "joiner" if number else "founder"
    return Process(f"127.0.0.1:{7400 + number}", role, 1.0, killed, number, views)


def moment(name: str, at: float, cpu: dict[int, float], **fields: float) -> Moment:
    """Each process's CPU seconds; 10 MB of memory at ``settled``."""
    size = 10_000_000 if name == "settled" else None
    usage = {group: Usage(spent, 0.0, size, size) for group, spent in cpu.items()}
    traffic = Traffic(int(fields.get("bytes", 0)), int(fields.get("packets", 0)))
    return Moment(name, at, traffic, fields.get("busy", 0.0), fields.get("own", 0.0), usage)


def bootstrap_of_three(store: Store, session: int, system: str = "rapid", number: int = 1) -> None:
    """All are released at 10; the last sees all at 12.5."""
    plan = Plan("bootstrap", system, "1", 3, number, SETTLE)
    processes = [
        process(0, (9.0, 1), (11.0, 3)),
        process(1, (11.5, 2), (12.0, 3)),
        process(2, (12.5, 3)),
    ]
    moments = [
        moment("released", 10.0, {0: 1.0, 1: 1.0, 2: 1.0}, bytes=100, packets=1, busy=50.0, own=1.0),
        moment("formed", 13.0, {0: 1.5, 1: 1.5, 2: 2.0}, bytes=5100, packets=11, busy=55.0, own=2.0),
        moment("settled", 14.0, {0: 1.5, 1: 1.5, 2: 2.0}),
    ]
    store.end(store.begin(session, plan), OK, None, processes, moments)


def cold_bootstrap_of_three(store: Store, session: int) -> None:
    """The first is started at 5; the last sees all at 12.5."""
    plan = Plan("bootstrap-cold", "rapid", "1", 3, 1, SETTLE)
    processes = [process(0, (9.0, 1), (11.0, 3)), process(1, (12.0, 3)), process(2, (12.5, 3))]
    moments = [
        moment("started", 5.0, {}, bytes=100, packets=1, busy=50.0, own=1.0),
        moment("formed", 13.0, {0: 1.5, 1: 1.5, 2: 2.0}, bytes=5100, packets=11, busy=57.0, own=2.0),
        moment("settled", 14.0, {0: 1.5, 1: 1.5, 2: 2.0}),
    ]
    store.end(store.begin(session, plan), OK, None, processes, moments)


def crash_of_four(store: Store, session: int, system: str, seconds: float, number: int = 1) -> None:
    """One is killed at 10; the others remove it half a second apart, the last after ``seconds``."""
    processes = [process(each, (5.0, 4), (10.0 + seconds - each / 2, 3)) for each in range(3)]
    processes.append(process(3, (5.0, 4), killed=10.0))
    moments = [moment("killed", 10.0, {}), moment("agreed", 10.0 + seconds, {})]
    plan = Plan("crash", system, "1", 4, number, SETTLE)
    store.end(store.begin(session, plan), OK, None, processes, moments)


def missing(store: Store, session: int, system: str) -> None:
    """It could not be built."""
    run = store.begin(session, Plan("bootstrap", system, "1", 3, 1, SETTLE))
    store.end(run, MISSING, "install Go")


def only(file: Path) -> Run:
    """The one run of a file."""
    with Store(file) as store:
        (run,) = load(store)
    return run


def read_measurements(file: Path) -> dict[str, dict[str, float]]:
    """Return what a script has stored, by system."""
    with Store(file) as store:
        return {run.system: run.measurements for run in load(store)}


def environment() -> dict[str, str]:
    """Return the environment of a process that imports from this checkout."""
    return {**os.environ, "PYTHONPATH": str(ROOT)}


def timed_bootstrap(
    store, session, seconds, *, system="rapid", number=1, others=0.0, reported=None, **changes
) -> None:
    """Store a run of ten seconds on two cores, in which other programs use ``others`` seconds of CPU.

    Without ``seconds`` it has failed.
    """
    plan = Plan("bootstrap", system, "1", 3, number, SETTLE, str(Variant(changes)), tuple(changes.items()))
    if seconds is None:
        store.end(store.begin(session, plan), FAILED, "late", reported=reported)
        return
    processes = [process(each, (10.0 + seconds, 3)) for each in range(3)]
    moments = [
        moment("released", 10.0, dict.fromkeys(range(3), 0.0)),
        moment("formed", 10.0 + seconds, dict.fromkeys(range(3), 1.0), busy=3.0),
        moment("settled", 20.0, dict.fromkeys(range(3), 1.0), busy=3.0 + others),
    ]
    store.end(store.begin(session, plan), OK, None, processes, moments, reported=reported)


def reported(sources="1111", **settings) -> Reported:
    """What members with these settings report."""
    return Reported(json.dumps({"k": 10, "rejoin_timeout": "inf"} | settings), sources)
