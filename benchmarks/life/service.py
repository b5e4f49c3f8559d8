"""Forks the members of one service, takes them through all phases, and prints a line of JSON for each.

It runs in the environment of the measured library, so it imports only the standard library. The members end
when its standard input does.
"""

import asyncio
import gc
import json
import os
import random
import resource
import select
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NoReturn

from benchmarks.life.member import Context, Program, Setup, prepare_kinship, prepare_rapid

PHASES = ("start", "idle", "all update", "rolling restart", "a tenth killed", "half stop")
TWO_OWNERS = "two owners"
CALM_SECONDS, CALM_SHARE = 1.0, 0.75
"""The service is calm when, for so long, no shard stops and it uses less than this share of the cores."""
_POLL = 0.02

assert sys.platform == "linux", "this benchmark needs Linux"


class PhaseFailed(Exception):
    """A phase has not ended in time, a member has failed, or a shard had two owners."""


@dataclass
class Process:
    """A member's process, and what it has reported."""

    address: str
    is_ready: bool = False
    serves: bool = False
    size: int = 0
    updated: int = 0
    """The number of members whose update it has seen."""
    ending: signal.Signals | None = None


class Service:
    """The members' processes and the owners of their shards.

    All members write to one pipe, so their reports arrive in the order of the events.
    """

    def __init__(self, setup: Setup, program: Program, limit: float) -> None:
        self.processes: dict[int, Process] = {}
        self.costs = defaultdict[str, float](float)
        """The figures of the current phase."""
        self._setup, self._program, self._limit = setup, program, limit
        self._owners: dict[str, int] = {}
        self._reports, self._report_end = os.pipe()
        self._held, self._release_end = os.pipe()
        self._is_released = False
        self._unread = b""
        self._ended_cpu = 0.0

    def fork(self, address: str) -> None:
        """Start a member, which waits for :meth:`release` unless that has been called."""
        if not (pid := os.fork()):
            self._run_member(address)
        self.processes[pid] = Process(address)

    def release(self) -> None:
        self._is_released = True
        os.close(self._release_end)

    def end(self, pids: Iterable[int], how: signal.Signals) -> None:
        for pid in pids:
            os.kill(pid, how)
            self.processes[pid].ending = how
            if how == signal.SIGKILL:
                self._owners = {shard: owner for shard, owner in self._owners.items() if owner != pid}

    def close(self) -> None:
        self.end(self.processes, signal.SIGKILL)
        for pid in self.processes:
            os.waitpid(pid, 0)

    def is_whole(self, updated: int = 0) -> bool:
        """Return whether all shards run, and all members see each other and so many updates."""
        return len(self._owners) == self._setup.shards and all(
            one.serves and not one.ending and one.size == len(self.processes) and one.updated >= updated
            for one in self.processes.values()
        )

    def measure(self, action: Callable[[], object], updated: int = 0) -> None:
        """Run an action, wait until the service is whole and then calm, and add the costs to the phase's."""
        began, cpu, opened = time.monotonic(), self._read_cpu(), _count_connections()
        cores = len(os.sched_getaffinity(0))
        action()
        self.wait(partial(self.is_whole, updated), began)
        self.costs["seconds"] += time.monotonic() - began
        while True:
            at, used, stopped = time.monotonic(), self._read_cpu(), self.costs["shards_stopped"]
            self.pause(CALM_SECONDS)
            is_quiet = self._read_cpu() - used < CALM_SHARE * cores * (time.monotonic() - at)
            if is_quiet and self.is_whole() and stopped == self.costs["shards_stopped"]:
                break
            self._require_time(began)
        self.costs["calm_seconds"] += at - began
        self.costs["cpu_seconds"] += used - cpu
        self.costs["connections"] += _count_connections() - opened

    def wait(self, condition: Callable[[], bool], began: float) -> None:
        """Read reports until a condition holds. Raises PhaseFailed ``limit`` seconds after ``began``."""
        while not condition():
            self._require_time(began)
            self._read()

    def pause(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            self._read()

    def take(self, pid: int, kind: str, *words: str) -> None:
        """Apply one report of a member."""
        if (process := self.processes.get(pid)) is None or process.ending == signal.SIGKILL:
            return
        match kind:
            case "ready":
                process.is_ready = True
            case "serves":
                process.serves = True
            case "sees":
                process.size, process.updated = map(int, words)
            case "starts" if words[0] in self._owners:
                raise PhaseFailed(f"{TWO_OWNERS} of shard {words[0]}")
            case "starts":
                self._owners[words[0]] = pid
            case "stops":
                del self._owners[words[0]]
                self.costs["shards_stopped"] += 1
            case _:
                raise PhaseFailed(f"a member failed: {' '.join(words)}")

    def _require_time(self, began: float) -> None:
        if time.monotonic() > began + self._limit:
            raise PhaseFailed(f"timed out after {self._limit:g} s")

    def _read(self) -> None:
        """Apply the reports that arrive within a moment, and then collect one process that has ended."""
        # found first, so that its last reports are read while it is still known
        ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if select.select([self._reports], [], [], 0 if ended else _POLL)[0]:
            *lines, self._unread = (self._unread + os.read(self._reports, 1 << 20)).split(b"\n")
            for pid, *words in (line.decode().split() for line in lines):
                self.take(int(pid), *words)
        if ended:
            _, status, usage = os.wait4(ended.si_pid, 0)
            self._ended_cpu += usage.ru_utime + usage.ru_stime
            ending, code = self.processes.pop(ended.si_pid).ending, os.waitstatus_to_exitcode(status)
            if not ending or (code and ending != signal.SIGKILL):
                raise PhaseFailed(f"a member ended with status {code}")

    def _read_cpu(self) -> float:
        # the ids are those of clock_getcpuclockid(3), which Python lacks
        return self._ended_cpu + sum(time.clock_gettime(~pid << 3 | 2) for pid in self.processes)

    def _run_member(self, address: str) -> NoReturn:
        def report(*words: object) -> None:
            os.write(self._report_end, " ".join(map(str, (os.getpid(), *words))).encode() + b"\n")

        def await_release() -> None:
            report("ready")
            os.read(self._held, 1)

        async def run() -> None:
            asyncio.get_running_loop().add_reader(0, os._exit, 1)
            await self._program(Context(address, report, await_release))

        try:
            os.dup2(2, 1)
            if not self._is_released:
                os.close(self._release_end)
            asyncio.run(run())
        except BaseException as error:
            report("failed", ascii(error)[:200])
        finally:
            os._exit(0)


def _count_connections() -> int:
    """Return how many TCP connections this network namespace has accepted."""
    lines = Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    return int(values[names.index("PassiveOpens")])


def _live(service: Service, setup: Setup, idle: float, restarts: int) -> Iterator[None]:
    """Run the phases in the order of ``PHASES``, and yield after each."""
    processes = service.processes

    def update() -> None:
        for pid in processes:
            os.kill(pid, signal.SIGUSR1)

    def restart(pid: int) -> None:
        address = processes[pid].address
        service.end([pid], signal.SIGTERM)
        service.wait(lambda: pid not in processes, time.monotonic())
        service.fork(address)

    def draw(count: int) -> list[int]:
        return random.sample(list(processes), count)

    for address in setup.addresses:
        service.fork(address)
    service.wait(lambda: all(one.is_ready for one in processes.values()), time.monotonic())
    service.measure(service.release)
    yield
    service.measure(partial(service.pause, idle))
    yield
    service.measure(update, updated=len(processes))
    yield
    for pid in draw(restarts):
        service.measure(partial(restart, pid))
    yield
    service.measure(partial(service.end, draw(max(1, len(processes) // 10)), signal.SIGKILL))
    yield
    service.measure(partial(service.end, draw(len(processes) // 2), signal.SIGTERM))
    yield


def main() -> None:
    library, workload, secret_file, idle, restarts, limit, *addresses = sys.argv[1:]
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    setup = Setup(addresses, workload, Path(secret_file))
    program = (prepare_kinship if library == "kinship" else prepare_rapid)(setup)
    gc.collect()
    gc.freeze()  # or each member's collector would copy the shared pages
    service = Service(setup, program, float(limit))
    try:
        for _ in _live(service, setup, float(idle), int(restarts)):
            print(json.dumps(service.costs), flush=True)
            service.costs.clear()
    except PhaseFailed as problem:
        print(json.dumps(str(problem)), flush=True)
    finally:
        service.close()


if __name__ == "__main__":
    main()
