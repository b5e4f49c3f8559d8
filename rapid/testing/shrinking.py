"""Finds the fewest faults with which a test still fails in the same way."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator, Sequence
from itertools import combinations
from typing import TypeVar

from rapid.testing.faults import Fault

Item = TypeVar("Item")

RUNS = 150
"""The most runs for one failure."""
FEW = 6
"""Of up to so many faults, all smaller choices are tried."""


def shrink(items: Sequence[Item], fails: Callable[[list[Item]], bool]) -> tuple[list[Item], bool]:
    """Return a short part of ``items`` that fails, and whether the search has ended within :data:`RUNS`.

    Leaving a fault out changes the timing of all that follows, so a part may fail although a larger one
    passes. The search therefore starts again from the smallest candidates after each success.
    """
    best = tuple(range(len(items)))
    tried = {best}
    while True:
        for candidate in _list_candidates(best):
            if candidate in tried:
                continue
            if len(tried) > RUNS:
                return [items[index] for index in best], False
            tried.add(candidate)
            if fails([items[index] for index in candidate]):
                best = candidate
                break
        else:
            return [items[index] for index in best], True


def _list_candidates(best: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
    """Yield no fault, and then the halves, quarters and so on, each alone and left out: delta debugging."""
    if len(best) <= FEW:
        for size in range(len(best)):
            yield from combinations(best, size)
        return
    yield ()
    size = len(best)
    while size > 1:
        size = (size + 1) // 2
        starts = range(0, len(best), size)
        # the latest faults first, because a failure usually follows its cause closely
        yield from (best[start : start + size] for start in reversed(starts))
        yield from (best[:start] + best[start + size :] for start in starts)


def identify(error: BaseException) -> object:
    """Return what two errors share if they are the same failure: the type, and the user's innermost line."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    places = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith(("rapid.", "asyncio."))
    ]
    return type(error), places[-1:]


def format_report(seed: int, calls: Sequence[Sequence[Fault]], total: int, *, is_complete: bool) -> str:
    """Return the note on a shrunk failure, with the faults of each call of ``inject_faults``."""
    count = sum(map(len, calls))
    if not count:
        return f"it fails without any of its {total} faults: pass faults=[] to inject_faults() to see that"
    limit = "" if is_complete else f" (the search stopped after {RUNS} runs)"
    lines = [
        f"it still fails with {count} of its {total} faults{limit}; for a directed test, use seed {seed}"
    ]
    for number, faults in enumerate(calls, 1):
        which = f"call {number} of " if len(calls) > 1 else ""
        lines += [f"and add to {which}inject_faults():", "    faults=["]
        lines += [*(f"        rapid.testing.{fault!r}," for fault in faults), "    ],"]
    return "\n".join(lines)
