"""Estimates what a run needs of this machine, and chooses a layout with which it fits."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import override

from rapid._tools.bench.addresses import PORTS
from rapid._tools.bench.experiments import count_victims
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.machine import Machine
from rapid._tools.bench.peers import Peer, named
from rapid._tools.bench.store import Plan
from rapid.errors import RapidError

CROWDED = Layout(members_per_process=50, slow=10.0)
"""The default for a cluster that this machine cannot run as separate processes."""
_ALWAYS_SEPARATE = 500
_PER_CORE = 250
"""The number of idle members whose probes alone saturate a core."""
_PER_CHILD, _SPARE = 3, 10
"""The descriptors that the harness holds for each process, and those that any process has anyway."""


@dataclass(frozen=True, slots=True)
class Needs:
    """The processes, bytes of memory and file descriptors that one benchmark run needs.

    ``most_descriptors`` is the highest number in a single process.
    """

    processes: int
    memory: float
    descriptors: int
    most_descriptors: int

    @override
    def __str__(self) -> str:
        return (
            f"{self.processes:,} processes, about {self.memory / 1e9:.2f} GB of memory and"
            f" {self.descriptors:,} descriptors, up to {self.most_descriptors:,} in one process"
        )


def choose_layout(nodes: int, peers: Sequence[Peer], machine: Machine) -> Layout:
    """Return the default members per process and timer slowdown, the same for all compared libraries."""
    if nodes <= _ALWAYS_SEPARATE:
        return Layout()
    fits = all(estimate(peer, nodes, Layout()).memory <= machine.memory for peer in peers)
    return Layout() if fits and nodes < _PER_CORE * machine.cores else CROWDED


def list_overloads(plans: Iterable[Plan], machine: Machine) -> list[str]:
    """Return a warning for each size that has more separate processes than the cores can run."""
    return [
        f"{nodes} separate processes overload {machine.cores} cores: each run takes minutes, and may time"
        f" out; for bootstrap and crash, --members-per-process {CROWDED.members_per_process} is much faster"
        for nodes in sorted({plan.nodes for plan in plans if plan.layout.is_plain})
        if nodes >= _PER_CORE * machine.cores
    ]


def estimate(peer: Peer, nodes: int, layout: Layout, victims: int = 0) -> Needs:
    """Estimate the processes, memory and file descriptors that a cluster of ``nodes`` members needs."""
    groups, cost = layout.divide(nodes, peer.voters, victims), peer.footprint
    memory = len(groups) * cost.process + nodes * (cost.member + nodes * cost.entry)
    each, harness = min(cost.descriptors, 2 * nodes), _PER_CHILD * len(groups)
    # all joiners connect to the seed at once
    most = max(harness, nodes + each, each * max(map(len, groups))) + _SPARE
    return Needs(len(groups), memory, harness + nodes * (each + 1) + _SPARE * len(groups), most)


def require_room(plan: Plan, machine: Machine) -> str:
    """Return a line that says what the run needs. Raises RapidError if it cannot fit."""
    what = plan.layout.annotate(f"a cluster of {plan.nodes} {plan.system}")
    if plan.nodes > len(PORTS):
        raise RapidError(f"{what} needs more than the {len(PORTS):,} ports; lower --nodes")
    peer = named(plan.system)
    needs = estimate(peer, plan.nodes, plan.layout, count_victims(plan.nodes, dict(plan.options)))
    line = f"{what} needs {needs}"
    if needs.memory > machine.available:
        remedy = "lower --nodes" + (", or raise --members-per-process" if peer.has_groups else "")
        raise RapidError(f"{line}, but {machine.available / 1e9:.2f} GB are available; {remedy}")
    if needs.most_descriptors > machine.descriptors:
        remedy = "raise it (ulimit -Hn), or change --nodes or --members-per-process"
        raise RapidError(f"{line}, but the limit is {machine.descriptors:,}; {remedy}")
    return line
