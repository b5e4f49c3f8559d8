"""Locks beside kazoo's, each with three servers and one client on this machine: python -m benchmarks.locks.

The client is a process with threads for both. Rapid's client is never the grantor, so each request crosses
a socket. ``make bench-locks`` installs kazoo and Debian's ZooKeeper first.
"""

import argparse
import asyncio
import functools
import itertools
import logging
import multiprocessing
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from multiprocessing.process import BaseProcess
from multiprocessing.synchronize import Event
from pathlib import Path

import rapid
from benchmarks.output import Result, record, summarize_times
from rapid import blocking

JAR = Path("/usr/share/java/zookeeper.jar")
NAMES = 1000
WITHIN = 120.0
TASKS = 200
"""The tasks that take different names while the memory is watched."""
PROCESSES = multiprocessing.get_context("spawn")

type Hold = Callable[[str], AbstractContextManager[object]]


def find_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [one.getsockname()[1] for one in sockets]


def start(stack: ExitStack, function: Callable[..., None], *calls: tuple[object, ...]) -> list[BaseProcess]:
    """Run each call in a process until the stack ends, and wait until all have set their last argument."""
    events = [PROCESSES.Event() for _ in calls]
    processes: list[BaseProcess] = []
    for arguments, ready in zip(calls, events, strict=True):
        (process := PROCESSES.Process(target=function, args=(*arguments, ready))).start()
        stack.callback(process.join)
        stack.callback(process.kill)
        processes.append(process)
    if not all(ready.wait(WITHIN) for ready in events):
        raise SystemExit(f"{function.__name__} was not ready within {WITHIN:g} s")
    return processes


def serve_rapid(listen: str, seeds: list[str], ready: Event) -> None:
    with blocking.Cluster(listen, seeds=seeds) as cluster, blocking.locks(cluster):
        ready.set()
        time.sleep(86400)


def start_servers(stack: ExitStack, system: str, ports: list[int]) -> list[int]:
    """Start three servers, and return their process ids."""
    if system == "rapid":
        seeds = [f"127.0.0.1:{port}" for port in ports]
        return [one.pid or 0 for one in start(stack, serve_rapid, *((listen, seeds) for listen in seeds))]
    inner, pids = find_ports(6), []
    lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false"]
    lines += [f"server.{at + 1}=127.0.0.1:{inner[at]}:{inner[at + 3]}" for at in range(3)]
    for number, port in enumerate(ports, 1):
        data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (data / "myid").write_text(str(number))
        own = [f"dataDir={data}", f"clientPort={port}", "clientPortAddress=127.0.0.1"]
        (data / "zoo.cfg").write_text("\n".join([*lines, *own]))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        command = ["java", "-Xmx512m", "-cp", str(JAR), main, str(data / "zoo.cfg")]
        stack.callback(
            (server := stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))).kill
        )
        pids.append(server.pid)
    return pids


@contextmanager
def connect(system: str, ports: list[int]) -> Iterator[Hold]:
    seeds = [f"127.0.0.1:{port}" for port in ports]
    if system == "zookeeper":
        from kazoo.client import KazooClient

        logging.getLogger("kazoo").setLevel(logging.ERROR)  # it warns until the servers have elected
        client = KazooClient(hosts=",".join(seeds), timeout=4.0)  # the shortest session with this tickTime
        client.start(timeout=WITHIN)
        try:
            # a lock that is used again saves the round trips that check its path
            yield functools.cache(lambda name: client.Lock(f"/locks/{name}"))
        finally:
            client.stop()
        return
    while True:
        with blocking.Cluster("127.0.0.1:0", seeds=seeds, votes=False) as cluster:
            grantor = cluster.view.leader(name="rapid.locks:")
            if grantor is not None and grantor.endpoint != cluster.endpoint:
                with blocking.locks(cluster) as locks:
                    yield lambda name: locks.hold(name, timeout=WITHIN)
                return


def hold_until_killed(system: str, ports: list[int], ready: Event) -> None:
    with connect(system, ports) as hold, hold("killed"):
        ready.set()
        time.sleep(86400)


def time_one(hold: Hold, name: str) -> float:
    began = time.perf_counter()
    with hold(name):
        pass
    return time.perf_counter() - began


def measure_rate(hold: Hold, threads: int, seconds: float) -> float:
    """Take the locks of all names in turn, each at least once; return the grants per second."""
    began, numbers = time.perf_counter(), itertools.count()

    def work(_: int) -> None:
        while (number := next(numbers)) < NAMES or time.perf_counter() < began + seconds:
            time_one(hold, str(number % NAMES))

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(work, range(threads)))
    return (next(numbers) - threads) / (time.perf_counter() - began)


def read_mib(pid: int | str) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) / 256


async def measure_memory(ports: list[int], pids: list[int], count: int) -> list[Result]:
    """Take each of many names once, and read the resident memory after each fifth of them."""

    async def take_each(names: Iterator[int]) -> None:
        for name in names:
            with suppress(rapid.LeaseLost):  # on a busy machine; the member counts it
                async with locks.hold(f"user:{name}", timeout=WITHIN):
                    pass

    results, seeds = [], [f"127.0.0.1:{port}" for port in ports]
    async with (
        rapid.Cluster("127.0.0.1:0", seeds=seeds, votes=False) as cluster,
        rapid.locks(cluster) as locks,
    ):
        for first, end in itertools.pairwise(count * part // 5 for part in range(6)):
            began, names = time.perf_counter(), iter(range(first, end))
            await asyncio.gather(*(take_each(names) for _ in range(TASKS)))
            values = {
                "per_second": (end - first) / (time.perf_counter() - began),
                "lost": cluster.stats["locks_lost"],
                "client_mib": read_mib("self"),
                "servers_mib": sum(map(read_mib, pids)),
            }
            results.append(Result("lock-memory", "rapid", 3, values, f"after {end} names"))
    return results


def measure(system: str, options: argparse.Namespace) -> Iterator[Result]:
    with ExitStack() as stack:
        pids = start_servers(stack, system, ports := find_ports(3))
        with connect(system, ports) as hold:
            time_one(hold, "one")
            measure_rate(hold, options.threads, 2 * options.seconds)  # makes the paths, and warms Java up
            deadline, times = time.perf_counter() + options.seconds, []
            while time.perf_counter() < deadline:
                times.append(time_one(hold, "one"))
            values = summarize_times(times) | {
                "per_second": measure_rate(hold, options.threads, options.seconds)
            }
            start(stack, hold_until_killed, (system, ports))[0].kill()
            values["failover_seconds"] = time_one(hold, "killed")
        yield Result("locks", system, 3, values)
        if system == "rapid" and options.names:
            yield from asyncio.run(measure_memory(ports, pids, options.names))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--systems", nargs="+", choices=("rapid", "zookeeper"), default=["rapid", "zookeeper"]
    )
    parser.add_argument("--seconds", type=float, default=5.0, help="for each measurement of speed")
    parser.add_argument("--threads", type=int, default=32)
    parser.add_argument("--names", type=int, default=1_000_000, help="different names, for Rapid's memory")
    options = parser.parse_args()
    if "zookeeper" in options.systems and not JAR.exists():
        parser.error(f"there is no {JAR}: run make bench-locks, or pass --systems rapid")
    record(result for system in options.systems for result in measure(system, options))


if __name__ == "__main__":
    main()
