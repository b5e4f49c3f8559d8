"""Options may stand between positional arguments, and an invalid address is a bad argument."""

import pytest

from rapid.cli import bench, main, schedules
from tests.support.ports import free_port


@pytest.mark.parametrize("line", ["reset --admin 1 job", "--json reset --admin 1 job", "reset job --admin 1"])
def test_an_option_may_stand_before_the_name(line, monkeypatch):
    monkeypatch.setattr(schedules, "run", lambda args: (args.action, args.name))
    assert main(["schedules", *line.split()]) == ("reset", "job")


def test_an_option_may_stand_between_experiments(monkeypatch):
    monkeypatch.setattr(bench, "run", lambda args: (args.experiments, args.nodes))
    assert main(["bench", "run", "bootstrap", "--nodes", "5", "crash"]) == (["bootstrap", "crash"], (5,))


@pytest.mark.parametrize(
    "line", ["schedules reset --json a b", "bench run idle --what", "run --name a --what"]
)
def test_an_unknown_argument_is_still_refused(line, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert "unrecognized arguments" in capsys.readouterr().err


def test_release_seat_refuses_an_invalid_address_itself():
    assert main(["release-seat", "localhost", "--admin", str(free_port())]) == 2
