"""The record of exclusive work: one file to which all processes append the item and time of each step.

Processes of other libraries import this module, so it uses only the standard library.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from benchmarks.peers.contract import report

BEGIN, STEP, END = "begin", "step", "end"
JOB = "job"
"""The name of the singleton job that every system runs."""


class Entry(NamedTuple):
    """One step of a process on an item, timed by a clock that all processes of a machine share."""

    at: float
    item: str
    event: str
    process: int


class Writer:
    """Appends this process's entries. Each is one small write, so entries of processes never interleave."""

    def __init__(self, file: Path, clock: Callable[[], float]) -> None:
        self._file = os.open(file, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self._clock = clock

    def write(self, item: str, event: str) -> None:
        """Append an entry with the present time."""
        os.write(self._file, f"{self._clock():.6f} {item} {event} {os.getpid()}\n".encode())

    @contextmanager
    def work(self, item: str) -> Iterator[None]:
        """Work on an item; the block calls :meth:`write` at each step. The beginning is reported, too."""
        self.write(item, BEGIN)
        report(BEGIN, item=item)
        try:
            yield
        finally:
            self.write(item, END)


class Reader:
    """Reads the entries that were appended since the last call.

    ``workers`` maps each item to the process that started it last, unless that process has stopped.
    """

    def __init__(self, file: Path) -> None:
        file.touch()
        self._file = file.open("rb")
        self._rest = b""
        self.entries: list[Entry] = []
        self.workers: dict[str, int] = {}

    def read(self) -> None:
        """Read the new entries."""
        *lines, self._rest = (self._rest + self._file.read()).split(b"\n")
        for line in lines:
            at, item, event, process = line.decode().split()
            entry = Entry(float(at), item, event, int(process))
            self.entries.append(entry)
            if event == BEGIN:
                self.workers[item] = entry.process
            elif event == END and self.workers.get(item) == entry.process:
                del self.workers[item]

    def close(self) -> None:
        """Close the file."""
        self._file.close()
