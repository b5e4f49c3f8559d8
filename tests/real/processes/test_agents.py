"""Clusters of real processes: they join, crash, leave and come back."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from rapid._tools.agent.fleet import Fleet, Overdue
from tests.support.markers import SLOW
from tests.support.processes import started_on_loop

from .waiting import LOCAL, differences, form, until, until_all_see

EXAMPLE = Path(__file__).parents[3] / "examples" / "follow_views.py"


@pytest.mark.slow
async def test_a_crash_of_one_of_three_is_one_view_change(fleet: Fleet) -> None:
    *survivors, victim = await form(fleet, 3)
    version = victim.views[-1]["version"]
    victim.kill()
    await until_all_see(fleet, 2, survivors)
    for survivor in survivors:
        view = survivor.views[-1]
        assert (view["version"], view["removed"], view["left"]) == (version + 1, [str(victim)], [])
    assert differences(fleet) == []


@pytest.mark.slow
async def test_a_second_signal_ends_an_agent_at_once(fleet: Fleet) -> None:
    # with these settings it waits for the silent one for longer than this test does
    survivor, victim = await form(fleet, 2, ("--listen", "127.0.0.1:0", "--settings", "wan"))
    victim.kill()
    survivor.terminate()
    await until(fleet, lambda: survivor.events("leaving"))
    survivor.terminate()
    await until(fleet, lambda: survivor.ended)
    assert survivor.status == 0


async def test_an_agent_ends_with_its_standard_input(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL)
    await until(fleet, lambda: agent.view)
    assert agent.process.stdin is not None
    agent.process.stdin.close()
    await until(fleet, lambda: agent.ended)
    assert agent.status == 1


@pytest.mark.slow
@pytest.mark.linux
async def test_all_threads_of_an_agent_have_batch_scheduling(fleet: Fleet) -> None:
    for agent in await form(fleet, 2):
        threads = [int(thread) for thread in os.listdir(f"/proc/{agent.process.pid}/task")]
        assert len(threads) > 1
        assert {os.sched_getscheduler(thread) for thread in threads} == {os.SCHED_BATCH}


async def test_a_waiting_agent_starts_on_request(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL, "--wait")
    await until(fleet, lambda: agent.is_ready)
    assert [report["event"] for report in agent.reports] == ["listening"]
    agent.release()
    await until(fleet, lambda: agent.view)
    assert [report["event"] for report in agent.reports] == ["listening", "view"]


async def test_a_waiting_agent_ends_at_a_signal(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL, "--wait")
    await until(fleet, lambda: agent.is_ready)
    agent.terminate()
    await until(fleet, lambda: agent.ended)
    assert agent.status == 0


async def test_an_agent_that_joins_ends_at_a_signal(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL, "--wait", "--seed", "127.0.0.1:1", "--join-timeout", "3600")
    await until(fleet, lambda: agent.is_ready)
    agent.release()
    agent.terminate()
    await until(fleet, lambda: agent.ended)
    assert agent.status == 0


@pytest.mark.slow
async def test_other_members_see_an_agents_metadata_and_advertised_address(fleet: Fleet) -> None:
    agent = await fleet.start(
        "--listen",
        "127.0.0.1:0",
        "--advertise",
        "localhost:0",
        "--metadata",
        "role=cache",
        "--settings",
        "local",
    )
    await until(fleet, lambda: agent.view)
    assert str(agent).startswith("localhost:")
    other = await fleet.start(*LOCAL, "--seed", str(agent))
    await until_all_see(fleet, 2, [agent, other])


@pytest.mark.parametrize(
    ("options", "error"),
    [
        pytest.param((*LOCAL, "--join-timeout", "0.5", "--seed", "127.0.0.1:1"), "127.0.0.1:1", marks=SLOW),
        pytest.param(
            (*LOCAL, "--join-timeout", "0.5", "--seed", "no.such.name.invalid:7400"),
            "no.such.name.invalid:7400",
            marks=SLOW,
        ),
        (("--listen", "no.such.name.invalid:0"), "cannot listen on no.such.name.invalid:0"),
    ],
    ids=["unreachable seed", "unknown seed", "unknown name"],
)
async def test_an_agent_with_invalid_options_ends_with_one_line(
    fleet: Fleet, options: tuple[str, ...], error: str
) -> None:
    agent = await fleet.start(*options)
    await until(fleet, lambda: agent.ended)
    assert agent.status == 1
    [said] = [line for line in agent.last_words if "[warning" not in line]
    assert said.startswith("rapid agent: ")
    assert error in said
    assert agent.views == []


async def test_waiting_ends_at_once_when_a_process_fails(fleet: Fleet) -> None:
    await fleet.start("--listen", "nonsense")
    with pytest.raises(Overdue, match=r"status 2\n.*invalid address 'nonsense'"):
        await fleet.until(lambda: False, 60, lambda: "nothing")


async def test_the_example_joins_a_cluster_and_leaves(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL)
    await until(fleet, lambda: agent.view)
    command = (sys.executable, EXAMPLE, "127.0.0.1:0", str(agent))
    async with started_on_loop(*command, stdout=asyncio.subprocess.PIPE) as example:
        await until_all_see(fleet, 2, [agent])
        assert example.stdout is not None
        while b"2 members" not in await example.stdout.readline():
            assert not example.stdout.at_eof()
        example.send_signal(signal.SIGINT)
        await until_all_see(fleet, 1, [agent])
        await example.communicate()
    assert example.returncode == 0
    assert agent.views[-1]["left"]


async def test_the_example_leaves_quietly_when_its_reader_has_exited(fleet: Fleet) -> None:
    agent = await fleet.start(*LOCAL)
    await until(fleet, lambda: agent.view)
    reading, writing = os.pipe()
    os.close(reading)
    command = (sys.executable, EXAMPLE, "127.0.0.1:0", str(agent))
    async with started_on_loop(*command, stdout=writing, stderr=asyncio.subprocess.PIPE) as example:
        os.close(writing)
        assert ((await example.communicate())[1], example.returncode) == (b"", 1)
    await until(fleet, lambda: agent.views[-1].get("left"))
