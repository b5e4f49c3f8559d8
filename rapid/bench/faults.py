"""Experiments with a network fault at one member, to see which members are removed because of it.

Only that member's packets are lost, and no sender is notified.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from rapid.bench.network import Direction
from rapid.bench.trial import Trial

PERCENT = 80
"""The percentage of packets that ``loss`` drops."""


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


async def _form(trial: Trial, options: Mapping[str, float]) -> None:
    await trial.form(with_faulty=True)
    await trial.wait(options["settle"], "settling")


async def _heal(trial: Trial, options: Mapping[str, float]) -> None:
    trial.measure("healed")
    trial.heal()
    await trial.wait(options["settle"], "settling")
    trial.measure("settled")
