"""Which members are removed because of a fault."""

import time
from collections.abc import Sequence

from rapid._base.listing import list_some
from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.agent.reports import Report
from rapid.cli.agreement import disagreements

from .cluster import AgentCluster, current, last_words, spans, story, waiting


class Watch:
    """Follows a cluster from just before a fault. Only the ``struck`` members may be removed."""

    def __init__(self, cluster: AgentCluster, struck: Sequence[AgentProcess]) -> None:
        self.cluster = cluster
        self.struck = struck
        self.others = [agent for agent in cluster.agents if agent not in struck]
        self.since = time.time()
        self._waited = {agent: waiting(agent) for agent in self.others}
        self._formed: int = max(view["version"] for agent in self.others if (view := current(agent)))

    def views(self, agent: AgentProcess) -> list[Report]:
        """The views that the agent has reported since the cluster was formed."""
        return [view for view in agent.views if view["version"] > self._formed]

    def removal(self, agent: AgentProcess) -> Report | None:
        """The first view of the agent without any struck member."""
        gone: set[str] = set()
        for view in self.views(agent):
            gone.update(view["removed"])
            if gone.issuperset(map(str, self.struck)):
                return view
        return None

    def contained(self) -> None:
        """Raise AssertionError when a member that was not struck was removed, or has ended."""
        struck = {str(agent) for agent in self.struck}
        for agent in self.cluster.agents:
            for view in self.views(agent):
                strays = [endpoint for endpoint in view["removed"] if endpoint not in struck]
                assert not strays, f"{agent} removed {strays}, which had no fault:{self.story()}"
        ended = [agent for agent in self.others if agent.ended]
        assert not ended, f"ended: {last_words(ended)}{self.story()}"
        evicted = [a for a in self.others if any(e["t"] > self.since for e in a.events("evicted"))]
        assert not evicted, f"evicted without a fault: {list_some(evicted)}{self.story()}"

    def agreed(self) -> None:
        """Raise AssertionError when two agents differ in a view, or one has left out a view."""
        reported = {
            f"{agent} #{n}": views for agent in self.cluster.agents for n, views in enumerate(spans(agent))
        }
        differences = disagreements(reported)
        assert not differences, f"{differences}{self.story()}"

    async def until_removed(self, within: float) -> None:
        """Wait until all others have removed the struck members, and no other one."""

        def removed() -> bool:
            self.contained()
            return all(self.removal(agent) for agent in self.others)

        def missing() -> str:
            holding = [agent for agent in self.others if not self.removal(agent)]
            return f"{list_some(self.struck)} not removed at {list_some(holding)}{self.story()}"

        await self.cluster.until(removed, within, missing)

    @property
    def changes(self) -> int:
        """The number of view changes in which the struck members were removed."""
        last: int = max(view["version"] for agent in self.others if (view := self.removal(agent)))
        return last - self._formed

    @property
    def starved(self) -> float:
        """The largest share of the time since the fault for which another member waited for a processor."""
        worst = max(waiting(agent) - waited for agent, waited in self._waited.items())
        return max(0.0, worst) / (time.time() - self.since)

    def story(self) -> str:
        """All reports since the fault, and how busy the machine was, for messages to people."""
        starved = f"one of the others waited {self.starved:.0%} of the time for a processor"
        return f"{story(self.cluster.agents, self.since)}\n  {starved}"
