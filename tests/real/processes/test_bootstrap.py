"""Processes that start together form one cluster, or two that merge."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from rapid._tools.agent.fleet import AgentProcess, Fleet
from tests.support.ports import free_endpoints

from .waiting import LOCAL, clusters_of, form, newest, through, until, until_one_cluster


async def waiting(fleet: Fleet, endpoints: Sequence[str], *options: str) -> list[AgentProcess]:
    """One process for each address, ready to begin."""
    agents = [
        await fleet.start("--listen", endpoint, "--settings", "local", "--wait", *options)
        for endpoint in endpoints
    ]
    await until(fleet, lambda: all(agent.is_ready for agent in agents))
    return agents


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 6])
async def test_agents_that_start_together_form_one_cluster(fleet: Fleet, count: int) -> None:
    for _ in range(5 if count == 3 else 1):
        endpoints = free_endpoints(count)
        seeds = through(endpoints[:3])
        agents = await waiting(fleet, endpoints, "--bootstrap-expect", "3", *seeds)
        for agent in agents:
            agent.release()
        await until_one_cluster(fleet, agents)
        assert len(clusters_of(agents)) == 1
        # what is reported first is the view with which start() has returned
        assert all(agent.views[0]["size"] >= 3 for agent in agents)
        for agent in agents:
            agent.kill()
        await until(fleet, lambda: all(agent.ended for agent in agents))  # noqa: B023 - awaited in the turn


async def test_two_of_three_expected_agents_found_no_cluster(fleet: Fleet) -> None:
    endpoints = free_endpoints(3)
    options = ("--bootstrap-expect", "3", *through(endpoints))
    for seconds in ("2", "20"):  # on a busy machine the first may end before the refusal has arrived
        agents = await waiting(fleet, endpoints[:2], *options, "--join-timeout", seconds)
        for agent in agents:
            agent.release()
            agent.may_end = True  # it ends with an error, which is expected here
        await until(fleet, lambda: all(agent.ended for agent in fleet.agents))
        assert [(agent.status, agent.views) for agent in agents] == [(1, []), (1, [])]
        if all("connection refused" in agent.last_words[-1] for agent in agents):
            return
    pytest.fail(f"the cause is missing: {[agent.last_words for agent in agents]}")


async def test_an_agent_joins_through_the_seeds_in_a_file(fleet: Fleet, tmp_path: Path) -> None:
    path = tmp_path / "seeds"
    founder = await fleet.start(*LOCAL)
    other = await fleet.start(*LOCAL, "--bootstrap-expect=1", "--seed-file", str(path))
    await until(fleet, lambda: founder.view)
    path.write_text(f"# the founder\n{founder}\n")
    await until_one_cluster(fleet, [founder, other])


async def test_an_agent_joins_through_the_addresses_of_a_dns_name(fleet: Fleet) -> None:
    founder = await fleet.start(*LOCAL)
    await until(fleet, lambda: founder.view)
    port = str(founder).rpartition(":")[2]
    other = await fleet.start(*LOCAL, "--bootstrap-expect=1", "--seed-dns", f"localhost:{port}")
    await until_one_cluster(fleet, [founder, other])


async def test_two_clusters_with_merge_become_one(fleet: Fleet, tmp_path: Path) -> None:
    path = tmp_path / "seeds"
    [endpoint] = free_endpoints(1)
    path.write_text(endpoint)
    lone = await fleet.start(
        "--listen",
        endpoint,
        "--settings",
        "local",
        "--merge",
        "--bootstrap-expect=1",
        "--seed-file",
        str(path),
    )
    pair = await form(fleet, 2, (*LOCAL, "--merge"))
    await until(fleet, lambda: lone.view)
    assert len(clusters_of(fleet.agents)) == 2
    path.write_text(f"{endpoint}\n{pair[0]}\n")
    await until_one_cluster(fleet, [lone, *pair])
    # the smaller one went
    assert newest(pair[0])["cluster_id"] == pair[0].views[0]["cluster_id"]
    assert [report["merging"] for report in lone.events("other cluster")] == [True]
    assert [view["removed"] for agent in pair for view in agent.views if view["removed"]] == []
