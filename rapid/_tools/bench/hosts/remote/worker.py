"""Executes the controller's requests on a host, and cleans up when the controller is gone.

Both directions carry one JSON object per line. A request names a method of :class:`Worker` or of one of its
parts, such as ``members.signal``, and gives the arguments. A request with an ``id`` gets a reply; the failure
of one without is sent as the event ``problem``.
"""

import json
import os
import socket
import sys
import threading
import time
from contextlib import suppress
from dataclasses import astuple
from operator import attrgetter
from pathlib import Path
from typing import Any

from rapid._base.system.unix import signal
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.hosts.remote.machine import Facts, describe, sent_traffic, source_address
from rapid._tools.bench.hosts.remote.members import Members
from rapid._tools.bench.hosts.remote.packet_filter import PacketFilter
from rapid._tools.bench.hosts.remote.workspace import Workspace
from rapid._tools.bench.meter import measure

HEARTBEAT = 1.0
"""Seconds between the signs of life that each side sends."""
LEASE = 20
"""The worker cleans up and exits after this many seconds without a sign of life from the controller."""
PREFIX = b"rapid-bench "
"""Starts each line of the worker, because a login shell may print lines of its own."""
_CONNECT_TIMEOUT = 5.0
_ENDING = ("SIGALRM", "SIGHUP", "SIGINT", "SIGTERM")
_sending = threading.Lock()


class Worker:
    """Runs on a benchmark host and serves the controller's requests, such as starting processes."""

    def __init__(self) -> None:
        self.workspace: Workspace | None = None
        self._space: Workspace
        self._address = ""
        self._listener = socket.socket()

    def open(self, parent: str) -> tuple[str, Facts]:
        """Create the benchmark's directory below ``parent``. Return its path and this host's properties."""
        try:
            self.workspace = self._space = Workspace(Path(parent).expanduser())
        except OSError as problem:
            raise OSError(
                f"cannot create a directory in {parent}: {problem.strerror}; set rapid_directory to another"
            ) from problem
        return str(self._space.path), describe()

    def route(self, destination: str) -> str:
        return source_address(destination)

    def listen(self, address: str) -> str:
        """Use this IP address from now on. Return an address at which the others can test their routes."""
        self._address = address
        self._listener.close()
        found = free_addresses(1, address)
        if not found:
            raise OSError(f"cannot listen on {address}; set rapid_address to an IPv4 address of this host")
        self._listener = socket.create_server((address, int(found[0].rpartition(":")[2])), backlog=4096)
        return found[0]

    def reach(self, others: dict[str, str]) -> None:
        """Connect to the test address of each other host."""
        for name, address in others.items():
            host, _, port = address.rpartition(":")
            try:
                socket.create_connection((host, int(port)), _CONNECT_TIMEOUT).close()
            except OSError as problem:
                raise OSError(
                    f"cannot reach host {name} at {address}: {problem.strerror or problem}; open the ports"
                    " 20000-31999 between the hosts, or set rapid_address"
                ) from problem

    def check_faults(self) -> str | None:
        """Return the reason why this host cannot drop packets, or None if it can."""
        try:
            # the rules name only the port that this worker holds
            address = "{}:{}".format(*self._listener.getsockname())
            try:
                PacketFilter(self._space.claim_table(), address).drop("outbound", 1)
            finally:
                self._space.release_table()
        except OSError as problem:
            (self._space.path / "filtering").unlink(missing_ok=True)
            return str(problem)
        return None

    def clock(self) -> float:
        return time.time()

    def begin(self, label: str) -> None:
        self.members = Members(self._space, label, send)

    def allocate(self, count: int) -> list[str]:
        found = free_addresses(count, self._address)
        if len(found) < count:
            raise OSError(f"only {len(found)} of {count} ports are free")
        return found

    def launch(self, key: int, command: list[str], address: str, faulty: bool) -> None:
        try:
            self.members.launch(key, command, address, faulty)
        except (OSError, RuntimeError) as problem:
            count = len(self.members.processes)
            raise OSError(f"cannot start another process beside {count}: {problem}") from problem

    def drop(self, direction: str | None, percent: int) -> None:
        assert self.members.filter is not None, "the faulty process runs here"
        self.members.filter.drop(direction, percent)

    def measure(self, keys: list[int], memory: bool) -> dict[str, Any]:
        groups = {self.members.processes[key].pid: key for key in keys}
        traffic = sent_traffic(self._address)
        moment = measure("", groups, memory=memory)
        usage = [(groups[group], *astuple(used)) for group, used in moment.usage.items()]
        return {"at": moment.at, "traffic": traffic, "busy": moment.busy, "own": moment.own, "usage": usage}

    def end(self) -> float:
        """Kill the run's processes, and return the most seconds by which a timed join or signal was late."""
        self.members.end()
        self._space.check_space()
        return self.members.late


def send(**message: object) -> None:
    """Send a message to the controller. If it is gone, the main thread finds that out by itself."""
    line = PREFIX + json.dumps(message).encode() + b"\n"
    with _sending, suppress(OSError):
        while line:
            line = line[os.write(1, line) :]


def main() -> None:
    """Serve requests until the input ends, the lease expires or a signal arrives. Then clean up."""
    if sys.platform != "linux":
        raise OSError("a host needs Linux")
    import resource

    os.umask(0o022)
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for name in _ENDING:
        signal.signal(signal.Signals[name], _stop)
    threading.Thread(target=_beat, daemon=True).start()
    worker = Worker()
    try:
        signal.alarm(LEASE)
        for line in sys.stdin.buffer:
            _serve(worker, json.loads(line))
    finally:
        _ignore_signals()
        if worker.workspace is not None:
            worker.workspace.remove()


def _serve(worker: Worker, request: dict[str, Any]) -> None:
    # a request may take longer than the lease, but sending its reply may not
    signal.alarm(0)
    method, key = request.pop("do", None), request.pop("id", None)
    try:
        reply = {"result": attrgetter(method)(worker)(**request) if method else None}
    except Exception as problem:
        reply = {"cause": str(problem) if isinstance(problem, OSError) else repr(problem)}
    signal.alarm(LEASE)
    if key is not None:
        send(id=key, **reply)
    elif "cause" in reply:
        send(event="problem", **reply)


def _beat() -> None:
    while True:
        send(event="alive")
        time.sleep(HEARTBEAT)


def _ignore_signals() -> None:
    for name in _ENDING:
        signal.signal(signal.Signals[name], signal.SIG_IGN)


def _stop(number: int, frame: object) -> None:
    _ignore_signals()
    sys.exit(f"the worker was ended by {signal.Signals(number).name}")
