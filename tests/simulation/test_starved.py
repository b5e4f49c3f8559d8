"""A cluster with too little CPU time becomes slow, but keeps its quorum and its healthy members."""

import pytest

from rapid.protocol.outputs import QuorumLost
from rapid.simulation import Processors, World
from tests.support.markers import SLOW
from tests.virtual.availability.grid import STORIES


def starved(size, voters, load, connections=None):
    """A world in which probing every subject in every interval would take ``load`` times the CPU time."""
    cost = load * 2 / (size * 40)
    costs = {"received": cost, "sent": cost, "view": 3 * cost}
    costs |= dict.fromkeys(("connected", "accepted", "failed"), 10 * cost)
    world = World(0, processors=Processors(**costs, cores=2, prompt_timers=True, connections=connections))
    members = list(world.add_members(voters))
    if voters < size:
        members += world.add_members(size - voters, votes=False)
    world.start(members[0])
    world.expect_agreement(10)
    world.start()
    return world, members


@pytest.mark.first_case
@pytest.mark.parametrize("silent", [False, pytest.param(True, marks=SLOW)], ids=["killed", "frozen"])
@pytest.mark.parametrize("voters", [100, 5])
def test_a_tenth_goes_in_one_view_while_the_first_connections_open(voters, silent):
    world, members = starved(100, voters, load=2)
    world.expect_agreement(30)
    world.run(3)
    views = len(world.live[0].views)
    world.crash(members[-10:], silent=silent)
    world.expect_agreement(60)
    assert len(world.live[0].views) == views + 1
    assert not [
        event for process in world.live for _, event in process.events if isinstance(event, QuorumLost)
    ]


@pytest.mark.first_case
@pytest.mark.parametrize("seed", [5, 13, 22])
def test_the_gossip_of_a_small_cluster_does_not_crowd_out_the_removal_of_a_silent_host(seed):
    figures = STORIES["silent/starved/10"](seed)
    assert figures["stayed"] < 45
    assert (figures["views"], figures["evictions"]) == (1, 0)


def test_a_seed_at_its_limit_of_connections_admits_all_and_says_why_they_wait():
    world, _ = starved(100, 100, load=1, connections=30)

    def is_told():
        return any("are waiting to join" in str(process.node.join_problem) for process in world.live)

    assert world.run_until(is_told, 10)
    world.expect_agreement(60)
    assert len(world.live) == 100
    assert world._executor._counts["connections_turned_away"]
