"""A training job of real torchrun agents, observed through what its workers print."""

import os
import re
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from rapid._base.system.unix import signal
from rapid._tools.bench.network import Network

SCRIPT = Path(__file__).parents[2] / "examples" / "train.py"
ENVIRONMENT = {
    "GLOO_SOCKET_IFNAME": "eth0",
    "OMP_NUM_THREADS": "1",
    "LOGLEVEL": "INFO",
    # only c10d reads it; without it, PyTorch 2.13 never tells a late node where rank 0's store is
    "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1",
}


class JobError(Exception):
    """The job has failed; the message says how, in a few words."""


class Step(NamedTuple):
    """One line that a worker has printed."""

    number: int
    rank: int
    size: int
    at: float


class Job:
    """The agents of one job, each on its own host."""

    def __init__(
        self, network: Network, python: str, backend: str, nnodes: str, steps: int, folder: Path
    ) -> None:
        self.network, self._steps, self._folder, self._backend = network, steps, folder, backend
        self._agents: dict[int, subprocess.Popen[bytes]] = {}
        self.resumed_at = 0.0
        endpoints = [f"{host.address}:7400" for host in network.hosts[: 3 if backend == "rapid" else 1]]
        self._command = [python, "-m", "torch.distributed.run", "--nnodes", nnodes, "--max-restarts", "3"]
        self._command += [
            "--rdzv-backend",
            backend,
            "--rdzv-id",
            "job",
            "--rdzv-endpoint",
            ",".join(endpoints),
        ]

    def start(self, node: int) -> None:
        """Start the agent of a node."""
        host = self.network.hosts[node]
        # the default last call of 30 s would only lengthen the run, and count against c10d
        conf = "last_call_timeout=3" + (f",is_host={node == 0}" if self._backend == "c10d" else ",tls=false")
        command = [*self._command, "--rdzv-conf", conf, "--local-addr", host.address, str(SCRIPT)]
        with (self._folder / f"{node}.log").open("w") as log:
            self._agents[node] = subprocess.Popen(
                host.command(*command, str(self._folder / "checkpoint.pt"), str(self._steps)),
                env=os.environ | ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def signal(self, node: int, number: int) -> None:
        """Signal all processes of a node. Workers have sessions of their own, but share its namespace."""
        namespace = Path(self.network.hosts[node].path).stat().st_ino
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "ns" / "net").stat().st_ino == namespace:
                    os.kill(int(process.name), number)

    def wait_for_group(self, nodes: list[int], since: float, limit: float) -> list[int]:
        """Wait until exactly these nodes have taken a step together, and return them by rank."""
        ends = time.monotonic() + limit
        while time.monotonic() < ends:
            steps = {n: [s for s in self._read(n) if s.at > since and s.size == len(nodes)] for n in nodes}
            if all(steps.values()):
                self.resumed_at = max(each[0].at for each in steps.values())
                return sorted(nodes, key=lambda node: steps[node][0].rank)
            if ended := {self._agents[node].poll() for node in nodes} - {None}:
                raise JobError("the job fails" if any(ended) else "the job has ended first")
            time.sleep(0.2)
        raise JobError(f"stuck after {limit:g} s")

    def wait_for_end(self, nodes: list[int], limit: float) -> None:
        """Check that these agents end with status 0 at the final step, and that no second group has run."""
        try:
            statuses = [self._agents[node].wait(limit) for node in nodes]
        except subprocess.TimeoutExpired:
            raise JobError("the job does not end") from None
        if any(statuses):
            raise JobError(f"statuses {', '.join(map(str, statuses))}")
        if {steps[-1].number for steps in map(self._read, nodes) if steps} != {self._steps}:
            raise JobError("the final step is missing")
        if any(
            step.at > self.resumed_at for node in self._agents.keys() - nodes for step in self._read(node)
        ):
            raise JobError("two groups run")

    def count_restarts(self, node: int) -> int:
        """Return how often an agent has restarted its workers since their first step."""
        return self._read_log(node).partition("\nstep ")[2].count("Starting worker group")

    def close(self) -> None:
        """Kill all processes."""
        for node, agent in self._agents.items():
            agent.kill()
            agent.wait()
            self.signal(node, signal.SIGKILL)

    def _read_log(self, node: int) -> str:
        return (self._folder / f"{node}.log").read_text(errors="replace")

    def _read(self, node: int) -> list[Step]:
        found = re.findall(r"step (\d+) rank (\d+) of (\d+) at (\d+\.\d\d)", self._read_log(node))
        return [Step(int(number), int(rank), int(size), float(at)) for number, rank, size, at in found]
