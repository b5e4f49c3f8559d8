"""Waits until the cluster of a virtual network has recovered, and explains why it has not."""

import asyncio
from collections.abc import Iterator
from math import inf

from rapid.errors import WaitTimeout
from rapid.testing.deadline import Deadline
lazy from rapid.testing.virtual_hosts import VirtualHosts

POLL = 0.1


async def await_health(
    network: VirtualHosts, members: list[str], seconds: float, problem: str, *, steady: int = 0
) -> None:
    """Wait until the given programs have started, and their members are ready and share one view.

    The view must list only running hosts. After ``seconds``, raises :class:`WaitTimeout` with ``problem``.

    The members must stay the same for ``steady`` probe intervals, because a fault that has ended may still
    evict one. Their versions must agree only at the end: schedules and updates keep making new ones.
    """
    deadline, since = Deadline(network, seconds), inf
    while True:
        problems = list(_find_problems(network, members))
        since = inf if problems else min(since, network.now)
        if problems := problems or list(_find_laggards(network, members)):
            if deadline.has_passed():
                raise WaitTimeout(f"{problem} within {seconds:g} s: {'; '.join(problems)}")
        elif network.now >= since + steady * network.settings.probe_interval:
            deadline.warn_if_stretched()
            return
        await asyncio.sleep(POLL)


def _find_laggards(network: VirtualHosts, members: list[str]) -> Iterator[str]:
    views = {
        network.name(member): status.view
        for member in members
        if (status := network.status(member)) and status.view
    }
    for name, view in views.items():
        newest = max(views.values(), key=lambda view: view.version)
        if view.digest != newest.digest:
            yield f"{name} is behind: its view {view.version} differs from view {newest.version}"


def _find_problems(network: VirtualHosts, members: list[str]) -> Iterator[str]:
    # a program that has ended by itself is not waited for
    hosts = {
        host.machine.name: host
        for host in map(network._host, members)
        if network._is_running(host) or host.process.read_status()
    }
    statuses = {name: network.status(name) for name in hosts}
    views = {
        (status.view.cluster_id, frozenset(member.node_id for member in status.view.members))
        for status in statuses.values()
        if status and status.view
    }
    for name, status in statuses.items():
        if status is None:
            yield f"{name} has no member"
        elif status.view is None or not status.is_ready:
            yield f"{name} is not ready: {status.state}" + (f" ({status.reason})" if status.reason else "")
        elif network._is_running(hosts[name]) and not network._program(hosts[name])._is_started:
            yield f"{name} has not finished its start-up"
        elif len(views) > 1 or not all(map(network.status, status.view.endpoints)):
            names = ",".join(map(network.name, status.view.endpoints))
            yield f"{name} has {names} in cluster {status.view.cluster_id[:6]}"
