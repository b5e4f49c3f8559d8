"""No lifecycle needs an operator, and no shard has two owners. ``make worlds`` runs more."""

import pytest

from tests.support.markers import SLOW, slow_except, verify_except

from . import events
from .world import run_lifecycle


@pytest.mark.parametrize("seed", slow_except(range(len(events.ALL)), 2))
def test_two_replicas_heal_with_the_recipe(seed):
    run_lifecycle(seed, replicas=2)


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=SLOW), 3])
def test_one_replica_heals_with_default_settings(seed):
    run_lifecycle(seed, witness=False, replicas=1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", verify_except(range(10), *range(len(events.PLANNED))))
def test_planned_events_heal_with_default_settings(seed):
    run_lifecycle(seed, witness=False)


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("platform", ["dns", "api", "cache", "caches"])
@pytest.mark.parametrize("seed", range(len(events.ALL)))
def test_each_event_heals_on_each_platform(seed, platform):
    run_lifecycle(seed, platform=platform)
