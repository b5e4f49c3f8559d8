"""Shows the progress of a benchmark or a study on standard error: the runs, and the current step."""

import os
import sys
import time
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from types import TracebackType
from typing import Self, TextIO

lazy from rich.console import Console
lazy from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeElapsedColumn
lazy from rich.progress import Progress as Bars

from rapid._base.system.processes import is_broken_pipe

QUIET = 2.0
"""Seconds between progress lines when standard error is not a terminal."""


def show(text: str, stream: TextIO) -> None:
    """Print a line. If the reader has exited, discard further output, since the results go to a file."""
    try:
        print(text, file=stream, flush=True)
    except OSError as problem:
        if not is_broken_pipe(problem):
            raise
        with open(os.devnull, "w") as nowhere:
            os.dup2(nowhere.fileno(), stream.fileno())
        if stream is sys.stdout:
            show("rapid bench: warning: standard output is closed; the runs go on and are stored", sys.stderr)


class Progress:
    """Shows two transient bars on a terminal if rich is installed, and periodic lines otherwise."""

    def __init__(self, runs: int) -> None:
        self._runs = runs
        self._done = 0
        self._what = ""
        self._last = time.monotonic()
        self._bars: Bars | None = None
        if sys.stderr.isatty() and find_spec("rich") is not None:
            self._bars = _bars()
            self._all = self._bars.add_task("runs", total=runs)
            self._step = self._bars.add_task("")

    def begin(self, what: str) -> None:
        """Begin the next run or other task."""
        self._what = what
        if self._bars is not None:
            self._bars.update(self._all, description=what)
            self.step("", 0, 1)
        else:
            self._print(what)

    def step(self, what: str, done: float, total: float) -> None:
        """Update the progress of the current step."""
        if self._bars is not None:
            self._bars.update(self._step, description=what, completed=done, total=total)
        else:
            self._print(f"{self._what}: {what}".rstrip() + f" {done:.0f} of {total:.0f}")

    def _print(self, text: str) -> None:
        if time.monotonic() - self._last >= QUIET:
            self._last = time.monotonic()
            show((f"{self._done + 1} of {self._runs}: " if self._runs > 1 else "") + text, sys.stderr)

    def end(self, line: str = "") -> None:
        """End the current run, and print the line, if any, on standard output."""
        self._done += 1
        if self._bars is not None:
            self._bars.advance(self._all)
        if line:
            show(line, sys.stdout)

    def __enter__(self) -> Self:
        if self._bars is not None:
            self._bars.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._bars is not None:
            self._bars.stop()


def followed[T](results: Iterable[T], total: int, what: str) -> Iterator[T]:
    """Yield the results as they come, and show how many of ``total`` there are."""
    with Progress(1) as progress:
        progress.begin(what)
        for done, result in enumerate(results, start=1):
            progress.step("", done, total)
            yield result


def _bars() -> Bars:
    text = TextColumn("{task.description}", markup=False)
    columns = (text, BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    # standard output is not redirected, so that results can be piped while the bars show
    return Bars(*columns, console=Console(stderr=True), transient=True, redirect_stdout=False)
