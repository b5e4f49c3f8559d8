"""Starts simulated processes, at once or after a delay."""

from collections.abc import Callable
from random import Random

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint
from rapid.protocol.node import Node
from rapid.protocol.options import NodeOptions
from rapid.simulation.engine.executor import Executor
from rapid.simulation.engine.invariants import Invariants
from rapid.simulation.engine.population import Population
from rapid.simulation.engine.process import Host, Process
from rapid.simulation.engine.scheduler import Scheduler
from rapid.simulation.engine.successors import Successors
from rapid.simulation.engine.trace import Trace


class Launcher:
    """Starts processes on the hosts of a world. ``make_node`` creates the node of each."""

    def __init__(
        self,
        make_node: Callable[..., Node],
        scheduler: Scheduler,
        population: Population,
        executor: Executor,
        successors: Successors,
        invariants: Invariants,
        trace: Trace,
    ) -> None:
        self.pending: int = 0
        """The number of processes that are scheduled to start."""
        self._make_node = make_node
        self._scheduler = scheduler
        self._population = population
        self._executor = executor
        self._successors = successors
        self._invariants = invariants
        self._trace = trace

    def start(self, host: Host, seeds: tuple[Endpoint, ...]) -> None:
        """Start a process that joins through these seeds, unless the host already runs one."""
        if host.process is not None:
            return
        host.down = False
        rng = Random(f"{self._trace.seed}/{host.endpoint}/{len(host.processes)}")
        clock = rng.uniform(0.0, 1000.0)

        def apply(parent: Configuration, cut: Cut) -> Configuration:
            return self._successors.apply(process, parent, cut)

        # most wall clocks agree with virtual time; the others are off by any amount
        origin = clock - self._scheduler.now if int(clock) % 4 else 0.0
        options = NodeOptions(
            settings=host.settings, metadata=host.metadata or {}, tick_origin=origin, **host.options
        )
        node = self._make_node(host.endpoint, rng, options, apply=apply)
        number = len(self._population.processes)
        process = Process(host, number, node, self._scheduler.now, clock)
        self._population.record(process, node.node_id)
        self._population.processes.append(process)
        host.processes.append(process)
        host.process = process
        self._trace.counts["restarts" if len(host.processes) > 1 else "starts"] += 1
        self._trace.add_change("started", process)
        process.seeds, process.has_discovery = seeds, bool(seeds)
        if host.disk is not None:
            node.restore(host.disk, clock)
            # the start's metadata differ from the stored ones, which requests an update
            if node.wanted is not None:
                self._invariants.asked(host.endpoint, node.wanted.metadata)
            node.on_discovered(seeds or (host.endpoint,), clock)
            process.node_id = node.node_id
            self._population.record(process, node.node_id)
        elif seeds:
            node.join(seeds, clock)
        else:
            node.start(clock)
        self._executor.start(process)

    def start_later(self, host: Host, delay: float, seeds: tuple[Endpoint, ...] | None = None) -> None:
        """Start a process after ``delay`` seconds, by default with the seeds of :meth:`_rejoin_seeds`."""
        self.pending += 1
        self._scheduler.after(delay, self._start_pending, host, seeds)

    def _start_pending(self, host: Host, seeds: tuple[Endpoint, ...] | None) -> None:
        self._scheduler.changed = True
        self.pending -= 1
        self.start(host, self._rejoin_seeds(host) if seeds is None else seeds)

    def _rejoin_seeds(self, host: Host) -> tuple[Endpoint, ...]:
        """Return the host's seeds. If none of them runs, add up to three members of the same service.

        This stands in for an operator. A process that is itself a seed gets no extra seeds, because the
        members look for it.
        """
        live = self._population.live
        if (
            not host.seeds
            or host.endpoint in host.seeds
            or any(process.host.endpoint in host.seeds for process in live)
        ):
            return host.seeds
        members = [
            process.host.endpoint
            for process in live
            if process.configuration is not None
            and not process.evicted
            and process.host.service == host.service
        ]
        return (*host.seeds, *members[:3])
