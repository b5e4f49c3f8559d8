"""One member with bad links, a broken health check or an unread pipe has nobody else removed."""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import DEVNULL, Process
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress

import pytest

from rapid._tools.bench.network import NamespaceHost, between

from .cluster import PORT, AgentCluster
from .watch import Watch

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(600),
    pytest.mark.parametrize("members", [5], indirect=True),
]

FAULTY = 1
LONG = 40.0
"""Seconds in which a fault would have had others removed several times over."""
PIPE_SIZE = 4096
NEVER = """
import asyncio, sys, rapid

async def never(member):
    await asyncio.Event().wait()

async def main():
    async with rapid.Cluster(sys.argv[1], seeds=[sys.argv[2]], health_check=never, tls=False) as cluster:
        async for _ in cluster.changes():
            pass

asyncio.run(main())
"""
Begin = Callable[..., Awaitable[Process]]


@pytest.fixture
async def begin() -> AsyncIterator[Begin]:
    """Starts a process on one of the hosts; its streams are the test's own."""
    begun: list[Process] = []

    async def begin(host: NamespaceHost, *arguments: str, stdout: int) -> Process:
        command = host.command(sys.executable, *arguments)
        process = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=stdout, stderr=DEVNULL)
        begun.append(process)
        return process

    yield begin
    for process in begun:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def sizes(cluster: AgentCluster) -> set[int]:
    return {views[-1]["size"] for agent in cluster.agents if (views := agent.views)}


@pytest.mark.parametrize("both", [True, False], ids=["both ways", "to the member only"])
@pytest.mark.parametrize("bad", [(0, 2), (2, 3), (3, 4)])
async def test_a_member_with_two_bad_links_has_no_other_removed(
    cluster: AgentCluster, bad: tuple[int, int], both: bool
) -> None:
    watch = Watch(cluster, [cluster.agents[FAULTY]])
    cut = between([cluster.hosts[FAULTY]], [cluster.hosts[number] for number in bad])
    cluster.network.drop(*(cut if both else cut[1:]))
    await cluster.throughout(LONG, watch.contained)
    cluster.network.heal()
    watch.agreed()


async def test_a_member_whose_health_check_never_ends_has_no_other_removed(
    cluster: AgentCluster, begin: Begin
) -> None:
    host = cluster.hosts[FAULTY]
    await begin(
        host, "-c", NEVER, f"{host.address}:{PORT + 1}", f"{cluster.hosts[0].address}:{PORT}", stdout=DEVNULL
    )
    await cluster.until(lambda: sizes(cluster) == {6}, 30.0, lambda: f"it has not joined: {sizes(cluster)}")
    watch = Watch(cluster, [])
    await cluster.throughout(LONG, watch.contained)
    watch.agreed()


async def test_an_agent_whose_output_nobody_reads_has_no_other_removed(
    cluster: AgentCluster, begin: Begin
) -> None:
    fcntl = pytest.importorskip("fcntl")
    host, seed = cluster.hosts[FAULTY], f"{cluster.hosts[0].address}:{PORT}"
    reading, writing = os.pipe()
    fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, PIPE_SIZE)
    options = ("-m", "rapid", "agent", "--json", "--no-tls", "--seed", seed, "--listen")
    unread = await begin(host, *options, f"{host.address}:{PORT + 1}", stdout=writing)
    os.close(writing)
    await cluster.until(lambda: sizes(cluster) == {6}, 30.0, lambda: f"it has not joined: {sizes(cluster)}")
    watch = Watch(cluster, [])
    for number in range(6):  # each causes a view or two, whose reports fill the pipe
        guest = await begin(host, *options, f"{host.address}:{PORT + 2 + number}", stdout=DEVNULL)
        await cluster.until(
            lambda: sizes(cluster) == {7}, 30.0, lambda: f"a guest has not joined: {sizes(cluster)}"
        )
        guest.send_signal(signal.SIGTERM)
        await cluster.until(
            lambda: sizes(cluster) == {6}, 30.0, lambda: f"a guest has not left: {sizes(cluster)}"
        )
    unread.send_signal(signal.SIGTERM)
    await cluster.until(lambda: sizes(cluster) == {5}, 30.0, lambda: f"it has not left: {sizes(cluster)}")
    async with asyncio.timeout(10.0):
        assert await unread.wait() == 0
    os.close(reading)
    members = {str(agent) for agent in cluster.agents}
    removed = {
        endpoint for agent in cluster.agents for view in watch.views(agent) for endpoint in view["removed"]
    }
    assert not removed & members, watch.story()
    watch.agreed()
