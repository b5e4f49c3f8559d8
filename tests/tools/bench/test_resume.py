"""``--resume`` repeats only the runs without a result from the same code and machines."""

from dataclasses import replace
from pathlib import Path

import pytest

from rapid._tools.bench.origin import Origin
from rapid._tools.bench.runner import STORED, run_plans
from rapid._tools.bench.store import FAILED, INTERRUPTED, MISSING, OK, RUNNING, Plan, Store
from rapid._tools.bench.testbed import LocalTestbed

from .fakes import ORIGIN

PLAN = Plan("crash", "memberlist", "1", 5, 1, (("settle", 1.0), ("fraction", 0.1)))


def is_skipped(file: Path, plan: Plan, outcome: str, origin: Origin = ORIGIN, *, resume: bool = True) -> bool:
    # the peer is missing, so that a repeated run starts no process
    testbed = LocalTestbed(ORIGIN, {"memberlist": "no Go"})
    with Store(file) as store:
        store.end(store.begin(store.session(origin), plan), outcome)
        outcomes = run_plans([PLAN], 1.0, testbed, store, store.session(ORIGIN), resume=resume)
        assert (outcomes, store.count_runs()) in (({STORED: 1}, 1), ({MISSING: 1}, 2))
    return STORED in outcomes


@pytest.mark.parametrize("outcome", [OK, FAILED, MISSING, INTERRUPTED, RUNNING])
def test_only_a_result_is_skipped(outcome: str, tmp_path: Path) -> None:
    assert is_skipped(tmp_path / "db", PLAN, outcome) == (outcome in (OK, FAILED))


@pytest.mark.parametrize(
    "change",
    [{"nodes": 6}, {"number": 2}, {"version": "2"}, {"options": (("settle", 2.0), ("fraction", 0.1))}],
)
def test_another_plan_does_not_count(change: dict[str, object], tmp_path: Path) -> None:
    assert not is_skipped(tmp_path / "db", replace(PLAN, **change), OK)


@pytest.mark.parametrize("change", [{"code": "bbbb"}, {"cores": 4}, {"python": "CPython 3.13"}])
def test_other_code_or_machines_do_not_count(change: dict[str, object], tmp_path: Path) -> None:
    assert not is_skipped(tmp_path / "db", PLAN, OK, replace(ORIGIN, **change))


def test_without_resume_everything_runs(tmp_path: Path) -> None:
    assert not is_skipped(tmp_path / "db", PLAN, OK, resume=False)
