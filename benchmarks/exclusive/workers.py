"""Starts processes that do exclusive work, and waits for conditions on their work."""

import signal
import sys
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from benchmarks.exclusive.record import Reader
from rapid._tools.agent.fleet import AgentProcess, Fleet

AT_ONCE = 8
"""The number of processes that start concurrently. More would only queue for the processors."""
MEMBER = (sys.executable, "-m", "benchmarks.exclusive.member")


class Workers:
    """A process for each address, until the end of the ``with``; ``agents[n]`` is the present one at ``n``.

    Args:
        addresses: Where they listen.
        record: The file for what they do.
        command: The program and its options, without addresses.
        seeds: The addresses that all of them look for; the first worker's by default.
        place: Makes the command that runs another one where the worker of a number belongs.
        views: Whether the program reports its views.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        record: Path,
        command: Sequence[str] = MEMBER,
        seeds: Sequence[str] = (),
        place: Callable[[int, Sequence[str]], Sequence[str]] = lambda _, command: command,
        *,
        views: bool = True,
    ) -> None:
        self.addresses = addresses
        self.agents: dict[int, AgentProcess] = {}
        self.reader = Reader(record)
        seeds = seeds or addresses[:2]
        through = [option for seed in seeds for option in ("--seed", seed)]
        self._command = (*command, "--record", str(record), *through)
        self._place = place
        self._views = views
        self._fleet = Fleet()

    async def __aenter__(self) -> Self:
        await self._fleet.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._fleet.__aexit__(kind, error, trace)
        self.reader.read()
        self.reader.close()

    async def start(self, *numbers: int, within: float = 60.0) -> None:
        """Start the workers of these numbers, and wait until all that run are in one view and at work."""
        for number in numbers:
            command = (*self._command, "--listen", self.addresses[number])
            self.agents[number] = await self._fleet.launch(
                self._place(number, command), self.addresses[number]
            )
            starting = [agent for agent in self.agents.values() if not agent.is_ready]
            if len(starting) >= AT_ONCE or number == numbers[0]:
                await self._fleet.until_each(lambda agent: agent.is_ready, starting, within, "not ready")
        await self.until(lambda: self.is_whole, within, "not all are in one view")

    async def end(self, number: int, how: signal.Signals = signal.SIGTERM, within: float = 30.0) -> None:
        """End a worker, and wait until its process has ended."""
        agent = self.agents.pop(number)
        agent.send(how)
        await self.until(lambda: agent.ended, within, f"{agent} has not ended")

    async def until(self, condition: Callable[[], object], within: float, missing: str) -> None:
        """Wait for a condition on what they have reported and recorded.

        Raises:
            Overdue: It did not hold after ``within`` seconds, or a process has failed.
        """

        def holds() -> object:
            self.reader.read()
            return condition()

        def state() -> str:
            views = {str(agent): agent.view for agent in self.agents.values()}
            return f"{missing}; at work: {self.reader.workers}; views: {views}"

        await self._fleet.until(holds, within, state)

    @property
    def is_whole(self) -> bool:
        """Return whether every worker's view has all workers, or, without views, whether all are ready."""
        agents = self.agents.values()
        if not self._views:
            return all(agent.is_ready for agent in agents)
        views = {agent.view and (agent.view["version"], agent.view["size"]) for agent in agents}
        return len(views) == 1 and {agent.size for agent in agents} == {len(agents)}

    def working_on(self, item: str) -> int | None:
        """Return the number of the worker that currently runs an item, or None."""
        process = self.reader.workers.get(item)
        return next((n for n, agent in self.agents.items() if agent.process.pid == process), None)

    def are_at_work(self, items: Collection[str], without: Collection[int] = ()) -> bool:
        """Return whether every item has a worker other than these."""
        return all((n := self.working_on(item)) is not None and n not in without for item in items)
