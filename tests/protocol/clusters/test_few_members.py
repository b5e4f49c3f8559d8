"""Clusters of two, three and four members, whose fast round tolerates no failure."""

import pytest

from rapid.protocol.outputs import QuorumLost
from tests.simulation.scenarios import stable_cluster, version

MANY = 12
SEEDS = range(1, 5)


def seconds_to_agree(size: int, seed: int, silent: bool) -> float:
    world = stable_cluster(size, seed)
    before = version(world)
    world.crash(f"m{size - 1}:7400", silent=silent)
    took = world.expect_agreement(30.0)
    assert version(world) == before + 1
    return took


@pytest.mark.first_case
@pytest.mark.parametrize("silent", [False, True])
def test_few_members_agree_on_a_crash_as_fast_as_many(silent: bool) -> None:
    """The fast round cannot win, so nobody waits for it: detection takes all the time there is."""
    slowest = {size: max(seconds_to_agree(size, seed, silent) for seed in SEEDS) for size in (3, 4, MANY)}
    assert slowest[3] <= slowest[MANY] + 0.2
    assert slowest[4] <= slowest[MANY] + 0.2


@pytest.mark.parametrize(("size", "crashed"), [(2, 1), (4, 2)])
def test_without_a_majority_the_rest_report_a_lost_quorum_and_keep_their_view(
    size: int, crashed: int
) -> None:
    world = stable_cluster(size, 1)
    before = world.live[0].configuration
    world.crash([f"m{number}:7400" for number in range(size - crashed, size)])
    world.run(30.0)
    for life in world.live:
        assert any(isinstance(event, QuorumLost) for _, event in life.events)
        assert life.configuration == before


@pytest.mark.parametrize("restarted", [["m0:7400"], ["m1:7400"]])
def test_one_of_two_members_can_restart(restarted: list[str]) -> None:
    """The two never agree on its removal, so they form a new cluster."""
    world = stable_cluster(2, 1)
    before = world.view_of("m0:7400")
    world.restart(restarted, after=0.1)
    world.run(1.0)
    assert world.expect_agreement(10.0) < 3.0
    after = world.view_of("m0:7400")
    assert before is not None
    assert after is not None
    assert after.cluster_id != before.cluster_id


@pytest.mark.parametrize("size", [3, 4])
def test_members_can_crash_one_after_the_other_until_two_are_left(size: int) -> None:
    world = stable_cluster(size, 1)
    for number in range(size - 1, 1, -1):
        world.crash(f"m{number}:7400")
        world.expect_agreement(10.0)
