"""A cluster of agents, each on a host of its own, on a network that can drop packets.

All agents read the clock of this machine, so the times in their reports can be compared with each other and
with the times of the faults.
"""

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Self

from rapid._base.listing import list_some
from rapid._tools.agent.fleet import AgentProcess, Fleet, Overdue
from rapid._tools.agent.reports import Report
from rapid._tools.bench.deployment import AT_ONCE
from rapid._tools.bench.network import Network

PORT = 7400
AGENT = (sys.executable, "-m", "rapid", "agent", "--json", "--exit-with-stdin", "--no-tls")
FORMATION = 120.0
"""Seconds that the processes may take to start and to form a cluster."""
SETTLING = 3.0
"""Seconds after which each member has probed all its subjects over streams that were open before."""
PREFERENCE = -5
"""The niceness of the agents, so that other load on this machine does not look like a network fault."""


def prefer(host):
    """Return a wrapper for commands on a host, which gives them the agents' share of the CPU."""
    # Linux may divide the CPU among sessions before niceness counts, and each agent has its own
    return lambda *command: host.command("setsid", "nice", "-n", str(PREFERENCE), *command)


class AgentCluster:
    """A cluster of ``count`` agents, until the end of the ``with``; ``agents[n]`` runs on ``hosts[n]``."""

    def __init__(self, count: int) -> None:
        self.network = Network(count)
        self.agents: list[AgentProcess] = []
        self._news = asyncio.Event()
        self._fleet = Fleet(on_report=self._news.set)
        self._networks = ExitStack()
        self._began = time.time()

    async def __aenter__(self) -> Self:
        self.hosts = self._networks.enter_context(self.network).hosts
        try:
            await self._fleet.__aenter__()
            await self._form()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self._fleet.__aexit__(kind, error, trace)
        finally:
            self._networks.close()

    async def until(self, condition: Callable[[], object], within: float, missing: Callable[[], str]) -> None:
        """Wait for a condition on what the agents report. An exception of the condition ends the wait.

        Raises:
            Overdue: The condition did not hold after ``within`` seconds; the error has what is ``missing``.
        """
        if not await self._watch(condition, within):
            raise Overdue(f"after {within:g} s: {missing()}")

    async def throughout(self, seconds: float, check: Callable[[], None]) -> None:
        """For this time, call ``check`` at each report; it raises when something is wrong."""
        await self._watch(check, seconds)
        check()

    async def _watch(self, condition: Callable[[], object], seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                while not condition():
                    self._news.clear()
                    await self._news.wait()
        except TimeoutError:
            return bool(condition())
        return True

    def apart(self) -> list[AgentProcess]:
        """The agents whose current view does not have all members."""
        views = [(agent, current(agent)) for agent in self.agents]
        return [agent for agent, view in views if view is None or view["size"] != len(self.hosts)]

    async def _form(self) -> None:
        """Start all processes before any of them joins, because starting them keeps the processors busy."""
        for host in self.hosts:
            seed = ("--seed", str(self.agents[0])) if self.agents else ()
            agent = await self._fleet.launch(
                host.command(*AGENT, "--wait", "--listen", f"{host.address}:{PORT}", *seed)
            )
            self.agents.append(agent)
            if agent is self.agents[0]:
                agent.release()
                await self._formed(lambda: self.agents[0].view)
            await self._formed(lambda: sum(not agent.is_ready for agent in self.agents) < AT_ONCE)
        await self._formed(lambda: all(agent.is_ready for agent in self.agents))
        for agent in self.agents:
            with suppress(PermissionError):  # then they compete on even terms
                # each leads a process group; the priority of the group applies to all its threads
                os.setpriority(os.PRIO_PGRP, agent.process.pid, PREFERENCE)
        for agent in self.agents[1:]:
            agent.release()
        await self._formed(lambda: not self.apart())
        await asyncio.sleep(SETTLING)

    async def _formed(self, condition: Callable[[], object]) -> None:
        def missing() -> str:
            apart = self.apart()
            waited = max(map(waiting, self.agents))
            return (
                f"no cluster of {len(self.hosts)} at {list_some(apart)}; {last_words(apart)}"
                f"{story(self.agents, self._began)}\n  one waited {waited:.1f} s for a processor"
            )

        await self.until(condition, FORMATION, missing)


def current(agent: AgentProcess) -> Report | None:
    """The newest view that the agent has reported; None when it was evicted since."""
    standing = [report for report in agent.reports if report["event"] in ("view", "evicted")]
    return standing[-1] if standing and standing[-1]["event"] != "evicted" else None


def spans(agent: AgentProcess) -> list[list[Report]]:
    """The reported views, in lists without gaps: a new one starts after an eviction or skipped views."""
    found: list[list[Report]] = []
    begins = True
    for report in agent.reports:
        begins |= report["event"] == "evicted"
        if report["event"] == "view":
            if begins or "skipped" in report:
                found.append([])
            found[-1].append(report)
            begins = False
    return found


def waiting(agent: AgentProcess) -> float:
    """Seconds that its threads together have waited for a processor; 0 when the process has ended."""
    try:
        tasks = list(Path(f"/proc/{agent.process.pid}/task").iterdir())
        return sum(int((task / "schedstat").read_text().split()[1]) for task in tasks) / 1e9
    except OSError:
        return 0.0


def story(agents: Sequence[AgentProcess], since: float) -> str:
    """All reports since then, for people: equal ones on one line, with their times and agents."""
    reports: dict[str, list[tuple[float, AgentProcess]]] = {}
    for agent in agents:
        for report in agent.reports:
            if report["t"] >= since:
                fields = {key: value for key, value in report.items() if key != "t"}
                reports.setdefault(json.dumps(fields), []).append((report["t"] - since, agent))
    lines = []
    for content, sources in reports.items():
        first, last = min(at for at, _ in sources), max(at for at, _ in sources)
        who = list_some((agent for _, agent in sources), most=3)
        lines.append((first, f"\n  {first:.3f} s to {last:.3f} s, {len(sources)} ({who}): {content}"))
    return "".join(line for _, line in sorted(lines))


def last_words(agents: Sequence[AgentProcess]) -> str:
    """The exit status and the last errors of each agent that has ended."""
    endings = [f"\n  {a}, status {a.status}: {' / '.join(a.last_words)}" for a in agents if a.ended]
    return "".join(endings) or "none has ended"
