"""The interface between a trial and the machines of its processes, and its implementation for one machine."""

import signal
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import IO, Protocol

from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.environment import make_environment, split_variables
from rapid._tools.bench.machine import measure
from rapid._tools.bench.meter import Moment
from rapid._tools.bench.network import Direction, Network, inbound
from rapid._tools.bench.store import HostRecord
from rapid.errors import RapidError

AT_ONCE = 8
"""The number of processes that start concurrently on a machine. More would only queue for the processors."""
_PORT = 7400
"""The port of every process when each has its own network namespace."""


class HostError(RapidError):
    """A host of the inventory is unusable. The message names the host and the cause."""


class Deployment(Protocol):
    """The processes of one run. All times, including those in reports, are on this process's clock."""

    data: Path
    """The data directory of a server."""
    at_once: int
    """The number of processes that may start concurrently."""

    @property
    def fleet(self) -> Fleet:
        """The running processes, with the events that they have printed."""

    @property
    def hosts(self) -> Sequence[HostRecord]:
        """The inventory's hosts with their clocks, complete once the run has ended."""

    def allocate(self, count: int) -> list[str]:
        """Return addresses for this many processes. The address determines where a process runs."""

    async def launch(self, command: Sequence[str], name: str, address: str, *, faulty: bool) -> AgentProcess:
        """Start a process where ``address`` is. Only a ``faulty`` process can lose packets later."""

    def release(self, agents: Sequence[AgentProcess]) -> float | None:
        """Let the waiting processes join together. Return the scheduled time, or None if immediate."""

    def send(self, agents: Sequence[AgentProcess], number: signal.Signals) -> float | None:
        """Send a signal to the processes together. Return the scheduled time, or None if immediate."""

    def suspend(self, agents: Sequence[AgentProcess]) -> float | None:
        """Suspend the processes together. Return the scheduled time, or None if immediate."""

    def measure(self, name: str, agents: Sequence[AgentProcess], *, memory: bool) -> Moment:
        """Measure these processes and their machines. Usage is keyed by ``agent.process.pid``."""

    def drop(self, address: str, direction: Direction, percent: int) -> None:
        """Drop this percentage of the faulty process's packets in one direction, unknown to the senders."""

    def heal(self, address: str) -> None:
        """Drop no more packets of the faulty process."""

    def host_of(self, agent: AgentProcess) -> str | None:
        """Return the inventory name of a process's host, or None without an inventory."""


class LocalDeployment:
    """Processes on this machine: on loopback, or with a ``network`` each in its own namespace.

    ``source`` is a directory with another version of the package, which the members then run. ``logs`` is a
    directory that gets the standard error of each process.
    """

    at_once = AT_ONCE
    hosts = ()

    def __init__(
        self, fleet: Fleet, data: Path, network: Network | None, source: Path | None, logs: Path | None = None
    ) -> None:
        self.fleet = fleet
        self.data = data
        self._network = network
        self._source = source
        self._logs = logs
        self._environment = make_environment(keep_logs=logs is not None)
        self._hosts = {f"{host.address}:{_PORT}": host for host in network.hosts} if network else {}

    def allocate(self, count: int) -> list[str]:
        return list(self._hosts) or free_addresses(count)

    async def launch(self, command: Sequence[str], name: str, address: str, *, faulty: bool) -> AgentProcess:
        if self._source is not None:
            command = with_python(command, sys.executable, str(self._source))
        variables, command = split_variables(command)
        if host := self._hosts.get(address):
            command = host.command(*command)
        with self._open_log(name) as log:
            return await self.fleet.launch(command, name, self._environment | variables, log)

    def _open_log(self, name: str) -> AbstractContextManager[IO[bytes] | None]:
        if self._logs is None:
            return nullcontext()
        self._logs.mkdir(parents=True, exist_ok=True)
        return (self._logs / f"{len(self.fleet.agents)}-{name}.log".replace(":", "-")).open("wb")

    def release(self, agents: Sequence[AgentProcess]) -> None:
        for agent in agents:
            agent.release()

    def send(self, agents: Sequence[AgentProcess], number: signal.Signals) -> None:
        for agent in agents:
            agent.send(number)

    def suspend(self, agents: Sequence[AgentProcess]) -> None:
        for agent in agents:
            agent.suspend()

    def measure(self, name: str, agents: Sequence[AgentProcess], *, memory: bool) -> Moment:
        moment = measure(name, [agent.process.pid for agent in agents], memory=memory)
        # in their own namespaces, the members' traffic does not cross this loopback device
        return moment if self._network is None else replace(moment, traffic=None)

    def drop(self, address: str, direction: Direction, percent: int) -> None:
        assert self._network is not None, "the experiment declares that it needs one"
        self._network.drop(direction(self._hosts[address], percent=percent))

    def drop_everywhere(self, percent: int) -> None:
        """Drop this percentage of the packets on every link; 0 ends that."""
        assert self._network is not None, "the experiment declares that it needs one"
        self._network.drop(*([inbound(*self._network.hosts, percent=percent)] if percent else []))

    def heal(self, address: str) -> None:
        assert self._network is not None, "the experiment declares that it needs one"
        self._network.heal()

    def host_of(self, agent: AgentProcess) -> None:
        return None


def with_python(command: Sequence[str], python: str, source: str) -> list[str]:
    """Return a command that runs this interpreter, changed to another one that imports from ``source``.

    Any other command is returned unchanged.
    """
    if sys.executable not in command:
        return list(command)
    return ["env", f"PYTHONPATH={source}", python, *command[command.index(sys.executable) + 1 :]]
