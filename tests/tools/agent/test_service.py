"""The agent's service: what it asks its member for."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import pytest

from rapid import Cluster, View, WaitTimeout
from rapid._tools.agent import control, service
from rapid._tools.agent.agent_config import AgentConfig
from rapid._tools.agent.reports import Report


async def test_an_update_that_was_not_agreed_on_in_time_is_part_of_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reports: asyncio.Queue[Report] = asyncio.Queue()
    agent = service.AgentService(
        AgentConfig(listen="127.0.0.1:0", metadata={"zone": "z"}), reports.put_nowait
    )
    running = asyncio.create_task(agent.run())
    while (await reports.get())["event"] != "view":
        pass
    asked: list[Mapping[str, str] | None] = []

    async def update(cluster: Cluster, *, metadata: Mapping[str, str] | None, votes: bool | None) -> View:
        asked.append(metadata)
        if len(asked) <= 2:
            await asyncio.Event().wait()
        return cluster.view

    with monkeypatch.context() as patched:
        patched.setattr(Cluster, "update", update)
        patched.setattr(control, "UPDATE_TIMEOUT", 0.01)
        for changes in ({"a": "1"}, {"zone": None}):
            with pytest.raises(WaitTimeout, match="pending"):
                await agent.update(changes, None)
        await agent.update({"b": "2"}, None)
        await agent.update({}, False)
    idle = {"rapid.exclusive": "no"}
    assert asked == [{**idle, "zone": "z", "a": "1"}, {**idle, "a": "1"}, {**idle, "a": "1", "b": "2"}, None]
    await agent.leave()
    assert await running == 0
