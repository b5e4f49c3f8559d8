"""Clusters of agents, and waiting for what they report."""

from collections.abc import Callable, Iterable, Sequence

from rapid._member.runtime.driver import RANDOM_PORT
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.agent.reports import Report
from rapid.cli.agreement import disagreements

LOCAL = ("--listen", "127.0.0.1:0", "--settings", "local")
LAN = ("--listen", "127.0.0.1:0")
WITHIN = 40.0


async def until(fleet: Fleet, condition: Callable[[], object]) -> None:
    """Wait; when it is in vain, say what each process has reported last."""

    def state() -> str:
        return "".join(f"\n{agent}: {agent.reports[-1:]}" for agent in fleet.agents)

    await fleet.until(condition, WITHIN, state)


async def until_all_see(fleet: Fleet, size: int, agents: Sequence[AgentProcess]) -> None:
    """Wait until the newest view of each has this size."""
    await fleet.until_each(lambda agent: agent.size == size, agents, WITHIN, f"no view of {size}")


async def form(fleet: Fleet, count: int, options: Sequence[str] = LOCAL) -> list[AgentProcess]:
    """A cluster of this many, all of which see each other; the first of them founded it."""
    seed = await fleet.start(*options)
    await until(fleet, lambda: seed.view)
    others = [await fleet.start(*options, "--seed", str(seed)) for _ in range(count - 1)]
    agents = [seed, *others]
    await until_all_see(fleet, count, agents)
    return agents


def differences(fleet: Fleet) -> list[str]:
    """Where any two processes have not reported the same."""
    return disagreements({str(agent): agent.views for agent in fleet.agents})


def newest(agent: AgentProcess) -> Report:
    """The newest view that it has reported, also the first one in another cluster or life."""
    return agent.view or {"cluster_id": "", "version": 0, "size": 0, "digest": ""}


async def until_one_cluster(fleet: Fleet, agents: Sequence[AgentProcess]) -> None:
    """Wait until all of these, and only so many, are in one view."""

    def state(agent: AgentProcess) -> tuple[str, int, str]:
        view = newest(agent)
        return view["cluster_id"], view["version"], view["digest"]

    await until(
        fleet,
        lambda: (
            all(newest(agent)["size"] == len(agents) for agent in agents)
            and len(set(map(state, agents))) == 1
        ),
    )


def clusters_of(agents: Iterable[AgentProcess]) -> set[str]:
    """The clusters that any of them has ever been in, as far as it has said."""
    return {report["cluster_id"] for agent in agents for report in agent.reports if "size" in report}


def through(seeds: Iterable[object]) -> list[str]:
    """The options that name these seeds."""
    return [option for seed in seeds for option in ("--seed", str(seed))]


def complaints(agent):
    """Return what an agent wrote to standard error, but for the warning that tests' random ports cause."""
    return [line for line in agent.last_words if RANDOM_PORT not in line]
