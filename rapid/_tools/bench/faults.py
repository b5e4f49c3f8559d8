"""Experiments that lose the packets of one member or of all, to see which members are removed.

No sender is notified of the loss.
"""

from collections.abc import Awaitable, Callable, Mapping

from rapid._tools.bench.network import Direction
from rapid._tools.bench.trial import Trial

PERCENT = 80
"""The percentage of packets that ``loss`` drops."""
RECOVERY = 90
"""The most seconds that ``noise`` waits for a whole cluster after the repair."""


def loss(direction: Direction) -> Callable[[Trial, Mapping[str, float]], Awaitable[None]]:
    """Drop ``PERCENT`` of the packets in one direction, for ``fault`` seconds."""

    async def run(trial: Trial, options: Mapping[str, float]) -> None:
        await _form(trial, options)
        trial.strike()
        trial.drop(direction, PERCENT)
        await trial.wait(options["fault"], f"{PERCENT} % loss")
        await _heal(trial, options)

    return run


def flipflop(direction: Direction) -> Callable[[Trial, Mapping[str, float]], Awaitable[None]]:
    """Drop all packets in one direction every other ``period``, for ``fault`` seconds."""

    async def run(trial: Trial, options: Mapping[str, float]) -> None:
        await _form(trial, options)
        trial.strike()
        left, is_broken = options["fault"], True
        while left > 0:
            if is_broken:
                trial.drop(direction)
            else:
                trial.heal()
            span = min(options["period"], left)
            await trial.wait(span, "no packet passes" if is_broken else "all packets pass")
            left -= span
            is_broken = not is_broken
        await _heal(trial, options)

    return run


def noise(percent: int) -> Callable[[Trial, Mapping[str, float]], Awaitable[None]]:
    """Drop this percentage of the packets on every link, for ``fault`` seconds."""

    async def run(trial: Trial, options: Mapping[str, float]) -> None:
        await _form(trial, options, with_faulty=False)
        trial.drop_everywhere(percent)
        await trial.wait(options["fault"], f"{percent} % loss on all links")
        trial.drop_everywhere(0)
        # a removal may still follow the repair, and a cluster that stays split is a result too
        await trial.wait(options["settle"], "settling")
        for _ in range(RECOVERY):
            if all(agent.size == trial.nodes for agent in trial.members):
                break
            await trial.wait(1.0, "recovering")
        trial.measure("settled")

    return run


async def _form(trial: Trial, options: Mapping[str, float], *, with_faulty: bool = True) -> None:
    await trial.form(with_faulty=with_faulty)
    await trial.wait(options["settle"], "settling")
    await trial.delay_fault()


async def _heal(trial: Trial, options: Mapping[str, float]) -> None:
    trial.measure("healed")
    trial.heal()
    await trial.wait(options["settle"], "settling")
    trial.measure("settled")
