"""The fit of the simulator's processors, against runs with known figures."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from rapid._tools.bench.calibration import Calibration, Measured, measured, simulated
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import OK, Plan, Store
from rapid.cli import main
from rapid.errors import RapidError
from rapid.simulation import Processors

from .fakes import ORIGIN, bootstrap_of_three, moment, process


def crash_of_four(store: Store, session: int) -> None:
    """All are released at 10 and see all at 11. One is killed at 13, and the others agree at 14."""
    processes = [process(number, (11.0, 4), (14.0, 3)) for number in range(3)]
    processes.append(process(3, (11.0, 4), killed=13.0))
    moments = [
        moment(name, at, dict.fromkeys(range(4), cpu))
        for name, at, cpu in (("released", 10.0, 1.0), ("formed", 11.0, 1.5), ("killed", 13.0, 1.75))
    ]
    moments.append(moment("agreed", 14.0, dict.fromkeys(range(3), 2.0)))
    plan = Plan("crash", "rapid", "1", 4, 1, (("fraction", 0.25), ("settle", 2.0)))
    store.end(store.begin(session, plan), OK, None, processes, moments)


def test_figures_of_stored_runs(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        session = store.session(ORIGIN)
        bootstrap_of_three(store, session)
        bootstrap_of_three(store, session, system="another")
        crash_of_four(store, session)
        three, four = measured(load(store))
    assert (three.nodes, three.runs, three.crashed) == (3, 1, 0)
    assert three.figures == {"bootstrap": 2.5, "bootstrap CPU": 2.0}
    assert (four.nodes, four.runs, four.crashed, four.settle) == (4, 1, 1, 2.0)
    assert four.figures == {
        "bootstrap": 1.0,
        "bootstrap CPU": 2.0,
        "settling CPU": 1.0,
        "crash": 1.0,
        "crash CPU": 0.75,
    }


def test_without_runs_there_is_nothing_to_fit() -> None:
    with pytest.raises(RapidError, match="no successful runs"):
        measured([])


@pytest.mark.slow
def test_the_fit_finds_other_costs() -> None:
    truth = Processors.measured(cores=2)
    cluster = Measured(12, 1, 2, 1.0, simulated(truth, Measured(12, 1, 2, 1.0, {}), 1))
    start = replace(truth, connected=3 * truth.connected, accepted=3 * truth.accepted)
    with ThreadPoolExecutor(1) as workers:
        errors = [error for _, error in Calibration([cluster], workers).fit(start)]
    assert errors == sorted(errors, reverse=True)
    assert errors[-1] < errors[0] / 4


def test_the_command_prints_costs_and_deviations(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Store(tmp_path / "db") as store:
        crash_of_four(store, store.session(ORIGIN))
    assert main(["bench", "calibrate", "--no-fit", str(tmp_path / "db")]) == 0
    printed = capsys.readouterr().out
    assert "Abacus" in printed
    assert "connected" in printed
    (line,) = (line for line in printed.splitlines() if line.split()[2:3] == ["crash"] and "CPU" not in line)
    assert line.split()[:4] == ["4", "1", "crash", "1.00"]
    assert line.endswith(" %")
