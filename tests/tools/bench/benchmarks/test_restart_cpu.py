"""``benchmarks.restart_cpu``."""

import pytest

from benchmarks import restart_cpu
from rapid._tools.bench.store import OK, Plan, Store
from tests.tools.bench.fakes import ORIGIN, bootstrap_of_three, moment, process


def test_a_new_process_counts_as_another_member_in_the_next_restart(tmp_path, capsys):
    moments = [
        moment("restart", 10, {0: 5, 1: 5, 2: 5}),
        moment("restart", 12, {0: 6, 2: 7, 3: 0.5}),
        moment("restarted", 16, {0: 8, 3: 3.5, 4: 0.5}),
        moment("settled", 20, {0: 50, 3: 50, 4: 50}),
    ]
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("churn", "rapid", "1", 3, 1))
        store.end(run, OK, None, [process(number) for number in range(5)], moments)
    restart_cpu.main([str(tmp_path / "db")])
    assert "| rapid 1 | 3 | 1 | 2 | 3 (2 to 4) | 4 (3 to 5) | 0.500 (" in capsys.readouterr().out


@pytest.mark.parametrize(("name", "problem"), [("db", "no successful run"), ("absent", "does not exist")])
def test_a_file_without_restarts_is_an_error(tmp_path, capsys, name, problem):
    with Store(tmp_path / "db") as store:
        bootstrap_of_three(store, store.session(ORIGIN))
    with pytest.raises(SystemExit):
        restart_cpu.main([str(tmp_path / name)])
    assert problem in capsys.readouterr().err
