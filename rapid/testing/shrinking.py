"""Finds the fewest faults with which a test still fails in the same way."""

import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations

from rapid.testing.faults import Fault

RUNS = 150
"""The most runs spent on shrinking one failure."""
FEW = 6
"""With at most this many faults, every smaller subset is tried."""
UNREPEATABLE = (
    "the faults were not shrunk, because a second run of this seed differs: create all state within the "
    "test function, and use no real clock and no randomness but that of network.random or the module random"
)


@dataclass(frozen=True)
class Attempt:
    """The outcome of one run of a test, while its failure is shrunk to the fewest faults."""

    error: BaseException | None
    digest: str
    faults: list[list[Fault]]
    """The faults that struck in each call of ``inject_faults``."""
    has_risked_quorum: bool


def shrink_failure(
    first: Attempt, repeat: Callable[[list[list[Fault]], bool], Attempt], seed: int
) -> BaseException:
    """Shrink a failed run to the fewest faults, and return its error with a note that lists them.

    ``repeat`` reruns the test. It takes the faults, and whether that run's log replaces the first run's.
    """
    assert first.error is not None, "it has failed"
    smallest, identity = first.error, _identify(first.error)
    struck = [(call, fault) for call, faults in enumerate(first.faults) for fault in faults]

    def sort_by_call(faults: list[tuple[int, Fault]]) -> list[list[Fault]]:
        return [[fault for at, fault in faults if at == call] for call in range(len(first.faults))]

    def fails(faults: list[tuple[int, Fault]]) -> bool:
        nonlocal smallest
        again = repeat(sort_by_call(faults), False)
        # without one fault, another may strike a voter that the quorum now needs
        if again.error is None or (again.has_risked_quorum and not first.has_risked_quorum):
            return False
        if is_same := _identify(again.error) == identity:
            smallest = again.error
        return is_same

    # with state left over from the first run, a test could fail with any faults or none
    second = repeat(first.faults, False)
    if second.error is None or (second.digest, _identify(second.error)) != (first.digest, identity):
        smallest.add_note(UNREPEATABLE)
        return smallest
    fewest, is_complete = _shrink(struck, fails)
    smallest = repeat(sort_by_call(fewest), True).error or smallest
    smallest.add_note(_format_report(seed, sort_by_call(fewest), len(struck), is_complete=is_complete))
    return smallest


def _shrink[Item](items: Sequence[Item], fails: Callable[[list[Item]], bool]) -> tuple[list[Item], bool]:
    """Return a small subset of ``items`` that fails, and whether the search ended within :data:`RUNS`.

    Omitting a fault changes the timing of everything after it, so a subset may fail although a larger one
    passes. The search therefore restarts from the smallest candidates after each success.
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
    """Yield subsets of ``best`` to try: all if it is short, else the chunks of delta debugging.

    Those are the empty set, and then the halves, quarters and so on, each alone and each omitted.
    """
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


def _identify(error: BaseException) -> object:
    """Return a key for comparing failures: the error's type and the innermost line of user code."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    places = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith(("rapid.", "asyncio."))
    ]
    return type(error), places[-1:]


def _format_report(seed: int, calls: Sequence[Sequence[Fault]], total: int, *, is_complete: bool) -> str:
    """Return the note on a shrunk failure, with the faults of each call of ``inject_faults``."""
    count = sum(map(len, calls))
    if not count:
        return f"it fails without any of its {total} faults: pass faults=[] to inject_faults() to see that"
    limit = "" if is_complete else f" (the search stopped after {RUNS} runs)"
    directed = f"for a directed test, use @virtual(seeds=[{seed}])"
    lines = [f"it still fails with {count} of its {total} faults{limit}; {directed}"]
    for number, faults in enumerate(calls, 1):
        which = f"call {number} of " if len(calls) > 1 else ""
        lines += [f"and add to {which}inject_faults():", "    faults=["]
        lines += [*(f"        rapid.testing.{fault!r}," for fault in faults), "    ],"]
    return "\n".join(lines)
