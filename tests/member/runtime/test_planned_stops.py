"""Each way out leaves within its budget, and never costs the quorum."""

import asyncio
from itertools import product
from random import Random

import pytest

import rapid
from rapid import Settings
from rapid.testing import VirtualNetwork
from tests.member.runtime.planned_stops import EXTRAS, WAYS, Service, check, list_counts

OFFSETS = -2, -0.1, 0, 0.2, 1, 2, 3, 4, 6, 10
DELAYED, FAILED = "the leave takes longer", "the departure was not agreed on in time"
URGENT = WAYS[2:]


@pytest.mark.first_case
@pytest.mark.parametrize(("way", "extra"), list(zip(WAYS, EXTRAS, strict=True)))
def test_one_of_three_stops_just_after_another_has_failed(tmp_path, way, extra):
    check(tmp_path, 1, (3, 1, 1), True, way, 0.2, extra)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "counts"),
    [pytest.param(*case, marks=[pytest.mark.verify] * (case[1][0] > 5)) for case in enumerate(list_counts())],
    ids=str,
)
def test_each_number_of_failures_and_leavers(tmp_path, seed, counts):
    rng, extra = Random(seed), EXTRAS[seed // 2 % len(EXTRAS)]  # with work and without
    check(tmp_path, seed, counts, rng.random() < 0.75, rng.choice(WAYS), rng.choice(OFFSETS), extra)


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("extra", EXTRAS[:2])
@pytest.mark.parametrize("offset", OFFSETS)
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("is_silent", [True, False])
def test_each_way_out_at_each_offset(tmp_path, is_silent, way, offset, extra):
    check(tmp_path, 1, (3, 1, 1), is_silent, way, offset, extra)


def stop_one(way, settings=None, *, has_failure=False, **work):
    """Return the seconds that the stop of an owner takes, whether it has left, and the log."""

    async def main(network):
        service, addresses = Service(network, **work), [network.address() for _ in range(2 + has_failure)]
        for address in addresses:
            service.start(address, seeds=addresses, settings=settings)
        await network.until(service.is_whole, 60)
        await asyncio.sleep(12)
        addresses.remove(leaver := service.workers["a"][0] if service.works else addresses[0])
        await service.crash(addresses[1:], silent=True)
        seconds = await service.stop(leaver, way)
        await asyncio.sleep(30)
        assert not service.overlaps
        return seconds, service.is_whole(), network.timeline()

    return VirtualNetwork(seed=1).run(main)


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("way", "drain", "settings"),
    [
        ("cancellation", 9, None),
        ("exception", 9, None),
        ("return", 9, None),
        ("cancellation", 1.7, Settings(stay_factor=1)),
        ("cancellation", 9, Settings(leave_timeout=2)),
    ],
)
def test_the_end_of_the_member_cuts_no_drain_of_another_task(way, drain, settings):
    seconds, has_left, log = stop_one(way, settings, drain=drain)
    assert has_left
    assert drain < seconds < drain + 0.3
    assert "cut short" not in log


def test_a_drain_that_outlasts_its_own_timeout_leaves_time_for_the_leave():
    seconds, has_left, log = stop_one("cancellation", drain=60)
    assert has_left
    assert 10 < seconds < 10.3
    assert any("cut short" in line and "handoff_timeout" in line for line in log.splitlines())


def test_a_strict_limit_cuts_the_drain_and_leaves_time_for_the_leave():
    seconds, has_left, log = stop_one("cancellation", Settings(stay_factor=1))
    assert has_left
    assert 1 < seconds < 2
    assert any("cut short" in line and "exit_timeout" in line for line in log.splitlines())


def test_work_without_a_drain_delays_the_leave_only_until_its_lease_ends():
    seconds, has_left, _ = stop_one("cancellation", Settings(exit_timeout=10), drain=None, clean_up=60)
    assert has_left
    assert seconds < 2 * Settings().lease


def test_a_clean_up_beyond_the_timeout_of_the_application_prevents_the_leave():
    seconds, has_left, log = stop_one("cancellation", Settings(stay_factor=1), clean_up=60)
    assert not has_left
    assert seconds == pytest.approx(2.0, abs=0.15)
    assert "exclusive work has not ended in time, so this member could not leave" in log


@pytest.mark.first_case
@pytest.mark.parametrize("way", URGENT)
def test_a_needed_voter_stays_and_says_why(way):
    seconds, has_left, log = stop_one(way, has_failure=True, works=False)
    assert has_left
    assert 2 < seconds < 8
    assert (log.count(DELAYED), log.count(FAILED)) == (1, 0)


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("way", "name"), [*product(URGENT, ["exit_timeout"]), *product(["return", "exit"], ["leave_timeout"])]
)
def test_a_strict_timeout_is_a_limit_and_the_member_names_the_consequence(way, name):
    seconds, has_left, log = stop_one(
        way, Settings(stay_factor=1, **{name: 2.0}), has_failure=True, works=False
    )
    assert not has_left
    assert seconds == pytest.approx(2.0, abs=0.1)
    [warning] = [line for line in log.splitlines() if FAILED in line]
    assert "quorum" in warning


def test_the_exit_of_an_async_singleton_without_a_lease_waits_for_its_clean_up():
    async def run(token):
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(100)

    async def main(network):
        async with rapid.singleton(await network.add(), run, name="", exclusive=False, grace=3):
            await asyncio.sleep(1)
            began = network.now
        assert network.now - began == pytest.approx(100, abs=0.1)
        assert "was cancelled and does not end" in network.timeline()

    VirtualNetwork().run(main)
