"""The agent's service: what it asks its member for."""

import asyncio
import threading

import pytest

from rapid import WaitTimeout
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
    may_agree = threading.Event()
    agent._cluster._services.call(lambda: may_agree.wait(30))
    with monkeypatch.context() as patched:
        patched.setattr(control, "UPDATE_TIMEOUT", 0.01)
        for changes in ({"a": "1"}, {"zone": None}):
            with pytest.raises(WaitTimeout, match="pending"):
                await agent.update(changes, None)
    may_agree.set()
    expected = {"rapid.exclusive": "no", "a": "1", "b": "2"}
    for changes in ({"b": "2"}, {}):
        [member] = (await agent.update(changes, None)).members
        assert member.metadata == expected
    await agent.leave()
    assert await running == 0
