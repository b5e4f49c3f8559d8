"""Processes that are restarted, evicted or asked to leave, and the views of the others."""

import signal
import time
from collections.abc import Sequence

import pytest

from rapid._tools.agent.fleet import AgentProcess, Fleet

from .waiting import (
    LAN,
    LOCAL,
    complaints,
    differences,
    form,
    newest,
    through,
    until,
    until_all_see,
    until_one_cluster,
)

TRUSTING = (*LAN, "--set", "detector_window=1000", "--set", "detector_failures=1000")
"""It finds nobody faulty who is silent or refuses."""


async def test_a_restarted_agent_rejoins_while_its_old_entry_is_still_in_the_view(fleet: Fleet) -> None:
    """Nobody finds the old process faulty; the new one at its address is what gives it away."""
    *others, old = await form(fleet, 5, TRUSTING)
    version = old.views[-1]["version"]
    old.kill()
    await until(fleet, lambda: old.ended)
    started = time.time()
    new = await fleet.start(*TRUSTING[2:], "--listen", str(old), *through(others[:2]))
    await until(fleet, lambda: new.view and str(old) in new.views[0]["joined"])
    print(f"back {new.views[0]['t'] - started:.2f} s after the start of its process")
    await until_all_see(fleet, 5, [*others, new])
    assert new.events("listening")[0]["node_id"] != old.events("listening")[0]["node_id"]
    assert newest(new)["version"] <= version + 2
    assert newest(new)["cluster_id"] == newest(others[0])["cluster_id"]
    # the size is the same before and after: wait for the change itself
    await until(fleet, lambda: any(str(old) in view["removed"] for view in others[0].views))
    gone = [view for view in others[0].views if str(old) in view["removed"]]
    assert [view["left"] for view in gone] == [[]]
    assert gone[0]["t"] > started
    assert differences(fleet) == []


async def stop_until_evicted(fleet: Fleet, agents: Sequence[AgentProcess], victim: AgentProcess) -> None:
    """Stop a member until the others have agreed that it is gone, then let it go on."""
    victim.send(signal.SIGSTOP)
    others = [agent for agent in agents if agent is not victim]
    await until(fleet, lambda: all(str(victim) in newest(agent).get("removed", ()) for agent in others))
    victim.send(signal.SIGCONT)


@pytest.mark.slow
async def test_an_agent_that_was_stopped_for_too_long_rejoins_by_itself(fleet: Fleet) -> None:
    agents = await form(fleet, 4)
    *others, victim = agents
    await stop_until_evicted(fleet, agents, victim)
    removed = newest(others[0])["version"]
    await until_one_cluster(fleet, agents)
    [evicted] = victim.events("evicted")
    assert (evicted["version"], evicted["rejoining"]) == (removed, True)
    assert newest(others[0])["cluster_id"] == evicted["cluster_id"]
    # the view with which it is back is the next thing that it tells
    after = victim.reports[victim.reports.index(evicted) + 1]
    assert (after["event"], after["size"], "skipped" in after) == ("view", 4, True)
    assert str(victim) in others[0].views[-1]["joined"]
    assert victim.status is None


@pytest.mark.slow
async def test_an_evicted_agent_that_may_not_rejoin_ends(fleet: Fleet) -> None:
    agents = await form(fleet, 4, (*LOCAL, "--no-rejoin"))
    *others, victim = agents
    await stop_until_evicted(fleet, agents, victim)
    await until(fleet, lambda: victim.ended)
    assert victim.status == 1
    # the log is written by a thread of its own, before or after that
    assert any("evicted: the cluster" in line for line in victim.last_words)
    assert [report["rejoining"] for report in victim.events("evicted")] == [False]
    assert victim.reports[-1]["event"] == "evicted"
    assert [agent.size for agent in others] == [3, 3, 3]


@pytest.mark.slow
async def test_half_of_ten_agents_can_leave_at_once(fleet: Fleet) -> None:
    agents = await form(fleet, 10, LAN)
    leavers, stayers = agents[::2], agents[1::2]
    version = newest(stayers[0])["version"]
    told = time.time()
    for leaver in leavers:
        leaver.terminate()
    await until_all_see(fleet, 5, stayers)
    await until(fleet, lambda: all(leaver.ended for leaver in leavers))
    changes = [view for view in stayers[0].views if view["version"] > version]
    print(f"agreed {changes[-1]['t'] - told:.2f} s after the signals, in {len(changes)} view changes")
    left = [endpoint for view in changes for endpoint in view["left"]]
    assert sorted(left) == sorted(map(str, leavers))
    assert [view["removed"] for view in changes] == [view["left"] for view in changes]
    assert len(changes) <= 3
    assert [(leaver.status, complaints(leaver)) for leaver in leavers] == [(0, [])] * 5
    assert differences(fleet) == []
