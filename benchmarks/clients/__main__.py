"""Measure three servers with a secret, shards and a schedule, and many clients in a few processes.

    python -m benchmarks.clients [--clients 1000] [--processes 4] [--fault kill|freeze]

The schedule makes a view each second, so the servers are never idle. Linux only.
"""

import argparse
import signal
import sys
import time
from statistics import median

from benchmarks.clients.site import Event, Process, Site, find_arrivals, wait

assert sys.platform == "linux", "it reads /proc, and sends signals"

SEEDS = [f"127.0.0.1:{port}" for port in (27400, 27401, 27402)]
WINDOW = 10.0


def measure_load(label: str, servers: list[Process]) -> None:
    before = [server.read_usage()[0] for server in servers]
    time.sleep(WINDOW)
    after = [server.read_usage() for server in servers]
    cpu = [f"{(used - earlier) / WINDOW:.1%}" for earlier, (used, _) in zip(before, after, strict=True)]
    memory = [f"{size / 1e6:.0f}" for _, size in after]
    print(f"{label}: each server's CPU {', '.join(cpu)}; RSS {', '.join(memory)} MB")


def measure_delay(view: Event, clients: list[Process], count: int) -> float:
    """Return the seconds from a server's view until the last client had it."""
    wait(lambda: len(find_arrivals(clients, view)) == count)
    return float(max(find_arrivals(clients, view)) - view["at"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=1000)
    parser.add_argument("--processes", type=int, default=4)
    parser.add_argument("--fault", choices=["kill", "freeze"], default="kill")
    options = parser.parse_args()
    each = options.clients // options.processes
    count = each * options.processes
    with Site(SEEDS) as site:
        first, *_, last = servers = [site.start("server", seed) for seed in SEEDS]
        wait(lambda: any(server.find("tick") for server in servers))
        measure_load("no clients", servers)
        began = time.monotonic()
        clients = [site.start("clients", each) for _ in range(options.processes)]
        print(
            f"{count} clients had a view after {measure_delay(first.find('view')[-1], clients, count):.1f} s"
        )
        settled = time.monotonic()
        measure_load(f"{count} clients", servers)
        delays = [measure_delay(view, clients, count) for view in first.find("view", settled)]
        print(f"the last client had each of {len(delays)} views after {median(delays):.2f} s,", end=" ")
        print(f"at most {max(delays):.2f} s")
        late = max(tick["late"] for server in servers for tick in server.find("tick", began))
        restarted = sum(len(server.find("shard", began)) for server in servers)
        print(f"the latest tick was {late:.2f} s late; {restarted} shards started again")
        struck = time.monotonic()
        last.send_signal(signal.SIGKILL if options.fault == "kill" else signal.SIGSTOP)
        wait(lambda: first.find("view")[-1]["size"] == 2)
        removal = next(view for view in first.find("view", struck) if view["size"] == 2)
        print(f"{options.fault}: the servers took {removal['at'] - struck:.2f} s,", end=" ")
        print(f"and the last client {measure_delay(removal, clients, count):.2f} s more")


if __name__ == "__main__":
    main()
