"""Injects faults into the process that runs a job, and measures how long two processes run it, or none.

python -m benchmarks.exclusive.faults --out DIR [--systems exclusive,plain,election]

Each process has a network namespace of its own, so this needs root. The faults come one after the other.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from benchmarks.applications.figures import Trace
from benchmarks.exclusive.figures import plot_faults, summarize_fault
from benchmarks.exclusive.intervals import intervals
from benchmarks.exclusive.record import JOB
from benchmarks.exclusive.workers import MEMBER, Workers
from benchmarks.output import Result, record
from rapid._base.system.unix import signal
from rapid._member.parsing import duration
from rapid._member.process.clock import clock
from rapid._tools.agent.fleet import Fleet
from rapid._tools.bench.network import NamespaceHost, Network, inbound, obstacle, outbound
from rapid._tools.bench.peers import BUILT, build, named
from rapid._tools.bench.progress import Progress

PORT = 7400
WITHIN = 60.0
"""Seconds within which another process must have the job, and all must be back after a fault."""
SYSTEMS = {
    "exclusive": MEMBER,
    "plain": (*MEMBER, "--plain"),
    "election": (str(BUILT / "zookeeper" / "leader"),),
}
"""What runs in each process: a singleton, one with ``exclusive=False``, or kazoo's Election."""


class Trial:
    """The faults that can be injected into the process that runs the job."""

    def __init__(self, workers: Workers, network: Network, options: argparse.Namespace) -> None:
        self.workers = workers
        self.network = network
        self.options = options

    def leader(self) -> int:
        """The number of the process that has the job."""
        number = self.workers.working_on(JOB)
        assert number is not None, "the trial waits for one before each fault"
        return number

    async def until_at_work(self, *without: int) -> None:
        """Wait until a process has the job, other than these."""
        await self.workers.until(
            lambda: self.workers.are_at_work([JOB], without), WITHIN, "nobody has the job"
        )


async def restart(trial: Trial) -> None:
    """Stop the process gracefully, and restart it."""
    number = trial.leader()
    await trial.workers.end(number)
    await trial.workers.start(number)


async def kill(trial: Trial) -> None:
    """Kill the process, and restart it once another runs the job."""
    number = trial.leader()
    await trial.workers.end(number, signal.SIGKILL)
    await trial.until_at_work()
    await trial.workers.start(number)


async def stop(trial: Trial) -> None:
    """Suspend the process for a while, as an overloaded machine would."""
    agent = trial.workers.agents[trial.leader()]
    agent.send(signal.SIGSTOP)
    await asyncio.sleep(trial.options.stop)
    agent.send(signal.SIGCONT)


async def cut(trial: Trial) -> None:
    """Disconnect the process's host for a while."""
    number = trial.leader()
    host = trial.network.hosts[number]
    trial.network.drop(inbound(host), outbound(host))
    await asyncio.sleep(trial.options.cut)
    trial.network.heal()


FAULTS: dict[str, Callable[[Trial], Awaitable[None]]] = {
    "restart": restart,
    "kill": kill,
    "stop": stop,
    "cut": cut,
}


def sent(hosts: Sequence[NamespaceHost]) -> int:
    """Return the number of packets that these hosts have sent."""
    total = 0
    for host in hosts:
        with host.entered():
            lines = Path("/proc/thread-self/net/dev").read_text().splitlines()
        total += next(int(line.split()[10]) for line in lines if line.split()[0] == "eth0:")
    return total


async def measure(system: str, options: argparse.Namespace) -> Trace:
    """Count the packets without a fault, and then record the work during each fault."""
    async with AsyncExitStack() as stack:
        network = stack.enter_context(Network(options.members + 1))
        *hosts, last = network.hosts
        data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        seeds: tuple[str, ...] = ()
        if system == "election":
            fleet = await stack.enter_async_context(Fleet())
            seeds = (f"{last.address}:{PORT}",)
            command = named("zookeeper").server_command(seeds[0], data / "server", "--exit-with-stdin")
            server = await fleet.launch(last.command(*command), "server")
            await fleet.until_each(lambda agent: agent.is_ready, [server], WITHIN, "not ready")
        workers = await stack.enter_async_context(
            Workers(
                [f"{host.address}:{PORT}" for host in hosts],
                data / "record",
                SYSTEMS[system],
                seeds,
                lambda number, command: hosts[number].command(*command),
                views=system != "election",
            )
        )
        await workers.start(*range(options.members))
        trial = Trial(workers, network, options)
        await trial.until_at_work()
        await asyncio.sleep(options.settle)
        begun, before = clock(), sent(network.hosts)
        await asyncio.sleep(options.window)
        packets = (sent(network.hosts) - before) / (clock() - begun) / options.members
        faults = {}
        for name, fault in FAULTS.items():
            await trial.until_at_work()  # the job may have moved during the pause
            struck = clock()
            await fault(trial)
            await workers.until(lambda: workers.is_whole, WITHIN, "not all are back")
            await trial.until_at_work()
            await asyncio.sleep(options.settle)
            faults[name] = (struck, clock())
    work = intervals(workers.reader.entries)[JOB]
    return {"system": system, "packets": packets, "faults": faults, "work": work}


def measure_all(systems: Sequence[str], options: argparse.Namespace) -> Iterator[Result]:
    """Run the systems at once, since timers decide the results, and plot the last run of each."""

    async def measure_together() -> list[Trace]:
        return await asyncio.gather(*(measure(system, options) for system in systems))

    for _ in range(options.runs if systems else 0):
        for run in (runs := asyncio.run(measure_together())):
            for fault in FAULTS:
                yield Result("exclusive", run["system"], options.members, summarize_fault(run, fault), fault)
        plot_faults(runs, options.out)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--out", type=Path, default=Path("build/exclusive/faults"), metavar="DIR")
    parser.add_argument("--systems", default=",".join(SYSTEMS), metavar="NAME,...")
    parser.add_argument("--members", type=int, default=5)
    parser.add_argument("--settle", type=duration, default=3.0, metavar="SECONDS", help="after each fault")
    parser.add_argument("--window", type=duration, default=5.0, metavar="SECONDS", help="to count packets")
    parser.add_argument("--stop", type=duration, default=15.0, metavar="SECONDS", help="outlasts a session")
    parser.add_argument("--cut", type=duration, default=30.0, metavar="SECONDS")
    parser.add_argument("--runs", type=int, default=1)
    options = parser.parse_args()
    if (reason := obstacle()) is not None:
        print(f"no network to break: {reason}", file=sys.stderr)
        return 3
    systems = options.systems.split(",")
    with Progress(1) as progress:
        missing = build([named("zookeeper")], progress) if "election" in systems else {}
    if missing:
        print(f"missing: zookeeper: {missing['zookeeper']}", file=sys.stderr)
        systems.remove("election")
    record(measure_all(systems, options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
