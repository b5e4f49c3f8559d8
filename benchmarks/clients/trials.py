"""Try three servers with a secret and ``ulimit -n 1024`` against hundreds of clients.

    python -m benchmarks.clients.trials [kill] [calls] [balancer] [crowd] [--divide N]

Each server, the balancer and the clients have a network namespace of their own, so this needs root. The
balancer is nginx with its ``stream`` module. Every wait is bounded. The status is 1 if a goal is missed.
"""

import argparse
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.clients.site import Event, Process, Site, find_arrivals, wait
from rapid._tools.bench.network import NamespaceHost, Network, between, obstacle

PORT = 7400
PROCESSES = 4
RATE = 240
"""Calls in a second by all clients together: four for each of 60. At ten, servers need a whole core."""
NGINX = """
include /etc/nginx/modules-enabled/*stream.conf;
daemon off; master_process off; pid {directory}/nginx.pid;
events {{ worker_connections 1000; }}
stream {{ upstream servers {{ {servers} }} server {{ listen {port}; proxy_pass servers; }} }}
"""

type Results = Iterator[tuple[str, bool]]
"""Each finding of a trial, and whether it meets its goal."""


class Deployment:
    """Three running servers, and hosts for a fourth, a balancer and the clients."""

    def __init__(self, network: Network, site: Site, divisor: int) -> None:
        self.network, self.site, self.divisor = network, site, divisor
        *self.hosts, self.balancer, self.outside = network.hosts
        self.clients: list[Process] = []
        self.count = 0
        self.servers = [self.start_server(number) for number in range(3)]
        self.settle(3)

    def start_server(self, number: int) -> Process:
        host = self.hosts[number]
        return self.site.start(
            "idle-server", f"{host.address}:{PORT}", _limit(host, str(1024 // self.divisor))
        )

    def start_clients(self, role: str, count: int, *variables: str) -> None:
        """Start so many clients. ``variables`` override those of the servers."""
        wrap = _limit(self.outside, "$(ulimit -Hn)", "env", *variables)
        each = count // self.divisor // PROCESSES
        self.clients = [self.site.start(role, each, wrap) for _ in range(PROCESSES)]
        self.count = each * PROCESSES

    @property
    def view(self) -> Event:
        """The newest view, with the time at which the first server had it."""
        views = (view for server in self.servers for view in server.find("view"))
        return max(views, key=lambda view: (view["version"], -view["at"]))

    def settle(self, size: int) -> None:
        """Wait until the view has this size, all shards run, and neither has changed for 3 s."""
        wait(lambda: all(server.find("view") for server in self.servers) and self.view["size"] == size)
        # a new cluster starts its shards only after a grace period
        wait(lambda: len({event["shard"] for server in self.servers for event in server.find("shard")}) == 12)

        def is_quiet() -> bool:
            since = time.monotonic() - 3
            return not any(s.find("view", since) or s.find("shard", since) for s in self.servers)

        wait(is_quiet)

    def measure_delay(self, view: Event) -> float:
        """Return the seconds from a server's view until the last client had it."""
        try:
            wait(lambda: len(find_arrivals(self.clients, view)) == self.count, 150)
        except TimeoutError as error:
            count = len(find_arrivals(self.clients, view))
            raise TimeoutError(
                f"{error}: {count} of {self.count} clients have view {view['version']}"
            ) from None
        return float(max(find_arrivals(self.clients, view)) - view["at"])

    def await_start(self) -> tuple[str, bool]:
        began, view = time.monotonic(), self.view
        seconds = self.measure_delay(view) + view["at"] - began
        return f"all {self.count} clients started, within {seconds:.1f} s", True

    def count_outages(self, kind: str) -> int:
        return sum(len(process.find(kind)) for process in self.clients)

    def judge_outages(self) -> tuple[str, bool]:
        lost, disconnected = self.count_outages("QuorumLost"), self.count_outages("Disconnected")
        return f"{lost} QuorumLost, {disconnected} Disconnected", not lost


def _limit(host: NamespaceHost, descriptors: str, *prefix: str) -> Callable[..., Sequence[str]]:
    # Linux divides the CPU among sessions, so a process with many threads does not starve the others
    session = "setsid", "setpriv", "--pdeathsig", "KILL"
    return partial(host.command, *session, "sh", "-c", f'ulimit -n {descriptors} && exec "$@"', "sh", *prefix)


def try_kill(deployment: Deployment) -> Results:
    """500 clients; one server is killed."""
    deployment.start_clients("clients", 500)
    yield deployment.await_start()
    deployment.servers[0].kill()
    wait(lambda: deployment.view["size"] == 2)
    delay = deployment.measure_delay(deployment.view)
    yield f"the last client had the new view {delay:.2f} s after the servers (goal: 5)", delay <= 5
    yield deployment.judge_outages()


def try_calls(deployment: Deployment) -> Results:
    """60 and then 300 clients call shards and members, at the same total rate."""

    def call(seconds: float) -> list[Event]:
        since, clients = time.monotonic(), deployment.clients
        for process in clients:
            process.command(f"{RATE / deployment.divisor / len(clients)} {seconds}")
        wait(lambda: all(process.find("called", since) for process in clients))
        return [process.find("called", since)[0] for process in clients]

    def read_cpu() -> float:
        return sum(server.read_usage()[0] for server in deployment.servers)

    costs = []
    for count in (60, 300):
        for process in deployment.clients:
            process.kill()
        deployment.start_clients("callers", count)
        wait(lambda: all(process.find("ready") for process in deployment.clients))
        first = call(10)  # in which nearly every client connects to every server
        before, measured = read_cpu(), call(15)
        costs.append((read_cpu() - before) / sum(report["calls"] for report in measured))
        calls = sum(report["calls"] for report in first + measured)
        errors = sum((Counter(report["errors"]) for report in first + measured), Counter[str]())
        text = f"{deployment.count} clients: {errors.total()} of {calls} calls failed"
        yield "; ".join([text, f"{costs[-1] * 1e6:.0f} µs of CPU each", *list(errors)[:3]]), not errors
    ratio = costs[1] / costs[0]
    yield f"a call costs the servers {ratio:.2f} times as much CPU (goal: 1.5)", ratio <= 1.5


@contextmanager
def run_nginx(deployment: Deployment) -> Iterator[None]:
    # by default nginx shuns a restarted backend for 10 s, and has none left after three quick restarts
    servers = " ".join(f"server {seed} max_fails=0;" for seed in deployment.site.seeds)
    with TemporaryDirectory() as directory:
        config = Path(directory, "nginx.conf")
        config.write_text(NGINX.format(servers=servers, port=PORT, directory=directory))
        command = deployment.balancer.command("nginx", "-c", str(config), "-e", f"{directory}/errors")
        with subprocess.Popen(command) as nginx:
            try:
                wait(Path(directory, "nginx.pid").exists, 10)
                yield
            finally:
                nginx.kill()


@contextmanager
def keep_changing(deployment: Deployment) -> Iterator[None]:
    """Make a view twice a second, so that each pause of a client shows."""

    def change() -> None:
        while not done.wait(0.5):
            witness.command(str(time.monotonic()))

    done, witness = threading.Event(), deployment.servers[3]
    changing = threading.Thread(target=change)
    changing.start()
    try:
        yield
    finally:
        done.set()
        changing.join()


def try_balancer(deployment: Deployment) -> Results:
    """100 clients reach only nginx, through a rolling restart and a restart of nginx."""
    servers = deployment.servers
    servers.append(deployment.start_server(3))  # it is no backend, and sees every view
    deployment.settle(4)
    deployment.network.drop(*between([deployment.outside], deployment.hosts))
    with keep_changing(deployment):
        with run_nginx(deployment):
            deployment.start_clients("clients", 100, f"RAPID_SEEDS={deployment.balancer.address}:{PORT}")
            yield deployment.await_start()
            began = time.monotonic()
            for number in range(3):
                servers[number].terminate()
                servers[number].wait(40)
                servers[number] = deployment.start_server(number)
                wait(partial(servers[number].find, "shard"))
                deployment.measure_delay(deployment.view)
            rolled = time.monotonic() - 0.5  # the last view may not have reached all clients
        time.sleep(1)  # the balancer is down
        with run_nginx(deployment):
            restarted = time.monotonic()
            wait(lambda: servers[3].find("view", restarted + 2))
            views = servers[3].find("view", began)
            delays = [(view["at"], deployment.measure_delay(view)) for view in views]
    for phase, is_late in (("the rolling restart", False), ("the restart of nginx", True)):
        delay = max(seconds for at, seconds in delays if (at >= rolled) == is_late)
        yield f"in {phase}, the last client had each view within {delay:.2f} s (goal: 5)", delay <= 5
    yield deployment.judge_outages()


def try_crowd(deployment: Deployment) -> Results:
    """2,000 clients start, and then a member joins."""
    began, servers = time.monotonic(), deployment.servers
    # their starts share the cores of one machine
    deployment.start_clients("clients", 2000, "RAPID_SETTINGS__JOIN_TIMEOUT=150")
    yield deployment.await_start()
    time.sleep(10)  # in which nothing may happen
    views, shards = (sum(len(s.find(event, began)) for s in servers) for event in ("view", "shard"))
    yield f"the servers saw {views} view changes, and started {shards} shards again", not views + shards
    joining = time.monotonic()
    servers.append(deployment.start_server(3))
    wait(lambda: servers[3].find("view"))
    view = servers[3].find("view")[0]
    yield f"a new member joined {view['at'] - joining:.1f} s after its launch", view["size"] == 4
    yield f"the last client had that view after {deployment.measure_delay(view):.2f} s", True
    yield deployment.judge_outages()


TRIALS = {"kill": try_kill, "calls": try_calls, "balancer": try_balancer, "crowd": try_crowd}


def run(trial: Callable[[Deployment], Results], divisor: int) -> bool:
    """Print the findings of a trial, and return whether all meet their goals."""
    print(trial.__doc__, flush=True)
    has_passed = True
    with Network(6) as network, Site([f"{host.address}:{PORT}" for host in network.hosts[:3]]) as site:
        try:
            for finding, is_met in trial(Deployment(network, site, divisor)):
                print(f"  {'ok    ' if is_met else 'MISSED'} {finding}", flush=True)
                has_passed &= is_met
        except (TimeoutError, ChildProcessError, subprocess.TimeoutExpired) as error:
            print(f"  MISSED {error}", flush=True)
            return False
    return has_passed


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("trials", nargs="*", choices=TRIALS, help="by default all")
    parser.add_argument(
        "--divide",
        type=int,
        choices=range(1, 9),
        default=1,
        help="divide the clients, their calls and the servers' descriptors by this, for a slow machine",
    )
    options = parser.parse_args()
    if problem := obstacle():
        parser.error(problem)
    results = [run(TRIALS[name], options.divide) for name in options.trials or TRIALS]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
