"""The processes of one run, spread over the hosts."""

import asyncio
import itertools
import json
import os
import time
from asyncio.subprocess import Process
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Self, cast, override

from rapid._base.system.unix import signal
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.bench.deployment import AT_ONCE, HostError
from rapid._tools.bench.hosts.bundle import relocate
from rapid._tools.bench.hosts.clocks import Clock, error_over_run, measure_clocks, proven_shift
from rapid._tools.bench.hosts.link import Event, Link, gather
from rapid._tools.bench.hosts.remote.machine import Facts, describe
from rapid._tools.bench.meter import Moment, Traffic, Usage
from rapid._tools.bench.network import Direction
from rapid._tools.bench.store import HostRecord

_NOTICE = 0.1
"""Seconds by which a joint action is announced in advance, in addition to the longest round trip."""
_CLOCK_JUMP = 0.1
"""A run is spoiled if a host's clock shifts by more seconds than this."""


@dataclass(slots=True, eq=False)
class RemoteHost:
    """A connected remote host of a benchmark. ``address`` is the IP address of its members."""

    link: Link
    workspace: str
    facts: Facts
    address: str = ""

    @property
    def name(self) -> str:
        return self.link.name


@dataclass(slots=True)
class _Handle:
    """Stands in for a process on a host. ``pid`` is its key in the run, since hosts repeat process ids."""

    pid: int
    returncode: int | None = None


class RemoteAgent(AgentProcess):
    """A benchmark process on a remote host, controlled by requests to that host."""

    def __init__(self, key: int, name: str, host: RemoteHost) -> None:
        self.handle = _Handle(key)
        self.host = host
        super().__init__(cast("Process", self.handle), name)

    @override
    def release(self) -> None:
        self.host.link.post("members.release", keys=[self.handle.pid], at=None)

    @override
    def _signal(self, number: signal.Signals) -> None:
        self.host.link.post("members.signal", keys=[self.handle.pid], number=int(number), at=None)


class RemoteDeployment:
    """An asynchronous context manager for one run, which implements ``Deployment``.

    When a host fails, the body is interrupted at once with HostError. The exit also checks all hosts, so a
    run that ends without HostError had working hosts and steady clocks throughout.
    """

    data = Path("data")

    def __init__(self, hosts: Sequence[RemoteHost], label: str) -> None:
        self.fleet = Fleet()
        self.at_once = AT_ONCE * len(hosts)
        self.hosts: list[HostRecord] = []
        self._hosts = hosts
        self._label = label
        self._links = [host.link for host in hosts]
        self._boot = describe()["boot"]
        self._clocks: dict[RemoteHost, Clock] = {}
        self._placed: dict[str, RemoteHost] = {}
        self._agents: list[RemoteAgent] = []
        self._problems: list[str] = []
        self._task: asyncio.Task[object] | None = None

    async def __aenter__(self) -> Self:
        for host in self._hosts:
            host.link.listener = partial(self._forward, asyncio.get_running_loop(), host)
        self._clocks = dict(zip(self._hosts, measure_clocks(self._links), strict=True))
        self.hosts = [self._record(host, clock.error, 0.0) for host, clock in self._clocks.items()]
        for link in self._links:
            link.post("begin", label=self._label)
        self._task = asyncio.current_task()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in one"
        if self._task is None:
            task.uncancel()  # _interrupt has cancelled the task
        self._task = None
        try:
            self._finish()
        except HostError as problem:
            self._problems += str(problem).splitlines()
        # a remaining cancellation is Ctrl-C, which must end the benchmark and not only this run
        if self._problems and not task.cancelling() and not isinstance(error, KeyboardInterrupt):
            raise HostError("; ".join(dict.fromkeys(self._problems))) from None

    def allocate(self, count: int) -> list[str]:
        placed = list(itertools.islice(itertools.cycle(self._hosts), count))
        # hosts that share an IP address must not choose the same port
        choosers = {host.address: host for host in placed}
        found = gather(
            chooser.link.request("allocate", count=sum(host.address == address for host in placed))
            for address, chooser in choosers.items()
        )
        free = dict(zip(choosers, map(iter, found), strict=True))
        self._placed = {next(free[host.address]): host for host in placed}
        return list(self._placed)

    async def launch(self, command: Sequence[str], name: str, address: str, *, faulty: bool) -> AgentProcess:
        host = self._placed[address]
        agent = RemoteAgent(len(self._agents), name, host)
        self._agents.append(agent)
        self.fleet.agents.append(agent)
        moved = relocate(command, f"{host.workspace}/software")
        host.link.post("launch", key=agent.handle.pid, command=moved, address=address, faulty=faulty)
        return agent

    def release(self, agents: Sequence[AgentProcess]) -> float:
        return self._schedule("members.release", agents)

    def send(self, agents: Sequence[AgentProcess], number: signal.Signals) -> float:
        for agent in agents:
            agent.may_end = True
        return self._schedule("members.signal", agents, number=int(number))

    def suspend(self, agents: Sequence[AgentProcess]) -> float:
        return self.send(agents, signal.SIGSTOP)

    def measure(self, name: str, agents: Sequence[AgentProcess], *, memory: bool) -> Moment:
        keys = self._keys_by_host(agents)
        replies = gather(host.link.request("measure", keys=keys[host], memory=memory) for host in self._hosts)
        found = dict(zip(self._hosts, replies, strict=True))
        # hosts that share a machine or its network report the same counters
        busy = {host.facts["boot"]: reply["busy"] for host, reply in found.items()}
        traffic = {host.facts["network"]: reply["traffic"] for host, reply in found.items()}
        own = sum(reply["own"] for reply in replies) + (sum(os.times()[:2]) if self._boot in busy else 0.0)
        usage = {key: Usage(*used) for reply in replies for key, *used in reply["usage"]}
        total = Traffic(*map(sum, zip(*traffic.values(), strict=True)))
        return Moment(name, time.time(), total, sum(busy.values()), own, usage)

    def drop(self, address: str, direction: Direction, percent: int) -> None:
        gather([self._placed[address].link.request("drop", direction=direction.__name__, percent=percent)])

    def heal(self, address: str) -> None:
        gather([self._placed[address].link.request("drop", direction=None, percent=0)])

    def host_of(self, agent: AgentProcess) -> str:
        return self._agents[agent.process.pid].host.name

    def _keys_by_host(self, agents: Sequence[AgentProcess]) -> dict[RemoteHost, list[int]]:
        keys: dict[RemoteHost, list[int]] = {host: [] for host in self._hosts}
        for agent in agents:
            keys[self._agents[agent.process.pid].host].append(agent.process.pid)
        return keys

    def _schedule(self, method: str, agents: Sequence[AgentProcess], **arguments: object) -> float:
        """Have all hosts act at the same instant, each by its own clock. Return that instant."""
        at = time.time() + _NOTICE + 2 * max(clock.error for clock in self._clocks.values())
        for host, keys in self._keys_by_host(agents).items():
            if keys:
                host.link.post(method, keys=keys, at=at + self._clocks[host].offset, **arguments)
        return at

    def _forward(self, loop: asyncio.AbstractEventLoop, host: RemoteHost, event: Event) -> None:
        """Pass an event from a link's thread to the run's loop."""
        action: Callable[[], None] = partial(self._take, host, event)
        if event["event"] == "alive":
            return
        if event["event"] == "problem":
            # record it in this thread, because the run may end before its event loop handles the event
            self._problems.append(str(host.link.error(event["cause"])))
            action = self._interrupt
        with suppress(RuntimeError):  # the run has ended
            loop.call_soon_threadsafe(action)

    def _interrupt(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def _take(self, host: RemoteHost, event: Event) -> None:
        agent = self._agents[event["key"]]
        if event["event"] == "exit":
            agent.last_words.extend(event["errors"])
            agent.handle.returncode, agent.ended = event["status"], True
        else:
            try:
                report = {**event["report"], "t": event["report"]["t"] - self._clocks[host].offset}
                agent.take(json.dumps(report).encode())
            except KeyError, TypeError, ValueError:
                self._problems.append(f"host {host.name}: {agent} printed {event['report']!r}, not a report")
                self._interrupt()
        self.fleet.notify()

    def _finish(self) -> None:
        """End the processes on all hosts, and measure the clocks again."""
        late = gather([link.request("end") for link in self._links])
        clocks = measure_clocks(self._links)
        self.hosts = []
        for (host, before), after, delay in zip(self._clocks.items(), clocks, late, strict=True):
            self.hosts.append(self._record(host, error_over_run(before, after), delay))
            if proven_shift(before, after) > _CLOCK_JUMP:
                shift = after.offset - before.offset
                self._problems.append(f"host {host.name}: its clock jumped by {shift:+.2f} s")

    def _record(self, host: RemoteHost, error: float, late: float) -> HostRecord:
        facts = host.facts
        memory = f"{facts['memory'] / 2**30:.0f} GiB"
        machine = f"{facts['cpu']}, {facts['cores']} cores, {memory}, Linux {facts['kernel']}"
        offset = self._clocks[host].offset
        return HostRecord(host.name, host.address, machine, facts["python"], offset, error, late)
