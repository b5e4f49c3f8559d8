"""Network faults in a cluster of thirty processes remove the affected members and no others."""

import signal

import pytest

from rapid._base.listing import list_some
from rapid._tools.bench.network import Direction, between, inbound, outbound

from .cluster import AgentCluster, current, last_words
from .conftest import Measured
from .watch import Watch

pytestmark = [pytest.mark.network, pytest.mark.timeout(600)]

PLAIN = 4
"""A host whose agent holds at most two of the ten rings of any other."""
HEAVY = 11
"""A host whose agent alone holds three rings of one other: as many as the low watermark."""
PERIOD = 20.0
REMOVAL = 60.0
"""Seconds within which a member must be removed."""
AFTERWARDS = 10.0
"""Seconds for which the fault continues after the removal, to show whether it spreads."""


async def removed(watch: Watch, table: list[Measured], scenario: str, within: float = REMOVAL) -> None:
    """The struck members are removed in one or two view changes, and no others, then or later."""
    await watch.until_removed(within)
    lost, starved = watch.cluster.network.dropped(), watch.starved
    await watch.cluster.throughout(AFTERWARDS, watch.contained)
    remark = f"{lost} packets lost until then" if lost else ""
    table.append(Measured(scenario, watch.seconds, watch.changes, starved, remark))
    watch.agreed()
    assert watch.changes in (1, 2), watch.story()


DIRECTIONS = pytest.mark.parametrize("direction", [inbound, outbound], ids=["inbound", "outbound"])


@DIRECTIONS
@pytest.mark.parametrize("host", [PLAIN, HEAVY], ids=["plain", "holds three rings of one"])
async def test_a_member_that_loses_80_percent_of_messages_is_removed_alone(
    cluster: AgentCluster, direction: Direction, host: int, table: list[Measured]
) -> None:
    watch = Watch(cluster, [cluster.agents[host]])
    cluster.network.drop(direction(cluster.hosts[host], percent=80))
    await removed(watch, table, f"80 % {direction.__name__} loss at host {host + 1}")


@DIRECTIONS
@pytest.mark.parametrize("members", [5], indirect=True)
async def test_a_member_that_loses_80_percent_is_removed_alone_in_a_small_cluster(
    cluster: AgentCluster, direction: Direction, table: list[Measured]
) -> None:
    watch = Watch(cluster, [cluster.agents[2]])
    cluster.network.drop(direction(cluster.hosts[2], percent=80))
    await removed(watch, table, f"80 % {direction.__name__} loss at one of five")


@DIRECTIONS
async def test_a_member_with_one_way_flip_flops_is_removed_alone(
    cluster: AgentCluster, direction: Direction, table: list[Measured]
) -> None:
    watch = Watch(cluster, [cluster.agents[PLAIN]])
    for _ in range(2):
        cluster.network.drop(direction(cluster.hosts[PLAIN]))
        await cluster.throughout(PERIOD, watch.contained)
        cluster.network.heal()
        await cluster.throughout(PERIOD, watch.contained)
    await removed(watch, table, f"{PERIOD:g} s {direction.__name__} flip-flop at host {PLAIN + 1}", within=0)


async def test_a_silent_host_is_removed_alone(cluster: AgentCluster, table: list[Measured]) -> None:
    watch = Watch(cluster, [cluster.agents[PLAIN]])
    cluster.network.drop(inbound(cluster.hosts[PLAIN]), outbound(cluster.hosts[PLAIN]))
    await removed(watch, table, "silent host", within=15)


async def test_a_killed_process_is_removed_alone(cluster: AgentCluster, table: list[Measured]) -> None:
    watch = Watch(cluster, [cluster.agents[PLAIN]])
    cluster.agents[PLAIN].kill()
    await removed(watch, table, "killed process")


async def test_a_process_that_is_stopped_for_ten_seconds_is_removed_alone(
    cluster: AgentCluster, table: list[Measured]
) -> None:
    stopped = cluster.agents[PLAIN]
    watch = Watch(cluster, [stopped])
    stopped.send(signal.SIGSTOP)
    await cluster.throughout(10, watch.contained)
    stopped.send(signal.SIGCONT)
    await cluster.until(
        lambda: stopped.events("evicted"), REMOVAL, lambda: f"it does not know{watch.story()}"
    )
    await removed(watch, table, "stopped for 10 s", within=0)


async def test_after_a_partition_all_become_one_cluster_again(
    cluster: AgentCluster, table: list[Measured]
) -> None:
    many, few = cluster.agents[:20], cluster.agents[20:]
    watch = Watch(cluster, few)
    cluster.network.drop(*between(cluster.hosts[:20], cluster.hosts[20:]))

    def apart() -> None:
        watch.contained()
        decided = [agent for agent in few if watch.views(agent)]
        assert not decided, f"views of a minority at {list_some(decided)}{watch.story()}"

    await watch.until_removed(REMOVAL)
    starved = watch.starved
    await cluster.throughout(PERIOD, apart)
    informed = sum(bool(agent.events("quorum lost")) for agent in few)
    remark = f"{informed} of the {len(few)} have reported a lost quorum"
    table.append(Measured("partition 20|10", watch.seconds, watch.changes, starved, remark))
    assert watch.changes in (1, 2), watch.story()

    afterwards = Watch(cluster, few)
    cluster.network.heal()

    def one_again() -> bool:
        watch.contained()
        newest = {(view["version"], view["digest"]) for a in cluster.agents if (view := current(a))}
        return not cluster.apart() and len(newest) == 1

    def missing() -> str:
        apart = list_some(cluster.apart())
        return f"no view of all {len(cluster.agents)} at {apart}; {last_words(few)}{watch.story()}"

    await cluster.until(one_again, REMOVAL, missing)
    times = [view["t"] - afterwards.since for a in cluster.agents if (view := current(a))]
    changes = len(afterwards.views(many[0]))
    table.append(Measured("all one again", (min(times), max(times)), changes, afterwards.starved))
    watch.agreed()
