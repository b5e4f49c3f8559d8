"""The paper's scenarios at sizes for every day; the paper's own sizes are marked ``verify``."""

import pytest

from rapid.simulation import ScenarioError
from tests.simulation import scenarios
from tests.support.markers import SLOW, slow_except, slow_for

LARGE = [pytest.mark.verify, pytest.mark.timeout(900)]
SEEDS = range(1, 4)
STEPS = ("vote", "prepare", "promise", "accept")


@pytest.mark.parametrize("n", [*slow_for([1, 2, 5, 200, 2000], 200, 2000), pytest.param(10_000, marks=LARGE)])
def test_bootstrap(n: int) -> None:
    assert scenarios.bootstrap(n).now < 30


@pytest.mark.parametrize("n", [100, pytest.param(1000, marks=LARGE)])
def test_10_members_crash_in_one_view_change(n: int) -> None:
    scenarios.crash(n, failed=10)


@pytest.mark.parametrize(("n", "seed"), [(5, 1), (9, 2), (20, 3), (40, 1), pytest.param(400, 1, marks=LARGE)])
def test_a_quarter_of_the_members_crash(n: int, seed: int) -> None:
    scenarios.quarter_crash(n, seed)


@pytest.mark.each_value
@pytest.mark.parametrize("n", [2, 4, 5, pytest.param(10, marks=SLOW)])
@pytest.mark.parametrize("seed", SEEDS)
def test_half_of_the_members_crash_and_the_rest_say_so(n: int, seed: int) -> None:
    scenarios.half_crash(n, seed)


def test_half_of_20_members_crash_and_the_rest_say_so() -> None:
    scenarios.half_crash(20, 1)


@pytest.mark.parametrize("n", [10, pytest.param(50, marks=SLOW), pytest.param(200, marks=LARGE)])
@pytest.mark.parametrize("part", [pytest.param(0.1, marks=SLOW), 0.4])
def test_a_minority_that_is_cut_off_says_so_in_time(n: int, part: float) -> None:
    scenarios.minority(n, part=part)


@pytest.mark.each_value
@pytest.mark.parametrize("n", [5, 10, 50])
@pytest.mark.parametrize("seed", slow_except(SEEDS, 1))
def test_who_hears_most_members_but_not_those_it_observes_has_not_lost_the_quorum(n: int, seed: int) -> None:
    scenarios.asymmetric_loss(n, seed)


@pytest.mark.slow
@pytest.mark.parametrize("n", [100, pytest.param(1000, marks=LARGE)])
@pytest.mark.parametrize("scenario", [scenarios.ingress_loss, scenarios.egress_loss, scenarios.flip_flop])
def test_1_percent_of_the_members_have_bad_links(scenario: scenarios.Sized, n: int) -> None:
    scenario(n)


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("part", [0.1, 0.2, 0.3])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_rack_with_loss(seed: int, part: float) -> None:
    scenarios.rack_loss(30, seed, part=part)


@pytest.mark.slow
@pytest.mark.parametrize("hours", [0.25, pytest.param(2.0, marks=LARGE)])
def test_a_little_loss_everywhere(hours: float) -> None:
    scenarios.light_loss(12, hours=hours)


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("observers", [4, 5, 6])
@pytest.mark.parametrize("seed", SEEDS)
def test_cut_off_from_some_observers(observers: int, seed: int) -> None:
    scenarios.partly_cut_off(50, seed, observers=observers)


@pytest.mark.each_value
@pytest.mark.parametrize("seconds", [1.5, 5.0, 10.0, pytest.param(20.0, marks=SLOW)])
@pytest.mark.parametrize("seed", slow_except(SEEDS, 1))
def test_pauses(seconds: float, seed: int) -> None:
    scenarios.pause(30, seed, seconds=seconds)


@pytest.mark.slow
@pytest.mark.parametrize(("n", "joiners"), [(20, 40), pytest.param(50, 200, marks=LARGE)])
def test_a_storm_of_joiners(n: int, joiners: int) -> None:
    scenarios.join_storm(n, joiners=joiners)


@pytest.mark.parametrize("gap", slow_except([0.0, 1.0, 5.0, 20.0, 60.0], 0.0))
def test_a_rolling_restart(gap: float) -> None:
    scenarios.rolling_restart(8, gap=gap)


@pytest.mark.slow
def test_hasty_restarts_of_30() -> None:
    scenarios.hasty_restarts(30, takes=0.4)


@pytest.mark.each_value
@pytest.mark.parametrize("sides", [(3, 2), (2, 2)])
@pytest.mark.parametrize("step", slow_for(STEPS, "promise"))
@pytest.mark.parametrize("seed", range(1, 9))
def test_a_partition_at_each_step(sides: tuple[int, ...], step: str, seed: int) -> None:
    scenarios.partition(sides, seed, step=step)


@pytest.mark.each_value
@pytest.mark.parametrize("n", [7, 8, 9, pytest.param(12, marks=SLOW)])
@pytest.mark.parametrize("after", STEPS[1:])
@pytest.mark.parametrize("seed", SEEDS)
def test_the_coordinator_crashes(n: int, after: str, seed: int) -> None:
    scenarios.coordinator_crash(n, seed, after=after)


def test_a_bad_parameter_is_refused() -> None:
    with pytest.raises(ScenarioError, match=r"^observers: "):
        scenarios.partly_cut_off(12, observers=99)
    with pytest.raises(ScenarioError, match=r"^step: "):
        scenarios.partition(step="never")
    with pytest.raises(ScenarioError, match=r"^n: "):
        scenarios.coordinator_crash(5)
