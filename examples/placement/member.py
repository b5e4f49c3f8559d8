"""What each member does: work on the shards that are placed on it, and place them, while it leads."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import rapid
from examples.placement.tables import placement
from rapid.declarative import DataError, Infeasible, Placed, Placement, Plan, SolveTimeout

type Work = Callable[[str, rapid.FencingToken], Awaitable[object]]
"""Works on a shard until it is cancelled."""


@asynccontextmanager
async def working(
    cluster: rapid.Cluster, path: str, work: Work, say: Callable[[str], object] = print
) -> AsyncIterator[rapid.shards[str]]:
    """Work on what is placed on this member. No two members ever work on the same shard at the same time."""
    with placement(path) as policy:
        async with (
            # no exclusive work: the database refuses what an earlier leader writes, and all wait for the plan
            rapid.singleton(cluster, Placing(cluster, policy, say), name="placement"),
            rapid.shards(cluster, Placed[str](path, "shards"), work, name="placed") as shards,
        ):
            yield shards


class Placing:
    """What the leader runs, for :class:`rapid.singleton`."""

    def __init__(self, cluster: rapid.Cluster, placement: Placement, say: Callable[[str], object]) -> None:
        self._cluster = cluster
        self._placement = placement
        self._say = say

    async def __call__(self, token: rapid.FencingToken) -> None:
        """Place all shards anew for each view."""
        async for view in self._cluster.views():
            try:
                plan = await asyncio.to_thread(self._placement.place, token, view)
            except (Infeasible, SolveTimeout, DataError) as problem:
                self._say(f"view {view.version}: {problem}")
                await asyncio.to_thread(self._placement.keep, token, view)
            else:
                if plan is not None:
                    self._say(described(view, plan))


def described(view: rapid.View, plan: Plan) -> str:
    """A line for each shard that moves, for people."""
    lines = [f"view {view.version}: {len(plan.moves)} shards move, on {view.size} members"]
    lines += [
        f"  {move.key[0]}: {move.before or 'nowhere'} -> {move.after} ({move.reason})" for move in plan.moves
    ]
    return "\n".join(lines)
