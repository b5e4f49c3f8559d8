"""Solving ends at its deadline and in bounded memory, for loads and capacities of any magnitude."""

import os
import random
import signal
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from rapid import StateError
from rapid.declarative import DataError, Model, SolveTimeout, program, solver
from tests.support.markers import SLOW, verify_except

from .policies import BALANCE, CAPACITY, FEWEST_MOVES, Tables
from .test_oracle import database

pytestmark = pytest.mark.linux


def cluster(members, shards, unit, slack=1.3, seed=0):
    generator = random.Random(seed)
    loads = [generator.randint(unit // 10 + 1, unit) for _ in range(shards)]
    capacity = min(int(sum(loads) / members * slack) + unit, 2**63 - 1)
    rows = [(f"m{n}", capacity, None, 0) for n in range(members)]
    return closing(database(Tables(rows, [(f"s{n}", load, None, None) for n, load in enumerate(loads)], [])))


def read_proc(pid, file, field):
    line = next(
        line for line in Path(f"/proc/{pid}/{file}").read_text().splitlines() if line.startswith(field)
    )
    return int(line.removeprefix(field).split()[0])


def read_unhindered_time():
    """Return the time less this thread's waits for a processor. Its wait for the solver still counts."""
    return time.monotonic() - int(Path("/proc/thread-self/schedstat").read_text().split()[1]) / 1e9


def solver_pid():
    solver.start_solver()
    return solver._idle[-1]._process.pid


def solve_and_check(db, policy, deadline, clock):
    model = Model(db, policy)
    began = clock()
    try:
        plan = model.solve(deadline)
    except DataError as error:
        plan, refusal = None, str(error)
    assert clock() - began <= 1.2 * deadline + 0.2
    if plan is None:
        assert sum(load for (load,) in db.execute("SELECT load FROM shards")) > 2**58, refusal
    else:
        plan.write(db)
        assert model.check() == ()
        assert not db.execute("SELECT 1 FROM shards WHERE controllable__member IS NULL").fetchall()


MAGNITUDES = st.integers(0, 18).map(lambda exponent: 10**exponent)
POLICIES = st.sampled_from([CAPACITY + BALANCE, CAPACITY + FEWEST_MOVES + BALANCE, BALANCE])


@given(unit=MAGNITUDES, policy=POLICIES, members=st.integers(2, 10), seed=st.integers(0, 99))
@example(unit=10**13, policy=CAPACITY + BALANCE, members=10, seed=1)
@settings(max_examples=6, deadline=None, suppress_health_check=list(HealthCheck))
def test_any_magnitude_gives_a_plan(unit, policy, members, seed):
    with cluster(members, 60, unit, seed=seed) as db:
        # processor time does not depend on the machine's load
        solve_and_check(db, policy, 0.15, time.thread_time)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("size", "deadline"), verify_except([((50, 1000), 1), ((20, 5000), 2), ((500, 5000), 30)], (50, 1000))
)
@given(unit=MAGNITUDES, policy=POLICIES, slack=st.sampled_from([1.02, 1.3, 1e6]))
@example(unit=10**9, policy=CAPACITY + BALANCE, slack=1.3)
@settings(max_examples=3, deadline=None, suppress_health_check=list(HealthCheck))
def test_any_magnitude_keeps_the_deadline_within_a_gigabyte(size, deadline, unit, policy, slack):
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before = read_proc("self", "status", "VmRSS:")
    with cluster(*size, unit, slack) as db:
        solve_and_check(db, policy, deadline, read_unhindered_time)
    grown = (read_proc("self", "status", "VmHWM:") - before) << 10
    assert grown + read_proc(solver_pid(), "limits", "Max address space") < 10**9


def test_the_solver_has_a_memory_limit():
    assert read_proc(solver_pid(), "limits", "Max address space") <= 640 << 20


@pytest.mark.parametrize("fault", [pytest.param(signal.SIGSTOP, marks=SLOW), signal.SIGKILL])
def test_a_solver_that_hangs_or_dies_is_replaced(fault):
    with cluster(3, 9, 10**12) as db:
        model = Model(db, CAPACITY + BALANCE)
        pid = solver_pid()
        os.kill(pid, fault)
        assert len(model.solve(0.5).moves) == 9
        assert model.solve(60).is_optimal
        assert not Path(f"/proc/{pid}").exists()


def test_large_numbers_are_exact():
    shards = [(f"s{n}", 2**55 + extra, None, None) for n, extra in enumerate((3, 3, 2, 2, 2, -(2**55) + 1))]
    with closing(database(Tables([("a", 2**63 - 1, None, 0), ("b", 1e30, None, 0)], shards, []))) as db:
        (balance,) = Model(db, CAPACITY + BALANCE).solve(60).objectives
    assert (balance.value, balance.bound) == (-(3 * 2**55 + 6),) * 2


def test_a_search_without_a_plan_ends_before_it_has_tried_all_values():
    with cluster(200, 1500, 100, slack=0.5) as db:
        model = Model(db, CAPACITY)
        began = time.thread_time()
        with pytest.raises(SolveTimeout):
            model.solve(1.0)
        assert time.thread_time() - began <= 1.4


def test_a_policy_that_outgrows_its_memory_is_refused(monkeypatch):
    monkeypatch.setattr(program, "CAPACITY", 1000)
    pairs = """CREATE CONSTRAINT pairs AS SELECT * FROM shards a JOIN shards b ON a.shard < b.shard
        MAXIMIZE a.controllable__member != b.controllable__member"""
    with cluster(3, 100, 10) as db, pytest.raises(DataError, match="too much memory"):
        Model(db, pairs).solve(60)


def test_a_solver_that_cannot_start_is_an_error(monkeypatch):
    monkeypatch.setattr(solver, "_idle", [])
    for executable in ("/nonexistent", "/bin/false"):
        monkeypatch.setattr(sys, "executable", executable)
        with cluster(1, 1, 1) as db, pytest.raises(StateError, match="cannot start the solver process"):
            Model(db, CAPACITY)
