"""Measures the CPU time and memory of processes, from /proc."""

import os
import platform
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple


class Traffic(NamedTuple):
    """The traffic of the loopback device so far. Each packet counts once.

    Bytes include IP headers, and acknowledgements count as packets. On loopback one TCP packet holds up to
    64 kB, which Ethernet would carry as up to 45 packets.
    """

    bytes: int
    packets: int


@dataclass(frozen=True, slots=True)
class Usage:
    """The resource usage of a process and its running descendants: CPU seconds since their starts.

    Memory is in bytes, or None if it was not measured. ``pss`` is ``rss`` with each shared page divided
    by the number of processes that share it.
    """

    user: float
    system: float
    rss: int | None = None
    pss: int | None = None


@dataclass(frozen=True, slots=True)
class Moment:
    """All measurements at one instant. ``usage`` is by process group.

    ``busy`` is the CPU time of the whole machine since boot, and ``own`` that of the harness. A moment of a
    simulation has only its virtual time.
    """

    name: str
    at: float
    traffic: Traffic | None = None
    busy: float | None = None
    own: float | None = None
    usage: dict[int, Usage] = field(default_factory=dict)


def measure(name: str, groups: Iterable[int], *, memory: bool = False) -> Moment:
    """Measure these process groups and the machine's counters.

    The moment's time is taken after reading CPU times, which can take tenths of a second on a busy machine,
    so that it is close to the experiment's next action. Reading memory costs about a millisecond per
    process, so it comes last and only on request.
    """
    traffic, busy, own = read_traffic(), machine_busy(), sum(os.times()[:2])
    wanted = set(groups)
    found: dict[int, list[int]] = {}
    user: dict[int, float] = {}
    system: dict[int, float] = {}
    for entry in os.listdir("/proc"):
        if not entry.isdigit():
            continue
        try:
            stat = Path("/proc", entry, "stat").read_text()
        except FileNotFoundError, ProcessLookupError:
            continue  # the process has exited
        # the process name may contain any character, including parentheses
        fields = stat.rpartition(")")[2].split()
        group = int(fields[2])
        if group in wanted:
            found.setdefault(group, []).append(int(entry))
            in_user, in_system = _seconds(int(fields[11])), _seconds(int(fields[12]))
            # /proc rounds down to 10 ms, so the remainder comes from the process's clock, as user time
            user[group] = user.get(group, 0.0) + max(in_user, _read_cpu_clock(int(entry)) - in_system)
            system[group] = system.get(group, 0.0) + in_system
    at = time.time()
    usage = {}
    for group, processes in found.items():
        rss = pss = None
        if memory:
            sizes = [_memory(process) for process in processes]
            rss, pss = sum(size[0] for size in sizes), sum(size[1] for size in sizes)
        usage[group] = Usage(user[group], system[group], rss, pss)
    return Moment(name, at, traffic, busy, own, usage)


def read_traffic(is_counted: Callable[[str], bool] = lambda name: False) -> Traffic:
    """Return what this thread's network namespace has sent through ``lo`` and the counted interfaces."""
    size = packets = 0
    for line in Path("/proc/thread-self/net/dev").read_text().splitlines()[2:]:
        name, _, counters = line.strip().partition(":")
        if name == "lo" or is_counted(name):
            size += int(counters.split()[8])
            packets += int(counters.split()[9])
    return Traffic(size, packets)


def machine_busy() -> float:
    """Return the CPU seconds of all processors since boot, including stolen time."""
    values = Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, values)
    return _seconds(user + nice + system + irq + softirq + steal)


def processor_name() -> str:
    """Return the model of this machine's processors, or only their architecture if Linux names none."""
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        name, _, value = line.partition(":")
        if name.strip() == "model name":
            return value.strip()
    return platform.machine()


def _read_cpu_clock(process: int) -> float:
    """Return the exact CPU seconds of all threads of a process, or 0 if it has exited."""
    if sys.platform == "linux":
        with suppress(OSError):
            return time.clock_gettime(~process << 3 | 2)  # clock_getcpuclockid(3), which Python lacks
    return 0.0


def _seconds(ticks: int) -> float:
    if sys.platform == "win32":
        raise OSError("Windows has no /proc")
    return ticks / os.sysconf("SC_CLK_TCK")


def _memory(process: int) -> tuple[int, int]:
    """Return RSS and PSS in bytes, or zeros if the process has exited."""
    try:
        text = Path("/proc", str(process), "smaps_rollup").read_text()
    except FileNotFoundError, ProcessLookupError:
        return 0, 0
    sizes = {}
    for line in text.splitlines()[1:]:
        name, size, *_ = line.split()
        sizes[name] = int(size) * 1024
    return sizes.get("Rss:", 0), sizes.get("Pss:", 0)
