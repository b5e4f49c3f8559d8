"""Runs a cluster whose members share processes, or whose timers are slowed."""

from collections import Counter
from collections.abc import Sequence
from typing import override

from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.bench.deployment import Deployment
from rapid._tools.bench.experiments import count_victims
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.store import Plan, Process
from rapid._tools.bench.trial import FOUNDER, JOINER, Trial


class GroupTrial(Trial):
    """A benchmark cluster in which each process runs several members, so that large clusters fit."""

    def __init__(self, deployment: Deployment, plan: Plan, limit: float, progress: Progress) -> None:
        super().__init__(deployment, plan, limit, progress)
        self._layout = plan.layout
        self._victims = count_victims(plan.nodes, dict(plan.options))
        self._addresses: list[str] = []
        self._groups: dict[AgentProcess, range] = {}

    @property
    @override
    def size(self) -> int:
        return sum(len(self._groups[agent]) for agent in self.members)

    @override
    def choose_victims(self, count: int) -> list[AgentProcess]:
        assert count == self._victims, "the processes were divided for this number"
        return [agent for agent, group in self._groups.items() if group.start >= self.nodes - count]

    @override
    def processes(self) -> list[Process]:
        found = []
        for each in self._participants:
            group, pid = self._groups[each.agent], each.agent.process.pid
            views: list[list[tuple[float, int]]] = [[] for _ in group]
            for report in each.agent.events("views"):
                numbers = iter(report["views"])
                for member, at, size in zip(numbers, numbers, numbers, strict=True):
                    views[member].append((at, size))
            found += [
                Process(self._addresses[index], each.role, each.started, each.killed, pid, tuple(seen))
                for index, seen in zip(group, views, strict=True)
            ]
        return found

    @override
    async def form(self, *, with_faulty: bool = False) -> None:
        assert not with_faulty, "a network fault needs a process for each member"
        self._addresses = await self._prepare_addresses()
        for group in self._layout.divide(self.nodes, self.peer.voters, self._victims):
            await self._wait_for_room()
            await self._start_group(group)
            self._progress.step("starting", group.stop, self.nodes)
        await self.until(lambda agent: agent.is_ready, self.members, "not ready")
        founder, *joiners = self.members
        founder.release()
        await self._wait_for_size(1, [founder])
        await self._join(joiners)

    @override
    async def agree(self, size: int) -> None:
        await self._wait_for_size(size, self.members)

    @override
    async def _release(self, joiners: Sequence[AgentProcess]) -> None:
        """Let the joiner processes start, and wait until the longest join delay has passed.

        Each member sleeps for its own delay, so that those of one process do not join together.
        """
        self.deployment.release(joiners)
        await self.wait(max(self._delays), "spreading the joiners")

    async def _start_group(self, group: range) -> None:
        addresses = self._addresses[group.start : group.stop]
        options = ["--slow", str(self._layout.slow), *self.peer.role_options(group.start)]
        # the trial's limit comes first, so that a failed run records how far it got
        options += self._list_setting_options(2 * self.limit)
        if self._spread:
            options += [f"--delay={self._delays[index]:f}" for index in group]
        command = self.peer.group_command(addresses, self._seeds[0], *options)
        agent = await self._launch(addresses[0], JOINER if group.start else FOUNDER, command, addresses[0])
        self._groups[agent] = group

    async def _wait_for_size(self, size: int, agents: Sequence[AgentProcess]) -> None:
        total = sum(len(self._groups[agent]) for agent in agents)

        def count() -> int:
            return sum(self._read_sizes(agent).count(size) for agent in agents)

        def describe() -> str:
            sizes = Counter(found for agent in agents for found in self._read_sizes(agent) if found != size)
            others = ", ".join(f"{many} see {found or 'no view'}" for found, many in sizes.most_common(4))
            span = f", and the rest between {min(sizes)} and {max(sizes)}" if len(sizes) > 4 else ""
            return f"{count()} of {total} members see {size}; {others}{span}"

        with self._showing(f"members that see {size}:", count, total):
            await self.deployment.fleet.until(lambda: count() == total, self.limit, describe)

    def _read_sizes(self, agent: AgentProcess) -> list[int]:
        """Return the size of the newest view of each member of a process that is ready."""
        return agent.reports[-1].get("sizes") or [0] * len(self._groups[agent])
