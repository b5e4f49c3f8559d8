"""Processes of agents: what is kept of their lines, and waiting for them."""

import json
import sys
from asyncio.subprocess import Process
from typing import Any
from unittest.mock import Mock

import pytest

from rapid import View, ViewChange, ViewGap
from rapid._tools.agent.fleet import AgentProcess, Fleet, Overdue
from rapid._tools.agent.reports import as_report, now
from rapid.cli.agreement import disagreements

PRINT = "import sys; print(sys.argv[1], flush=True); sys.stdin.read()"


def line(report: dict[str, Any]) -> bytes:
    return json.dumps(report).encode() + b"\n"


def view(version: int) -> View:
    return View("c", version, f"d{version}", ())


def test_an_agent_is_ready_once_it_reports_that_it_listens() -> None:
    agent = AgentProcess(Mock(spec=Process))
    assert not agent.is_ready
    agent.take(line(now("listening", endpoint="a:1", node_id="b")))
    assert agent.is_ready
    assert agent.endpoint == "a:1"


def test_views_that_were_skipped_are_no_gap_and_lead_to_the_newest_view() -> None:
    told, other = AgentProcess(Mock(spec=Process)), AgentProcess(Mock(spec=Process))
    for version in (1, 2, 3, 4, 5):
        other.take(line(as_report(ViewChange(view(version), (), ()))))
    told.take(line(as_report(ViewChange(view(1), (), ()))))
    told.take(line(as_report(ViewGap(view(4), 2))))
    told.take(line(as_report(ViewChange(view(5), (), ()))))
    assert [report["version"] for report in told.views] == [1, 4, 5]
    assert (told.views[1]["joined"], told.views[1]["removed"], told.views[1]["left"]) == ([], [], [])
    assert disagreements({"told": told.views, "other": other.views}) == []
    # one more than it was told of is a gap
    told.views[1]["skipped"] = 1
    assert disagreements({"told": told.views}) == ["told has reported version 4 after 1"]


@pytest.mark.parametrize("text", [b"", b"ready", b"[]", b'{"t": 1}', b"\xff"])
def test_a_line_that_is_not_a_report_is_an_error(text: bytes) -> None:
    with pytest.raises(ValueError, match=r"a printed .*not a report"):
        AgentProcess(Mock(spec=Process), "a").take(text)


async def test_it_waits_for_what_agents_report() -> None:
    async with Fleet() as fleet:
        ready = await fleet.launch([sys.executable, "-c", PRINT, '{"t": 1, "event": "listening"}'], "a")
        view = await fleet.launch([sys.executable, "-c", PRINT, '{"t": 2, "event": "view", "size": 3}'], "b")
        await fleet.until_each(lambda agent: agent.is_ready, [ready], 30, "not ready")
        await fleet.until_each(lambda agent: agent.size == 3, [view], 30, "no view of 3")
        assert (view.is_ready, ready.size) == (False, 0)
    assert [agent.status for agent in fleet.agents] == [-9, -9]


async def test_it_does_not_wait_for_an_agent_that_has_failed() -> None:
    fail = "import sys; sys.exit('the port is taken')"
    async with Fleet() as fleet:
        agent = await fleet.launch([sys.executable, "-c", fail], "a")
        with pytest.raises(Overdue, match="a has ended with status 1\n  the port is taken"):
            await fleet.until_each(lambda agent: agent.is_ready, [agent], 30, "not ready")


async def test_it_names_the_agents_that_are_late() -> None:
    async with Fleet() as fleet:
        agent = await fleet.launch([sys.executable, "-c", PRINT, '{"t": 1, "event": "listening"}'], "a")
        with pytest.raises(Overdue, match=r"after 0.05 s: no view of 2: a \(size 0\)"):
            await fleet.until_each(lambda agent: agent.size == 2, [agent], 0.05, "no view of 2")


async def test_child_processes_end_with_their_agent() -> None:
    # the child holds standard output open, so listening ends only once it is gone as well
    parent = "import subprocess, sys; subprocess.run([sys.executable, '-c', sys.argv[1], sys.argv[2]])"
    async with Fleet() as fleet:
        agent = await fleet.launch(
            [sys.executable, "-c", parent, PRINT, '{"t": 1, "event": "listening"}'], "a"
        )
        await fleet.until_each(lambda agent: agent.is_ready, [agent], 30, "not ready")
        agent.kill()
        await fleet.until_each(lambda agent: agent.ended, [agent], 30, "not ended")
    assert agent.status == -9


async def test_a_process_that_cannot_be_started_is_reported() -> None:
    async with Fleet() as fleet:
        with pytest.raises(Overdue, match="beside 0: No such file"):
            await fleet.launch(["/no/such/program"])
