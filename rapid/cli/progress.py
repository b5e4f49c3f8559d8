"""Shows the progress of long work on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from typing import TypeVar

T = TypeVar("T")
QUIET = 2.0
"""Seconds between two progress lines, when no progress bar can be shown."""


def followed(results: Iterable[T], total: int, what: str) -> Iterator[T]:
    """Yield the results as they come, and show how many of ``total`` there are.

    Shows a bar on a terminal if rich is installed, and removes it at the end. Otherwise prints a line every
    two seconds.
    """
    if sys.stderr.isatty() and find_spec("rich") is not None:
        yield from _bar(results, total, what)
        return
    last = time.monotonic()
    for done, result in enumerate(results, start=1):
        if time.monotonic() - last >= QUIET:
            last = time.monotonic()
            print(f"{what}: {done} of {total}", file=sys.stderr, flush=True)
        yield result


def _bar(results: Iterable[T], total: int, what: str) -> Iterator[T]:
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

    text = TextColumn("{task.description}", markup=False)
    columns = (text, BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        yield from progress.track(results, total=total, description=what)
