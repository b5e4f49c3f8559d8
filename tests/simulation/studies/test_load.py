"""Bootstraps and crashes on processors such as real ones."""

import pytest

from rapid.simulation import Processors, World
from rapid.simulation.studies.load import LoadStudy, Part


def test_a_bootstrap_takes_as_long_as_in_the_same_world() -> None:
    world = World(4, processors=Processors.measured(members=2))
    world.add_members(30)
    world.start("m0:7400")
    world.expect_agreement(30.0)
    world.start()
    seconds = world.expect_agreement(30.0)
    study = LoadStudy(nodes=(30,), per_core=2, crashed=3, seed=4)
    assert study.measure(Part(30, 0)).bootstrap == seconds


@pytest.mark.slow
def test_members_that_share_a_core_take_longer() -> None:
    alone, shared = (
        LoadStudy(nodes=(40,), per_core=members, crashed=4).measure(Part(40, 0)) for members in (1, 20)
    )
    assert alone.crash is not None
    assert shared.crash is not None
    assert alone.crash < shared.crash


def test_a_cluster_that_does_not_form_in_time_has_no_time(monkeypatch: pytest.MonkeyPatch) -> None:
    slow = Processors(received=5.0, members=1)
    monkeypatch.setattr(Processors, "measured", lambda **placement: slow)
    study = LoadStudy(nodes=(30,), crashed=3)
    assert study.measure(Part(30, 0)).bootstrap is None
