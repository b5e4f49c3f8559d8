"""Describes and measures this machine: through /proc on Linux, and through psutil on other systems.

Those have no PSS, and no loopback device that carries only one run, so these figures are absent.
"""

import os
import platform
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

lazy import psutil

from rapid._base.system import name_system
from rapid._base.system.processes import read_descriptor_limits
from rapid._tools.bench import meter
from rapid._tools.bench.meter import Moment, Usage


@dataclass(frozen=True, slots=True)
class Machine:
    """The cores, the bytes of memory in total and unused, and the hard limit of a process's descriptors."""

    cores: int
    memory: int
    available: int
    descriptors: int


class Description(NamedTuple):
    """The hardware and operating system of a machine, as stored with benchmark results."""

    cpu: str
    cores: int
    memory: int
    platform: str
    kernel: str


def read_machine() -> Machine:
    """Return what this process and its children may use."""
    descriptors = read_descriptor_limits()[1]
    if sys.platform == "linux":
        lines = map(str.split, Path("/proc/meminfo").read_text().splitlines())
        sizes = {name: 1024 * int(size) for name, size, *_ in lines}
        limits = list(_read_memory_limits())
        return Machine(
            len(os.sched_getaffinity(0)),
            min([sizes["MemTotal:"], *limits]),
            min([sizes["MemAvailable:"], *limits]) + sizes["SwapFree:"],
            descriptors,
        )
    # macOS and Windows enlarge their swap on demand, so other programs make room
    memory = psutil.virtual_memory().total
    return Machine(os.cpu_count() or 1, memory, memory, descriptors)


def _read_memory_limits() -> Iterator[int]:
    """Yield the limits of this process's control groups, as in a container."""
    files = [Path("memory/memory.limit_in_bytes")]
    with suppress(OSError):
        own = Path(Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip())
        files += [folder / "memory.max" for folder in (own, *own.parents)]
    for file in files:
        with suppress(OSError, ValueError):  # no such controller, or no limit
            yield int(("/sys/fs/cgroup" / file).read_text())


def describe_machine() -> Description:
    """Return this machine's hardware and system."""
    machine, system, release = read_machine(), name_system(), platform.release()
    if sys.platform == "linux":
        memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        return Description(meter.processor_name(), machine.cores, memory, system, release)
    cpu = platform.processor() or platform.machine()
    if sys.platform == "win32":
        from rapid._base.system.windows import is_wine

        system, release = "Wine as Windows" if is_wine() else system, platform.version()
    elif sys.platform == "darwin":
        release = platform.mac_ver()[0] or release
        with suppress(OSError, subprocess.CalledProcessError):  # the module knows only "arm"
            command = ("/usr/sbin/sysctl", "-n", "machdep.cpu.brand_string")
            cpu = subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
    return Description(cpu, machine.cores, machine.memory, system, release)


def measure(name: str, groups: Iterable[int], *, memory: bool = False) -> Moment:
    """Measure these children of this process, each with its descendants, and the machine's counters."""
    if sys.platform == "linux":
        return meter.measure(name, groups, memory=memory)
    total, own = psutil.cpu_times(), sum(os.times()[:2])
    busy = total.user + total.system + getattr(total, "nice", 0.0)
    wanted, usage = set(groups), dict[int, Usage]()
    # on Windows, the python.exe of a virtual environment only starts the interpreter as its child
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess, psutil.AccessDenied):  # it has ended, or is ending
            if (group := process.pid if process.pid in wanted else _find_group(process)) in wanted:
                used, before = process.cpu_times(), usage.get(group, Usage(0.0, 0.0))
                rss = (before.rss or 0) + process.memory_info().rss if memory else None
                usage[group] = Usage(before.user + used.user, before.system + used.system, rss)
    return Moment(name, time.time(), None, busy, own, usage)


@lru_cache(4096)  # for each parent, Windows lists all processes
def _find_group(process: psutil.Process) -> int:
    """Return the id of the child of this process from which a process descends."""
    parent = process.parent()
    return process.pid if parent is None or parent.pid == os.getpid() else _find_group(parent)
