"""Agents that keep their state in a file, and end in any way."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from rapid._tools.agent.address import admin_endpoint
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid.cli.remote import AgentClient
from tests.support.markers import SLOW
from tests.support.ports import free_endpoints

from .waiting import clusters_of, differences, newest, through, until, until_all_see, until_one_cluster

End = Callable[[AgentProcess], None]


async def start(
    fleet: Fleet, folder: Path, endpoints: Sequence[str], options: Sequence[str] = ()
) -> list[AgentProcess]:
    """An agent at each of these addresses, each with a file that is named after its address."""
    options = ("--bootstrap-expect=1", *options)  # they start one by one
    return [
        await fleet.start(
            "--listen", endpoint, "--state", str(folder / endpoint), *through(endpoints[:2]), *options
        )
        for endpoint in endpoints
    ]


async def end(fleet: Fleet, agents: Sequence[AgentProcess], how: End = AgentProcess.kill) -> None:
    for agent in agents:
        how(agent)
    await until(fleet, lambda: all(agent.ended for agent in agents))


def node_id(agent: AgentProcess) -> str:
    [listening] = agent.events("listening")
    return str(listening["node_id"])


@pytest.mark.parametrize("how", [AgentProcess.kill, pytest.param(AgentProcess.terminate, marks=SLOW)])
async def test_a_cluster_goes_on_after_all_its_members_have_ended_at_once(
    fleet: Fleet, tmp_path: Path, how: End
) -> None:
    endpoints = free_endpoints(3)
    before = await start(fleet, tmp_path, endpoints)
    await until_one_cluster(fleet, before)
    await end(fleet, before, how)
    after = await start(fleet, tmp_path, endpoints)
    await until_one_cluster(fleet, after)
    assert clusters_of(after) == clusters_of(before)
    assert newest(after[0])["version"] >= max(newest(agent)["version"] for agent in before)
    assert list(map(node_id, after)) == list(map(node_id, before))
    # it is a working cluster, which agrees that one of them is gone
    after[0].terminate()
    await until_all_see(fleet, 2, after[1:])
    assert differences(fleet) == []


async def test_an_agent_that_was_asked_to_leave_is_a_new_member_afterwards(
    fleet: Fleet, tmp_path: Path
) -> None:
    pytest.importorskip("uvicorn", reason="the package uvicorn, which serves the endpoint, is not installed")
    endpoints = free_endpoints(1)
    [old] = await start(fleet, tmp_path, endpoints, ["--admin", "0"])
    await until(fleet, lambda: old.view)
    url = old.events("admin")[0]["url"]
    client = AgentClient(admin_endpoint(url.removeprefix("http://").rstrip("/")))
    await asyncio.to_thread(client.post, "/leave")
    await until(fleet, lambda: old.ended)
    [new] = await start(fleet, tmp_path, endpoints)
    await until(fleet, lambda: new.view)
    assert node_id(new) != node_id(old)
