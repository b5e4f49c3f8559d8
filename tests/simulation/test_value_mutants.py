"""Each rule of agreed values, broken by a planted bug that a random world or a directed test finds."""

import pytest

from rapid.overlay.agreed_values import NO_VALUES, AgreedValues
from rapid.overlay.configuration import Configuration
from rapid.protocol.own_writes import OwnWrites
from rapid.simulation.random_worlds.writing import WritingFleet, WritingForcing, WritingPowerLoss
from tests.support.markers import SLOW

BUDGET = 40
"""Worlds in which a planted bug must show."""


def all_racing_writes_win(plant):
    plant.setattr(AgreedValues, "select", lambda values, writes: tuple(sorted(writes, key=lambda w: w.name)))


def a_write_is_set_without_comparing(plant):
    plant.setattr(AgreedValues, "_problem", lambda *_: None)
    plant.setattr(OwnWrites, "applicable", lambda writes, _: list(writes._expected))
    plant.setattr(OwnWrites, "withdraw", lambda *_: None)


def a_view_change_drops_untouched_values(plant):
    plant.setattr(AgreedValues, "apply", lambda values, writes: AgreedValues(writes))


def a_write_is_offered_in_one_epoch_only(plant):
    plant.setattr(OwnWrites, "__bool__", lambda _: False)


def a_forced_cluster_drops_values(plant):
    real = Configuration.of

    def of(cluster_id, version, members, k, values=NO_VALUES, seats=()):
        # the invariants rebuild each view from a dictionary's values
        return real(cluster_id, version, members, k, NO_VALUES if isinstance(members, list) else values)

    plant.setattr(Configuration, "of", of)


@pytest.mark.parametrize(
    ("mutant", "kind", "invariant"),
    [
        pytest.param(all_racing_writes_win, WritingPowerLoss, "values", marks=SLOW),
        pytest.param(a_write_is_set_without_comparing, WritingPowerLoss, "values", marks=SLOW),
        pytest.param(a_view_change_drops_untouched_values, WritingPowerLoss, "I7", marks=SLOW),
        pytest.param(a_write_is_offered_in_one_epoch_only, WritingFleet, "still waits", marks=SLOW),
        (a_forced_cluster_drops_values, WritingForcing, "predecessor"),
    ],
)
def test_a_random_world_finds_the_planted_bug(mutant, kind, invariant):
    for seed in range(BUDGET):
        with pytest.MonkeyPatch.context() as plant:
            mutant(plant)
            problem = kind(seed).run().problem
        if problem is not None and invariant in problem and kind(seed).run().problem is None:
            return
    raise AssertionError(f"{mutant.__name__} survived {BUDGET} worlds")
