"""Operators' requests to the admin endpoints of real agents."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import rapid
from rapid._tools.agent.address import admin_endpoint
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid.cli import main
from rapid.cli.remote import AgentClient as Remote
from rapid.cli.remote import Refused
from rapid.protocol.lease.offers import IDLE
from tests.real.platforms.isolation import unshare
from tests.support.processes import RAPID, run_command, started_on_loop

from .waiting import LOCAL, until, until_all_see

pytest.importorskip("uvicorn", reason="the package uvicorn, which serves the endpoint, is not installed")


async def started(fleet: Fleet, *options: str) -> tuple[AgentProcess, Remote]:
    """An agent with an admin endpoint."""
    agent = await fleet.start(*LOCAL, "--admin", "0", *options)
    await until(fleet, lambda: agent.events("admin"))
    url = agent.events("admin")[0]["url"]
    return agent, Remote(admin_endpoint(url))


async def get(remote: Remote, path: str, **query: str) -> dict[str, Any]:
    return await asyncio.to_thread(remote.get, path, **query)


@pytest.mark.slow
async def test_an_agent_shows_why_a_killed_member_was_removed(fleet: Fleet) -> None:
    agent, remote = await started(fleet)
    await until(fleet, lambda: agent.view)
    others = [await fleet.start(*LOCAL, "--seed", str(agent)) for _ in range(3)]
    await until_all_see(fleet, 4, [agent, *others])
    members = (await get(remote, "/members"))["members"]
    assert {one["endpoint"] for one in members} == {str(agent), *map(str, others)}
    assert (await get(remote, "/readyz"))["ready"] is True
    *rest, victim = others
    victim.kill()
    await until_all_see(fleet, 3, [agent, *rest])
    [removal] = (await get(remote, "/why", endpoint=str(victim)))["removals"]
    assert removal["version"] == agent.views[-1]["version"]
    assert {report["observer"] for report in removal["reports"]} <= {str(agent), *map(str, rest)}
    assert {report["status"] for report in removal["reports"]} == {"down"}
    # its host refuses from then on; a busy one may be slow to say so
    grounds = {report["reason"] for report in removal["reports"]}
    assert "refused" in grounds
    assert grounds <= {"refused", "silent", "reinforced"}
    assert len(removal["rings"]) >= 9
    with pytest.raises(Refused, match="are a quorum"):
        await asyncio.to_thread(remote.post, "/force-new-cluster")


async def test_an_agent_is_updated_on_request(fleet: Fleet) -> None:
    other = await fleet.start(*LOCAL)
    await until(fleet, lambda: other.view)
    agent, remote = await started(fleet, "--seed", str(other), "--no-vote", "--metadata", "role=cache")
    await until_all_see(fleet, 2, [agent, other])
    wanted = {"metadata": {"draining": "yes"}, "votes": True}
    # each keeps what the other has set
    await asyncio.gather(
        asyncio.to_thread(remote.post, "/update", wanted),
        asyncio.to_thread(remote.post, "/update", {"metadata": {"zone": "a"}}),
    )
    [member] = [one for one in (await get(remote, "/members"))["members"] if one["endpoint"] == str(agent)]
    assert member["metadata"] == {**IDLE, "role": "cache", "draining": "yes", "zone": "a"}
    assert member["votes"]
    await until(fleet, lambda: other.views[-1]["version"] == 4)
    assert [view["updated"] for view in other.views[-2:]] == [[str(agent)]] * 2


async def test_an_agent_leaves_on_request(fleet: Fleet) -> None:
    other = await fleet.start(*LOCAL)
    await until(fleet, lambda: other.view)
    agent, remote = await started(fleet, "--seed", str(other))
    await until_all_see(fleet, 2, [agent, other])
    assert await asyncio.to_thread(remote.post, "/leave") == {"left": True, "endpoint": str(agent)}
    await until(fleet, lambda: agent.ended)
    assert agent.status == 0
    assert [report["event"] for report in agent.reports][-1] in ("view", "left")
    await until_all_see(fleet, 1, [other])
    assert other.views[-1]["left"] == [str(agent)]


@pytest.mark.slow
async def test_an_agent_forces_a_new_cluster_when_the_majority_is_gone(fleet: Fleet) -> None:
    agent, remote = await started(fleet)
    await until(fleet, lambda: agent.view)
    victim = await fleet.start(*LOCAL, "--seed", str(agent))
    await until_all_see(fleet, 2, [agent, victim])
    old = agent.views[-1]["cluster_id"]
    victim.kill()
    await until(fleet, lambda: agent.events("quorum lost"))
    with pytest.raises(Refused, match="quorum.lost"):
        await get(remote, "/readyz")
    view = await asyncio.to_thread(remote.post, "/force-new-cluster")
    assert view["size"] == 1
    assert view["cluster_id"] != old
    await until(fleet, lambda: agent.view and agent.view["cluster_id"] == view["cluster_id"])
    assert (await get(remote, "/readyz"))["ready"] is True


async def test_an_agent_that_cannot_join_yet_is_alive_and_not_ready(fleet: Fleet) -> None:
    agent, remote = await started(fleet, "--seed", "127.0.0.1:1", "--join-timeout", "3600")
    assert await get(remote, "/livez") == {"state": "joining", "live": True, "ready": False}
    with pytest.raises(Refused, match="joining"):
        await get(remote, "/readyz")
    with pytest.raises(Refused, match="not joined"):
        await asyncio.to_thread(remote.post, "/leave")
    agent.terminate()
    await until(fleet, lambda: agent.ended)
    assert agent.status == 0


async def test_a_signal_ends_an_agent_whose_events_are_being_read(fleet: Fleet) -> None:
    agent, remote = await started(fleet)
    await until(fleet, lambda: agent.view)
    stream = remote.events()
    assert (await asyncio.to_thread(next, stream))["event"] == "agent"
    agent.terminate()
    rest = await asyncio.to_thread(list, stream)
    assert [report["event"] for report in rest] == ["view", "leaving", "left"]
    await until(fleet, lambda: agent.ended)
    assert agent.status == 0


async def test_an_admin_port_in_use_ends_with_one_line(fleet: Fleet) -> None:
    agent, remote = await started(fleet)
    second = await fleet.start(*LOCAL, "--admin", str(remote.at))
    await until(fleet, lambda: second.ended)
    assert second.status == 1
    [said] = [line for line in second.last_words if "[warning" not in line]
    problem = f"rapid agent: cannot listen on {remote.at} for the admin endpoint: Address already in use; "
    assert said.startswith(problem)
    assert agent.status is None


async def test_an_agent_reads_its_settings_from_a_file_and_variables(tmp_path: Path) -> None:
    file = tmp_path / "agent.toml"
    file.write_text('listen = "127.0.0.1:0"\n[settings]\nbase = "local"\n[metadata]\nrole = "cache"\n')
    environment = {**os.environ, "RAPID_CONFIG": str(file), "RAPID_ADMIN": "0", "RAPID_METADATA__ZONE": "a"}
    command, pipe = (*RAPID, "agent", "--json", "--exit-with-stdin"), asyncio.subprocess.PIPE
    async with started_on_loop(*command, env=environment, stdin=pipe, stdout=pipe) as process:
        agent = AgentProcess(process)
        assert process.stdout is not None
        while agent.view is None:
            line = await process.stdout.readline()
            assert line, "it has ended"
            agent.take(line)
        url = agent.events("admin")[0]["url"]
        remote = Remote(admin_endpoint(url.removeprefix("http://").rstrip("/")))
        [member] = (await get(remote, "/members"))["members"]
        assert member["metadata"] == {**IDLE, "role": "cache", "zone": "a"}


def in_namespaces(*command: str) -> list[str]:
    """The command as PID 1, in a network of its own."""
    prefix = unshare("-npf", "--mount-proc", "--kill-child")
    try:
        run_command(*prefix, "ip", "link", "set", "lo", "up", text=False)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs unshare, ip and user namespaces")
    return [*prefix, *command]


@pytest.mark.slow
def test_a_hook_in_the_container_reaches_the_agent_and_is_not_killed() -> None:
    """The agent listens on [::] and has PID 1; the hook dials 127.0.0.1, and outlasts the member."""
    script = """
        ip link set lo up
        (
            until "$0" -m rapid members --admin=7480 >/dev/null 2>&1; do :; done
            "$0" -m rapid leave --admin=127.0.0.1:7480 && sleep 1 && echo hook ended
        ) &
        exec "$0" -m rapid agent --listen=127.0.0.1:0 '--admin=[::]:7480'
    """
    command = in_namespaces("sh", "-c", script, sys.executable)
    environment = {**os.environ, "RAPID_ADMIN_TOKEN": "secret"}
    done = run_command(*command, env=environment, timeout=100)
    assert "hook ended" in done.stdout


@pytest.mark.slow
async def test_members_shows_which_member_owns_which_work(
    fleet: Fleet, capsys: pytest.CaptureFixture[str]
) -> None:
    agent, remote = await started(fleet)
    await until(fleet, lambda: agent.view)
    begun: asyncio.Queue[None] = asyncio.Queue()

    async def run(*_: object) -> None:
        begun.put_nowait(None)
        await asyncio.Event().wait()

    async with (
        rapid.Cluster("127.0.0.1:0", seeds=[str(agent)], settings=rapid.Settings.local()) as cluster,
        rapid.shards(cluster, ["a", "b"], run, name="tenants"),
        rapid.singleton(cluster, run, name="backup"),
    ):
        for _ in range(3):
            await begun.get()
        assert await asyncio.to_thread(main, ["members", "--admin", f"http://{remote.at}/"]) == 0
        printed = capsys.readouterr().out
        [row] = [line for line in printed.splitlines() if line.startswith(f"{cluster.endpoint} ")]
        assert "tenants: 2 of 2 (a, b)" in row
        assert "backup" in row
        assert "rapid." not in printed
