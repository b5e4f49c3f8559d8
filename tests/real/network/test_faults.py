"""Network faults among real processes remove the affected members and no others."""

import pytest

from rapid._base.listing import list_some
from rapid._tools.bench.network import Direction, between, inbound, outbound

from .cluster import AgentCluster, current, last_words
from .watch import Watch

pytestmark = [pytest.mark.network, pytest.mark.timeout(600)]

PLAIN = 4
"""A host whose agent, among thirty, holds at most two of the ten rings of any other."""
HEAVY = 11
"""A host whose agent, among thirty, holds three rings of one other: as many as the low watermark."""
PERIOD = 20.0
REMOVAL = 60.0
"""Seconds within which a member must be removed."""
AFTERWARDS = 10.0
"""Seconds for which the fault continues after the removal, to show whether it spreads."""
LONG = 40.0
"""Seconds in which a fault would have had others removed several times over."""

VERIFY = pytest.mark.verify
SIZES = pytest.mark.parametrize("members", [5, pytest.param(30, marks=VERIFY)])
DIRECTIONS = pytest.mark.parametrize("direction", [inbound, outbound], ids=["inbound", "outbound"])


async def removed(watch: Watch, within: float = REMOVAL) -> None:
    """The struck members are removed in one or two view changes, and no others, then or later."""
    await watch.until_removed(within)
    await watch.cluster.throughout(AFTERWARDS, watch.contained)
    watch.agreed()
    assert watch.changes in (1, 2), watch.story()


@DIRECTIONS
@pytest.mark.parametrize(
    ("members", "host"), [(5, 2), *(pytest.param(30, host, marks=VERIFY) for host in (PLAIN, HEAVY))]
)
async def test_a_member_that_loses_80_percent_of_messages_is_removed_alone(
    cluster: AgentCluster, direction: Direction, host: int
) -> None:
    watch = Watch(cluster, [cluster.agents[host]])
    cluster.network.drop(direction(cluster.hosts[host], percent=80))
    await removed(watch)


@DIRECTIONS
@SIZES
async def test_a_member_with_one_way_flip_flops_is_removed_alone(
    cluster: AgentCluster, direction: Direction
) -> None:
    watch = Watch(cluster, [cluster.agents[PLAIN]])
    for _ in range(2):
        cluster.network.drop(direction(cluster.hosts[PLAIN]))
        await cluster.throughout(PERIOD, watch.contained)
        cluster.network.heal()
        await cluster.throughout(PERIOD, watch.contained)
    await removed(watch, within=0)


@SIZES
async def test_a_silent_host_is_removed_alone(cluster: AgentCluster) -> None:
    watch = Watch(cluster, [cluster.agents[PLAIN]])
    cluster.network.drop(inbound(cluster.hosts[PLAIN]), outbound(cluster.hosts[PLAIN]))
    await removed(watch, within=15)


@pytest.mark.parametrize("members", [5])
@pytest.mark.parametrize("both", [True, False], ids=["both ways", "to the member only"])
@pytest.mark.parametrize("bad", [(0, 2), *(pytest.param(two, marks=VERIFY) for two in [(2, 3), (3, 4)])])
async def test_a_member_with_two_bad_links_has_no_other_removed(
    cluster: AgentCluster, bad: tuple[int, int], both: bool
) -> None:
    watch = Watch(cluster, [cluster.agents[1]])
    cut = between([cluster.hosts[1]], [cluster.hosts[number] for number in bad])
    cluster.network.drop(*(cut if both else cut[1:]))
    await cluster.throughout(LONG, watch.contained)
    cluster.network.heal()
    watch.agreed()


@SIZES
async def test_after_a_partition_all_become_one_cluster_again(cluster: AgentCluster, members: int) -> None:
    many = 2 * members // 3
    few = cluster.agents[many:]
    watch = Watch(cluster, few)
    cluster.network.drop(*between(cluster.hosts[:many], cluster.hosts[many:]))

    def apart() -> None:
        watch.contained()
        decided = [agent for agent in few if watch.views(agent)]
        assert not decided, f"views of a minority at {list_some(decided)}{watch.story()}"

    await watch.until_removed(REMOVAL)
    await cluster.throughout(PERIOD, apart)
    assert watch.changes in (1, 2), watch.story()
    cluster.network.heal()

    def one_again() -> bool:
        watch.contained()
        newest = {(view["version"], view["digest"]) for a in cluster.agents if (view := current(a))}
        return not cluster.apart() and len(newest) == 1

    def missing() -> str:
        return f"no view of all {members} at {list_some(cluster.apart())}; {last_words(few)}{watch.story()}"

    await cluster.until(one_again, REMOVAL, missing)
    watch.agreed()
