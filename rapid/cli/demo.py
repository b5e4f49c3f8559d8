"""``rapid demo``: forms a cluster of processes, kills some, and checks that the others agree."""

import argparse
import asyncio
import json
import random
import sys
import time
from collections.abc import Sequence
from typing import Any

from rapid._base.listing import count_of, list_some
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import AgentProcess, Fleet, Overdue
from rapid._tools.agent.forking import fork_server
from rapid._tools.agent.printable import printable
from rapid._tools.agent.signals import call_at, ending_signals
from rapid._tools.bench import capacity, peers
from rapid._tools.bench.deployment import AT_ONCE
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.machine import read_machine
from rapid.cli.agreement import summary
from rapid.cli.display import Display, display_for
from rapid.cli.failure import fail
from rapid.proto.values import MEMBERS_LIMIT


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid demo``."""
    parser.description = (
        "Start agents on this machine and have all of them join at once. When all see each other, kill some"
        " with SIGKILL, and check that the survivors agree on a view without them."
    )
    parser.epilog = (
        "Exit status: 0 when the survivors have identical views in the end and exactly the killed processes"
        " are gone, 1 when not, 2 for bad arguments or more processes than fit on this machine."
    )
    parser.add_argument(
        "--nodes", type=int, default=30, metavar="N", help="number of processes (default: %(default)s)"
    )
    parser.add_argument(
        "--kill", type=int, default=5, metavar="N", help="how many of them to kill (default: %(default)s)"
    )
    parser.add_argument(
        "--voters",
        type=int,
        metavar="N",
        help="let only N processes vote, and kill only non-voters, of which any number may fail at once"
        " (default: all vote)",
    )
    parser.add_argument(
        "--settings",
        choices=("lan", "wan", "local"),
        default="lan",
        help="settings of the members (default: %(default)s)",
    )
    parser.add_argument(
        "--seed-random", type=int, metavar="N", help="random seed for choosing the processes to kill"
    )
    parser.add_argument(
        "--limit",
        type=duration,
        default=60.0,
        metavar="SECONDS",
        help="give up on a step after this long (default: %(default)g)",
    )
    parser.add_argument("--json", action="store_true", help="print only the summary, as one JSON object")


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog, and is 128 + n after signal n."""
    if problem := _check_numbers(args.nodes, args.kill, args.voters) or _check_room(args.nodes):
        return fail("demo", problem, 2)
    outcome = asyncio.run(_until_signal(args))
    if isinstance(outcome, int):
        return outcome
    # printed after the event loop has ended, because a slow reader would block the handling of signals
    print(json.dumps(outcome) if args.json else as_text(outcome))
    return 0 if outcome["agreed"] else 1


def _check_numbers(nodes: int, kill: int, voters: int | None) -> str | None:
    """Return why the demo cannot run with these numbers, or None when it can."""
    if voters is None:
        if nodes >= 2 and 0 <= 2 * kill < nodes:
            return None
        return (
            f"cannot kill {kill} of {nodes} nodes: use at least 2 nodes and kill fewer than half, since only"
            " a majority can agree"
        )
    if not 0 < voters < nodes:
        return (
            f"cannot have {voters} voters among {nodes} nodes: expected at least 1, and fewer voters than"
            " nodes"
        )
    if not 0 <= kill <= nodes - voters:
        return f"cannot kill {kill} nodes: {nodes - voters} of {nodes} do not vote, and only those are killed"
    return None


def _check_room(nodes: int) -> str | None:
    """Return why this machine cannot run so many processes, or None when it can."""
    if nodes > MEMBERS_LIMIT:
        return f"a cluster holds at most {MEMBERS_LIMIT:,} members, got {nodes:,}; lower --nodes"
    try:
        machine = read_machine()
    except (ImportError, OSError) as problem:  # the demo itself needs neither psutil nor /proc
        print(f"rapid demo: warning: cannot check that the processes fit: {problem}", file=sys.stderr)
        return None
    needs = capacity.estimate(peers.named("rapid"), nodes, Layout())
    line = f"a cluster of {nodes:,} needs {needs}"
    if needs.memory > machine.available:
        return f"{line}, but {machine.available / 1e9:.2f} GB are available; lower --nodes"
    if needs.most_descriptors > machine.descriptors:
        return f"{line}, but the limit is {machine.descriptors:,}; raise it (ulimit -Hn), or lower --nodes"
    return None


async def _until_signal(args: argparse.Namespace) -> dict[str, Any] | int:
    demo = asyncio.create_task(_run_demo(args))
    received: list[int] = []

    def stop(number: int) -> None:
        received.append(number)
        demo.cancel()

    call_at(ending_signals(), stop)
    try:
        return await demo
    except asyncio.CancelledError:
        if not received:
            raise
        return 128 + received[0]


async def _run_demo(args: argparse.Namespace) -> dict[str, Any] | int:
    with display_for(args) as display, fork_server() as server:
        async with Fleet(on_report=lambda: display.show(fleet.agents), fork_server=server) as fleet:
            demo = Demo(fleet, display, args)
            try:
                return await demo.play()
            except Overdue as overdue:
                print("\n".join(map(printable, f"rapid demo: {overdue}".split("\n"))), file=sys.stderr)
                return 1


class Demo:
    """One run of the demo with its processes."""

    def __init__(self, fleet: Fleet, display: Display, args: argparse.Namespace) -> None:
        self.fleet = fleet
        self.display = display
        self.nodes: int = args.nodes
        self.kills: int = args.kill
        self.voters: int | None = args.voters
        self.limit: float = args.limit
        self.options = ("--wait", "--listen", "127.0.0.1:0", "--settings", args.settings)
        self.rng = random.Random(args.seed_random)

    async def play(self) -> dict[str, Any]:
        """Run all steps and return the summary. Raises Overdue when a step times out or a process fails."""
        await self.start()
        released = await self.bootstrap()
        victims, killed = await self.kill()
        views = {str(agent): agent.views for agent in self.fleet.agents}
        return summary(views, [str(victim) for victim in victims], released, killed)

    async def start(self) -> None:
        """Start all processes. The first bootstraps a cluster."""
        voting = "" if self.voters is None else f", of which {self.voters} vote"
        self.display.phase(f"starting {self.nodes} processes{voting}")
        seed = await self.fleet.start(*self.options)
        seed.release()
        await self.fleet.until(
            lambda: seed.view, self.limit, lambda: f"{seed} has not bootstrapped a cluster"
        )
        for count in range(1, self.nodes):
            without_vote = ["--no-vote"] if self.voters is not None and count >= self.voters else []
            await self.fleet.start(*self.options, *without_vote, "--seed", str(seed.endpoint))
            await self._wait_until_listening(all_but=AT_ONCE if count < self.nodes - 1 else 0)

    async def bootstrap(self) -> float:
        """Let all processes join, and wait until each sees all. Returns the unix time at which they began."""
        self.display.phase(f"{self.nodes - 1} processes join through the first")
        released = time.time()
        for agent in self.fleet.agents[1:]:
            agent.release()
        await self._wait_for_agreement(self.fleet.agents)
        return released

    async def kill(self) -> tuple[list[AgentProcess], float]:
        """Kill some processes, and wait until the others agree. Returns the victims and the unix time."""
        victims = self.rng.sample(self.fleet.agents[self.voters or 0 :], self.kills)
        survivors = [agent for agent in self.fleet.agents if agent not in victims]
        self.display.phase(
            f"SIGKILL to {list_some(victims, most=self.kills)}" if victims else "no process is killed"
        )
        killed = time.time()
        for victim in victims:
            victim.kill()
        await self._wait_for_agreement(survivors)
        self.display.phase(f"all {len(survivors)} survivors see each other and nobody else")
        return victims, killed

    async def _wait_until_listening(self, all_but: int) -> None:
        def starting() -> list[AgentProcess]:
            return [agent for agent in self.fleet.agents if not agent.is_ready]

        await self.fleet.until(
            lambda: len(starting()) <= all_but, self.limit, lambda: f"not ready: {list_some(starting())}"
        )

    async def _wait_for_agreement(self, agents: Sequence[AgentProcess]) -> None:
        """Wait until the view of each of these agents has as many members as there are agents."""
        size = len(agents)
        await self.fleet.until_each(
            lambda agent: agent.size == size, agents, self.limit, f"no view of {size}"
        )


def as_text(outcome: dict[str, Any]) -> str:
    """Format the summary as text."""
    nodes, killed, changes = outcome["nodes"], len(outcome["killed"]), outcome["view_changes_after_kill"]
    sizes = ", ".join(map(str, outcome["distinct_sizes"]))
    lines = [
        f"bootstrap  {outcome['bootstrap_seconds']:.3f} s until all {nodes} processes saw each other",
        f"           view sizes reported: {sizes}",
    ]
    if killed:
        lines.append(
            f"failure    {outcome['kill_to_view_seconds']:.3f} s until all {nodes - killed} survivors"
            f" had removed the {killed} killed, in {count_of(changes, 'view change')}"
        )
    lines += [f"PROBLEM    {problem}" for problem in outcome["problems"]]
    verdict = "all survivors have the same view" if outcome["agreed"] else "the survivors do NOT agree"
    return "\n".join(["", *map(printable, [*lines, f"result     {verdict}"])])
