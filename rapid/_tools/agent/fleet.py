"""Runs many agents as processes on this machine: starts them, waits for their reports, and ends them."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from asyncio.subprocess import PIPE, Process
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from types import TracebackType
from typing import IO, Self, override

from rapid._base.listing import list_some
from rapid._base.system.processes import KILL, signal_group, suspend_group
from rapid._member.configuration.sources import configures
from rapid._tools.agent.forking import ForkedProcess, ForkServer
from rapid._tools.agent.reports import Report
from rapid.errors import RapidError

_ERROR_LINES = 20
"""The number of last lines of standard error that are kept for each process."""
_LINE_LIMIT = 16 * 1024 * 1024
"""The maximum length of a line in bytes. A view may list all members."""


class Overdue(RapidError):
    """A condition did not become true in time, or cannot become true because a process failed."""


class AgentProcess:
    """One process that prints JSON reports like ``rapid agent --json``, with its reports so far.

    It leads its own process group. ``str`` returns its name for messages.
    """

    def __init__(self, process: Process | ForkedProcess, name: str | None = None) -> None:
        self.process = process
        self.name = name
        self.endpoint: str | None = None
        """The address at which the process listens. None until it has reported the address."""
        self.is_ready = False
        """Whether the process has reported that it is listening."""
        self.reports: list[Report] = []
        """All reports that the process has printed, in order."""
        self.views: list[Report] = []
        """The process's reports of views, in order."""
        self.last_words: deque[str] = deque(maxlen=_ERROR_LINES)
        """The last lines of the process's standard error."""
        self.is_killed = False
        """Whether the process was sent SIGKILL."""
        self.may_end = False
        """Whether an exit with an error is expected: after any signal, or when the caller sets this."""
        self.ended = False
        """Whether the process has exited and all its output was read."""

    @property
    def view(self) -> Report | None:
        """The report of the process's newest view, or None."""
        return self.views[-1] if self.views else None

    @property
    def size(self) -> int:
        """The size of the process's newest view, or 0 when it has none."""
        return self.views[-1]["size"] if self.views else 0

    @property
    def status(self) -> int | None:
        """The exit status of the process. None while it runs."""
        return self.process.returncode

    @property
    def has_failed(self) -> bool:
        """Whether the process exited with an unexpected error."""
        return self.ended and self.status != 0 and not self.may_end

    def events(self, name: str) -> list[Report]:
        """Return the JSON lines that the process has printed for the event with this name."""
        return [report for report in self.reports if report["event"] == name]

    def release(self) -> None:
        """Let a process that was started with ``--wait`` join, by writing a line to its standard input."""
        assert self.process.stdin is not None, "it is a pipe"
        self.process.stdin.write(b"\n")

    def kill(self) -> None:
        """Kill the process, with SIGKILL where the system has it."""
        self.send(KILL)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send(signal.SIGTERM)

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the process and, if the system has process groups, to its descendants.

        Does nothing when the process has ended.
        """
        self.is_killed |= number is KILL
        self.may_end = True
        self._signal(number)

    def suspend(self) -> None:
        """Suspend the process and its descendants."""
        self.may_end = True
        if not self.ended:
            suspend_group(self.process.pid)

    def _signal(self, number: signal.Signals) -> None:
        # a process group keeps its id while it has a process, but Windows soon reuses a process id
        if not (self.ended or (sys.platform == "win32" and self.status is not None)):
            signal_group(self.process.pid, number)

    def take(self, line: bytes) -> None:
        """Parse and record one line of the process's output. Raises ValueError when it is not a report."""
        try:
            report: Report = json.loads(line)
            match report["event"]:
                case "listening":
                    self.is_ready = True
                    self.endpoint = report.get("endpoint")
                case "view":
                    self.views.append(report)
        except (KeyError, TypeError, ValueError) as problem:
            raise ValueError(f"{self} printed a line that is not a report: {line!r}") from problem
        self.reports.append(report)

    @override
    def __str__(self) -> str:
        return self.name or self.endpoint or f"process {self.process.pid}"


def _ignore_report() -> None:
    """Do nothing. This is the default ``on_report`` callback of a :class:`Fleet`."""


class Fleet:
    """Starts processes, and kills all of them on exit.

    Processes that were started with ``--exit-with-stdin`` also end when this process dies for any reason.

    Args:
        on_report: Called after each line that any process prints, and after the end of each process.
        fork_server: Forks the agents of :meth:`start`. Without one, each agent is a new interpreter.
    """

    def __init__(
        self, on_report: Callable[[], None] = _ignore_report, fork_server: ForkServer | None = None
    ) -> None:
        self.agents: list[AgentProcess] = []
        self._fork_server = fork_server
        self._on_report = on_report
        self._news = asyncio.Event()
        self._readers: list[asyncio.Task[None]] = []

    async def start(self, *options: str) -> AgentProcess:
        """Start ``rapid agent --json`` with further options. ``RAPID_*`` variables do not affect it."""
        arguments = ("agent", "--json", "--exit-with-stdin", *options)
        environment = {name: value for name, value in os.environ.items() if not configures(name)}
        if self._fork_server is not None:
            return await self._add(self._fork_server.fork(arguments, environment, _LINE_LIMIT))
        return await self.launch((sys.executable, "-m", "rapid", *arguments), environment=environment)

    async def launch(
        self,
        command: Sequence[str],
        name: str | None = None,
        environment: Mapping[str, str] | None = None,
        log: IO[bytes] | None = None,
    ) -> AgentProcess:
        """Start a command that prints JSON reports like an agent. Standard error goes to ``log``, if given.

        The process does not receive Ctrl-C, because it has its own session or, on Windows, its own process
        group. This process decides what to do with the others then.

        Raises :class:`Overdue` when the system cannot start the process.
        """
        starting = asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=log or PIPE,
            limit=_LINE_LIMIT,
            start_new_session=True,
            creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
            env=environment,
        )
        return await self._add(starting, name)

    async def _add(
        self, starting: Awaitable[Process | ForkedProcess], name: str | None = None
    ) -> AgentProcess:
        try:
            process = await starting
        except OSError as problem:
            count = len(self.agents)
            raise Overdue(f"cannot start another process beside {count}: {problem.strerror}") from problem
        agent = AgentProcess(process, name)
        self.agents.append(agent)
        self._readers.append(asyncio.create_task(self._read(agent)))
        return agent

    def notify(self) -> None:
        """Announce that a process has printed a report or has ended."""
        self._news.set()
        self._on_report()

    async def until(self, condition: Callable[[], object], within: float, missing: Callable[[], str]) -> None:
        """Wait until a condition on the reports of the processes holds.

        Raises :class:`Overdue` after ``within`` seconds, with the text from ``missing``, and at once when a
        process has failed.
        """
        try:
            async with asyncio.timeout(within):
                while not condition():
                    self._raise_failures()
                    self._news.clear()
                    await self._news.wait()
        except TimeoutError:
            raise Overdue(f"timed out after {within:g} s: {missing()}") from None

    async def until_each(
        self,
        condition: Callable[[AgentProcess], object],
        agents: Sequence[AgentProcess],
        within: float,
        missing: str,
    ) -> None:
        """Wait until a condition holds for each agent. Raises like :meth:`until`, naming the late agents."""

        def late() -> str:
            return f"{missing}: {list_some(f'{a} (size {a.size})' for a in agents if not condition(a))}"

        await self.until(lambda: all(condition(agent) for agent in agents), within, late)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._on_report = _ignore_report
        for agent in self.agents:
            # without kill(), because a display may still show which agents were killed on purpose
            agent._signal(KILL)
        # a reader may have ended before its process
        await asyncio.gather(*(agent.process.wait() for agent in self.agents))
        try:
            await asyncio.gather(*self._readers, return_exceptions=error is not None)
        finally:
            for agent in self.agents:
                if isinstance(agent.process, ForkedProcess):
                    agent.process.close()

    def _raise_failures(self) -> None:
        for reader in self._readers:
            if reader.done():
                reader.result()
        for agent in self.agents:
            if agent.has_failed:
                errors = "".join(f"\n  {line}" for line in agent.last_words)
                raise Overdue(f"{agent} has ended with status {agent.status}{errors}")

    async def _read(self, agent: AgentProcess) -> None:
        process = agent.process
        assert process.stdout is not None, "it is a pipe"
        errors = asyncio.create_task(_gather(process.stderr, agent.last_words))
        try:
            async for line in process.stdout:
                agent.take(line)
                self.notify()
            await errors
            await process.wait()
            agent.ended = True
            self._on_report()
        finally:
            # callers that wait must also notice the end of the output
            self._news.set()


async def _gather(stream: asyncio.StreamReader | None, lines: deque[str]) -> None:
    if stream is None:
        return
    async for line in stream:
        lines.append(line.decode(errors="replace").rstrip())
