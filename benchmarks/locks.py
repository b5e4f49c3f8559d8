"""Locks beside kazoo's, each with three servers and one client on this machine: python -m benchmarks.locks.

The client is a process with threads for both. Rapid's client is never the grantor, so each request crosses
a socket. ZooKeeper needs ``pip install kazoo`` and Debian's package ``zookeeper``.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from multiprocessing.synchronize import Event
from pathlib import Path

from rapid import blocking

JAR = Path("/usr/share/java/zookeeper.jar")
NAMES = 1000
WITHIN = 120.0
PROCESSES = multiprocessing.get_context("spawn")

Hold = Callable[[str], AbstractContextManager[object]]


def find_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [one.getsockname()[1] for one in sockets]


def start(stack: ExitStack, function: Callable[..., None], *arguments: object) -> multiprocessing.Process:
    """Run a function in a process until the stack ends, and wait until it sets its last argument."""
    process = PROCESSES.Process(target=function, args=(*arguments, ready := PROCESSES.Event()))
    process.start()
    stack.callback(process.kill)
    if not ready.wait(WITHIN):
        raise SystemExit(f"{function.__name__} was not ready within {WITHIN:g} s")
    return process  # type: ignore[return-value]  # the context's class has the same interface


def serve_rapid(listen: str, seeds: list[str], ready: Event) -> None:
    with blocking.Cluster(listen, seeds=seeds) as cluster, blocking.locks(cluster):
        ready.set()
        time.sleep(86400)


def start_servers(stack: ExitStack, system: str, ports: list[int]) -> list[int]:
    """Start three servers, and return their process ids."""
    if system == "rapid":
        seeds = [f"127.0.0.1:{port}" for port in ports]
        return [start(stack, serve_rapid, listen, seeds).pid or 0 for listen in seeds]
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
        stack.callback((server := stack.enter_context(subprocess.Popen(command))).kill)
        pids.append(server.pid)
    return pids


@contextmanager
def connect(system: str, ports: list[int]) -> Iterator[Hold]:
    seeds = [f"127.0.0.1:{port}" for port in ports]
    if system == "zookeeper":
        from kazoo.client import KazooClient

        client = KazooClient(hosts=",".join(seeds), timeout=4.0)  # the shortest session with this tickTime
        client.start(timeout=WITHIN)
        try:
            yield lambda name: client.Lock(f"/locks/{name}")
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


def take_each(hold: Hold, names: Iterator[int], threads: int, seconds: float = float("inf")) -> float:
    """Take the locks with several threads until the names or the time end; return the grants per second."""
    began = time.perf_counter()

    def work(_: int) -> int:
        in_time = itertools.takewhile(lambda _: time.perf_counter() < began + seconds, names)
        return sum(time_one(hold, str(name)) > 0 for name in in_time)

    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(work, range(threads))) / (time.perf_counter() - began)


def read_memory(pids: list[int]) -> str:
    pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in ("self", *pids)]
    return " ".join(f"{count / 256:.1f}" for count in pages)


def measure(system: str, options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        pids = start_servers(stack, system, ports := find_ports(3))
        hold = stack.enter_context(connect(system, ports))
        time_one(hold, "one")
        take_each(hold, itertools.cycle(range(NAMES)), options.threads, options.seconds)  # warms up
        deadline, times = time.perf_counter() + options.seconds, []
        while time.perf_counter() < deadline:
            times.append(time_one(hold, "one"))
        print(
            f"{system}: acquire and release, median of {len(times)}: {statistics.median(times) * 1e3:.2f} ms"
        )
        rate = take_each(hold, itertools.cycle(range(NAMES)), options.threads, options.seconds)
        print(f"{system}: {rate:.0f} grants a second on {NAMES} names, with {options.threads} threads")
        start(stack, hold_until_killed, system, ports).kill()
        print(f"{system}: the next holder began {time_one(hold, 'killed'):.1f} s after a kill", flush=True)
        step = options.names // 5
        for part in range(1, 6) if system == "rapid" and step else ():
            take_each(hold, iter(range(part * step, (part + 1) * step)), options.threads)
            print(
                f"{system}: MiB of client and servers after {part * step} names: {read_memory(pids)}",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--systems", nargs="+", choices=("rapid", "zookeeper"), default=["rapid", "zookeeper"]
    )
    parser.add_argument("--seconds", type=float, default=10.0, help="for each measurement of speed")
    parser.add_argument("--threads", type=int, default=32)
    parser.add_argument("--names", type=int, default=1_000_000, help="different names, for Rapid's memory")
    options = parser.parse_args()
    if "zookeeper" in options.systems and not JAR.exists():
        parser.error(f"there is no {JAR}: apt-get install zookeeper, or pass --systems rapid")
    for system in options.systems:
        measure(system, options)


if __name__ == "__main__":
    main()
