"""Starts the processes of the benchmark, and reads their events."""

import json
import os
import secrets
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

type Event = dict[str, Any]


class Process(subprocess.Popen[str]):
    """A running :mod:`benchmarks.clients.process`, with the events that it has printed."""

    def __init__(self, command: Sequence[str], variables: dict[str, str]) -> None:
        pipe, root = subprocess.PIPE, Path(__file__).parents[2]
        super().__init__(command, stdin=pipe, stdout=pipe, text=True, bufsize=1, env=variables, cwd=root)
        self.events: list[Event] = []
        self.reader = threading.Thread(target=lambda: self.events.extend(map(json.loads, self.stdout or ())))
        self.reader.start()

    def command(self, line: str) -> None:
        assert self.stdin is not None
        print(line, file=self.stdin, flush=True)

    def read_usage(self) -> tuple[float, int]:
        """Return the seconds of CPU time so far, and the bytes of resident memory. Linux only."""
        if sys.platform != "linux":
            raise NotImplementedError("it reads /proc")
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        ticks, pages = int(fields[11]) + int(fields[12]), int(fields[21])
        return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE")

    def find(self, event: str, since: float = 0.0) -> list[Event]:
        return [one for one in self.events.copy() if one["event"] == event and one["at"] >= since]


class Site:
    """The processes that share these seeds and a secret. Exiting kills them."""

    def __init__(self, seeds: Sequence[str]) -> None:
        self.seeds = seeds
        self._variables = os.environ | {"RAPID_SEEDS": ",".join(seeds), "RAPID_SECRET": secrets.token_hex(32)}
        self._processes: list[Process] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            with process:
                process.kill()
                process.reader.join()

    def start(
        self, role: str, argument: object, wrap: Callable[..., Sequence[str]] = lambda *a: a
    ) -> Process:
        command = wrap(sys.executable, "-m", "benchmarks.clients.process", role, str(argument))
        self._processes.append(process := Process(command, self._variables))
        return process


def wait(condition: Callable[[], object], seconds: float = 60.0) -> None:
    """Return once the condition holds, or raise TimeoutError."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the condition did not hold within {seconds} s")
        time.sleep(0.25)


def find_arrivals(processes: Sequence[Process], view: Event) -> list[float]:
    """Return when each member or client of these processes first had this view, or a later one."""
    first: dict[tuple[int, int], float] = {}
    for process in processes:
        if process.poll() is not None:
            raise ChildProcessError(f"a process has ended with status {process.returncode}")
        for one in process.find("view"):
            if one["cluster"] == view["cluster"] and one["version"] >= view["version"]:
                first.setdefault((process.pid, one["who"]), one["at"])
    return list(first.values())
