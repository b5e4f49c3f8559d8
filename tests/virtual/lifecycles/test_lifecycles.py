"""No lifecycle needs an operator, and no shard has two owners. ``make worlds`` runs more."""

import pytest

from tests.support.markers import SLOW, slow_except

from . import events
from .world import run_lifecycle


@pytest.mark.parametrize("seed", slow_except(range(len(events.ALL)), 2, 7, 8, 9))
def test_two_replicas_heal_with_the_recipe(seed):
    run_lifecycle(seed, replicas=2)


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=SLOW), 3])
def test_one_replica_heals_with_default_settings(seed):
    run_lifecycle(seed, witness=False, replicas=1)


@pytest.mark.verify
@pytest.mark.parametrize("witness", [True, False])
@pytest.mark.parametrize("seed", range(60))
@pytest.mark.bulk
def test_any_lifecycle_heals(seed, witness):
    run_lifecycle(seed, witness=witness)


@pytest.mark.verify
@pytest.mark.parametrize("platform", ["api", "cache", "caches"])
@pytest.mark.parametrize("seed", range(len(events.ALL)))
def test_each_event_heals_on_the_other_platforms(seed, platform):
    run_lifecycle(seed, platform=platform)
