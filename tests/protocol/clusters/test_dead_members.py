"""A delay that is over, or that is the observers' own, does not keep a dead member in the view."""

from statistics import median

import pytest

from tests.support.markers import SLOW
from tests.virtual.availability.grid import STORIES


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("cell", "seconds"),
    [
        ("killed/spike/10", 0.6),
        ("silent/outage/3", 9.0),
        ("silent/stalls/3", 30.0),
        ("silent/stalls/5/leases", 30.0),
        ("one-way/stalls/5", 30.0),
        ("silent/starved/5", 23.0),
        ("one-way/starved/3", 30.0),
        pytest.param("killed/starved/10/leases", 30.0, marks=SLOW),
        pytest.param("silent/spike/50", 11.5, marks=pytest.mark.verify),
    ],
)
def test_a_dead_member_goes_in_time_and_alone(cell, seconds):
    runs = [STORIES[cell](seed) for seed in range(5)]
    assert median(run["stayed"] for run in runs) <= seconds
    assert not any(run["evictions"] for run in runs)


@pytest.mark.parametrize("seeds", [pytest.param(1, marks=SLOW), pytest.param(5, marks=pytest.mark.verify)])
def test_a_spike_is_not_taken_for_overload_while_timers_are_punctual(monkeypatch, seeds):
    monkeypatch.setattr("tests.virtual.availability.grid.delay_timers", lambda *_: None)
    assert median(STORIES["silent/spike/50"](seed)["stayed"] for seed in range(seeds)) <= 9.5
