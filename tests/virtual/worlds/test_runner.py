"""One command runs every kind of world, and reports a failure of each."""

import pytest

from tests.support.markers import slow_except
from tests.virtual.worlds.__main__ import main
from tests.virtual.worlds.kinds import KINDS


@pytest.mark.parametrize("kind", slow_except(KINDS, "leases"))
def test_a_world_of_each_kind_runs(kind, capsys):
    assert main([kind, "--seeds", "1", "--timeline"]) == 0
    assert "0 of 1 worlds failed" in capsys.readouterr().out


def fail(*_, **__):
    raise ValueError("planted")


@pytest.mark.parametrize(
    ("arguments", "target", "replacement"),
    [
        ("leases", "tests.protocol.lease.worlds.run_world", lambda seed: ["planted"]),
        ("locks", "tests.features.locking.worlds.World.run", fail),
        ("containers --flapping", "tests.virtual.lifecycles.flapping.run_flapping", fail),
        ("faulty", "tests.virtual.diagnosis.faulty.run_seed", fail),
    ],
)
def test_a_failure_is_reported_with_its_seed_and_its_command(
    arguments, target, replacement, monkeypatch, capsys
):
    monkeypatch.setattr(target, replacement)
    assert main([*arguments.split(), "--seeds", "3,7"]) == 1
    output = capsys.readouterr().out
    for part in (
        "seed 7 ",
        "planted",
        "2 of 2 worlds failed",
        f"tests.virtual.worlds {arguments} --timeline",
    ):
        assert part in output


def test_an_option_of_another_kind_is_refused(capsys):
    with pytest.raises(SystemExit):
        main(["locks", "--flapping"])
    assert "only for the kind containers" in capsys.readouterr().err
