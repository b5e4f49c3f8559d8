"""The rows about long calls in the table on the GIL in docs/operations/timing.md."""

from functools import partial

import pytest

from rapid import Settings
from tests.virtual.availability.grid import Leases
from tests.virtual.availability.membership import count_evictions, form


def stall(seed, size, busy, longest, *, repeats=True, **settings):
    """Return whether a member was evicted, and whether a lease lapsed, in a minute of such calls."""
    world, members = form(size, seed, settings=Settings(**settings))
    leases, formed = Leases(world), world.now

    def call(member):
        world.pause(member, seconds := longest * world.rng.uniform(0.8, 1.0))
        if repeats:
            world.after(seconds + 0.1, partial(call, member))

    for member in world.rng.sample(members, busy):
        world.after(2 * world.rng.random(), partial(call, member))
    world.run(60.0)
    return bool(count_evictions(world, members, formed)), bool(leases.interrupted)


@pytest.fixture(
    params=[[(0, 3)], pytest.param([(n, 3 + n % 2 * 2) for n in range(8)], marks=pytest.mark.verify)]
)
def runs(request):
    return request.param


def test_short_calls_on_a_minority_do_no_harm(runs):
    assert {stall(seed, size, size // 2, 0.5) for seed, size in runs} == {(False, False)}


def test_short_calls_on_all_need_a_longer_lease(runs):
    assert {stall(seed, size, size, 0.5, lease=5) for seed, size in runs} == {(False, False)}


def test_a_series_of_longer_calls_needs_a_longer_probe_timeout(runs):
    assert any(stall(seed, 3, 1, 1.0)[0] for seed in range(10))
    remedy = {"probe_timeout": 1.2, "probe_interval": 1.2, "lease": 10}
    assert {stall(seed, size, 1, 1.0, **remedy) for seed, size in runs} == {(False, False)}


def test_one_long_call_needs_a_longer_lease(runs):
    assert {stall(seed, size, 1, 3.0, repeats=False, lease=2) for seed, size in runs} == {(False, True)}
    assert {stall(seed, size, 1, 3.0, repeats=False, lease=9) for seed, size in runs} == {(False, False)}
