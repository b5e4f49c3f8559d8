"""Passes input to the nodes of simulated processes, and carries out their outputs."""

from collections.abc import Callable
from functools import partial
from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import GossipBatch, Message
from rapid.protocol.outputs import (
    Discover,
    Event,
    Evicted,
    Flooded,
    HealthCheckRequest,
    Installed,
    JoinFailed,
    Left,
    NetworkQuality,
    Notify,
    OtherClusterFound,
    Output,
    Outranked,
    QuorumLost,
    QuorumRestored,
    Rejected,
    Reply,
    Save,
    Seated,
    Send,
    VotersMissing,
)
from rapid.settings import stretch
from rapid.simulation.engine.invariants import Invariants
from rapid.simulation.engine.network import Network
from rapid.simulation.engine.population import Population
from rapid.simulation.engine.process import Host, InstalledView, Process
from rapid.simulation.engine.processors import IDLE_TIMEOUT, Machines
from rapid.simulation.engine.scheduler import Scheduler
from rapid.simulation.engine.trace import ROUTINE, Trace


class Executor:
    """Passes input to processes when it is due, and carries out the outputs of their nodes.

    ``listeners`` are called with every event for an application, and ``watchers`` with every sent message.
    With ``machines``, a process must wait for a core to handle an input.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        population: Population,
        network: Network,
        invariants: Invariants,
        trace: Trace,
        machines: Machines | None = None,
    ) -> None:
        self.listeners: list[Callable[[Endpoint, Event], object]] = []
        self.watchers: list[Callable[[Endpoint, Message], object]] = []
        self._scheduler = scheduler
        self._population = population
        self._network = network
        self._invariants = invariants
        self._trace = trace
        self._machines = machines
        self._counts = trace.counts
        self._codes: dict[type, int] = {}
        """A number for each type of message, for the hash of the trace."""

    # -- input

    def start(self, process: Process) -> None:
        """Carry out the first outputs of a new process, and charge it for its start."""
        self.carry_out(process)
        if self._machines is not None:
            self._machines.start(process)

    def deliver(self, host: Host, message: Message, sender: Process) -> None:
        """Deliver a message to a host."""
        process = host.process
        if process is None:
            self._refuse(host, sender)
        elif process.paused or host.delay or self._machines is not None:
            self._accept(process, message, sender)
        else:
            self._receive(process, message, sender)

    def _accept(self, process: Process, message: Message, sender: Process) -> None:
        """Deliver a message to a process: later if it is paused or slow, and never if it has ended."""
        if not process.alive or process.paused:
            self._defer(process, self._accept, process, message, sender)
        elif self._machines is not None:
            if not self._machines.receive(process, sender, self._receive_late, process, message, sender):
                self._counts["connections_turned_away"] += 1
                self._fail_to_send(sender, process.host, process.number, False)
        elif process.host.delay or process.queue:
            self._counts["inputs_handled_slowly"] += 1
            process.queue.append((message, sender))
            if len(process.queue) == 1:
                self._begin_next(process)
        else:
            self._receive(process, message, sender)

    def _begin_next(self, process: Process) -> None:
        """Start handling the first queued message of a slow process."""
        process.busy_until = self._scheduler.now + process.host.delay
        self._scheduler.at(process.busy_until, self._complete_next, process)

    def _complete_next(self, process: Process) -> None:
        """Finish a slow process's current message, then run its due timers, as an event loop would."""
        if not process.alive or process.paused or not process.queue:
            return
        if process.busy_until == self._scheduler.now:  # otherwise a pause has restarted the message
            self._receive(process, *process.queue.popleft())
            self._wake_if_due(process)
            if process.queue:
                self._begin_next(process)

    def _receive_late(self, process: Process, message: Message, sender: Process) -> None:
        """Complete the delivery of a message that took time, or defer it when the process is paused."""
        if process.alive and process.paused:
            process.inbox.append((self._accept, (process, message, sender)))
        elif process.alive:
            self._receive(process, message, sender)

    def _receive(self, process: Process, message: Message, sender: Process) -> None:
        now, trace = self._scheduler.now, self._trace
        kind = type(message)
        code = self._codes.get(kind)
        if code is None:
            code = self._codes[kind] = len(self._codes)
        trace.mix(now, process.number, sender.number, code)
        if kind not in ROUTINE:
            trace.add("receives", process, sender, message)
        process.node.receive(message, process.clock(now), sender.number)
        self.carry_out(process)

    def _fail_to_send(self, process: Process, host: Host, number: int, refused: bool) -> None:
        """Report a failed send to the sending process. ``number`` identifies the target's last process."""
        if not process.alive or process.paused:
            self._defer(process, self._fail_to_send, process, host, number, refused)
        elif self._machines is not None:
            arguments = process, host, number, refused
            self._machines.fail(process, host.endpoint, self._note_failure, *arguments)
        else:
            self._note_failure(process, host, number, refused)

    def _note_failure(self, process: Process, host: Host, number: int, refused: bool) -> None:
        if process.paused:
            self._defer(process, self._note_failure, process, host, number, refused)
            return
        (process.refusals if refused else process.unsent).discard(host)
        now = self._scheduler.now
        self._trace.mix(now, process.number, number, -1 if refused else -2)
        if not refused:  # only a link that does not connect fails like that
            process.node.on_exhausted(host.endpoint)
        process.node.on_send_failed(host.endpoint, process.clock(now), refused=refused)
        self.carry_out(process)

    def _defer(self, process: Process, handler: Callable[..., None], *arguments: object) -> None:
        """Call the handler of an input after the pause of its process, or drop it if the process ended."""
        if process.alive:
            self._counts["inputs_queued_in_pause"] += 1
            process.inbox.append((handler, arguments))
        else:
            self._counts["messages_to_dead_process"] += 1

    # -- time

    def _wake_when_due(self, process: Process) -> None:
        """Schedule a call at the node's next deadline, unless an earlier one is scheduled."""
        deadline = process.node.deadline()
        if deadline is not None:
            at = process.when(deadline)
            if at < process.wake_at:
                process.wake_at = at = max(at, self._scheduler.now)
                self._scheduler.at(at, self._wake_as_scheduled, process)

    def _wake_as_scheduled(self, process: Process) -> None:
        if process.wake_at == self._scheduler.now:  # otherwise an earlier wake-up has superseded this one
            if self._machines is None:
                self._wake_now(process)
            else:
                process.wake_at = -inf  # so that nothing schedules another call before this one
                self._machines.wake(process, self._wake_now, process)

    def _wake_now(self, process: Process) -> None:
        process.wake_at = inf
        self._wake(process)

    def _wake(self, process: Process) -> None:
        if not process.queue:  # otherwise it wakes after the current message
            self._wake_if_due(process)

    def _wake_if_due(self, process: Process) -> None:
        if not process.alive or process.paused:
            return
        now, deadline = self._scheduler.now, process.node.deadline()
        if deadline is not None:
            clock = process.clock(now)
            if deadline <= clock + 1e-9:  # converting to virtual time and back may round it down
                self._trace.mix(now, process.number)
                process.node.wake(max(clock, deadline))
                self.carry_out(process)
            else:
                self._wake_when_due(process)

    def drift(self, process: Process, rate: float) -> None:
        """Change the rate at which the clock of a process runs."""
        process.drift(self._scheduler.now, rate)
        self._wake_when_due(process)

    def pause(self, process: Process, seconds: float) -> None:
        """Suspend a process that is not paused. Its clock keeps running, and its input is queued."""
        process.paused = True
        self._counts["pauses"] += 1
        self._trace.add_change("paused", process)
        self._scheduler.after(seconds, self._resume, process)

    def _resume(self, process: Process) -> None:
        process.paused = False
        if not process.alive:
            return
        self._trace.add_change("resumed", process)
        if process.queue:
            self._begin_next(process)
        inbox, process.inbox = process.inbox, []
        for handler, arguments in inbox:
            handler(*arguments)
        if process.alive:
            self._wake(process)

    # -- output

    def carry_out(self, process: Process) -> None:
        """Carry out a node's outputs, such as messages and events, and schedule its next deadline."""
        outputs = process.node.drain()
        if self._machines is None:
            self._perform(process, outputs)
        else:
            self._machines.carry_out(process, outputs, self._perform_late)

    def _perform_late(self, process: Process, outputs: list[Output]) -> None:
        """Perform outputs after their simulated CPU time: later if paused, never if the process ended."""
        if process.alive and process.paused:
            process.inbox.append((self._perform_late, (process, outputs)))
        elif process.alive:
            self._perform(process, outputs)

    def _perform(self, process: Process, outputs: list[Output]) -> None:
        node = process.node
        for output in outputs:
            if isinstance(output, Send):
                self._send(process, output.to, output.message)
            elif isinstance(output, Reply):
                self._reply(process, output)
            elif isinstance(output, Save):
                process.host.disk = output.state
            elif isinstance(output, Discover):
                if process.has_discovery:
                    node.on_discovered(process.seeds, process.clock(self._scheduler.now))
            elif isinstance(output, HealthCheckRequest):
                self._check_health(process, output)
            elif isinstance(output, Notify):
                self._notify(process, output.event)
        if process.node_id is not node.node_id:
            self._renew_node_id(process)
        process.joining_id = node.joining_id
        if process.joining_id is not None:
            self._population.record(process, process.joining_id)
        if process.alive:
            self._wake_when_due(process)

    def _send(self, process: Process, to: Endpoint, message: Message) -> None:
        """Schedule a message's arrivals, or a send failure if no connection can be opened."""
        if self.watchers or type(message) is GossipBatch:
            self._observe(process, message)
        host = self._population.by_endpoint.get(to)
        if host is None:
            self._counts["messages_to_unknown_addresses"] += 1
            return
        network, scheduler = self._network, self._scheduler
        now = scheduler.now
        if network.plain or network.connects(process.host, host, now):
            if network.is_stream(process, host):
                network.stream(process, host, partial(self.deliver, host, message, process))
                return
            for at in network.arrivals(process, host, now):
                scheduler.at(at, self.deliver, host, message, process)
            return
        self._counts["connections_not_opened"] += 1
        if host not in process.unsent:
            process.unsent.add(host)
            scheduler.after(network.delay(), self._fail_to_send, process, host, host.last_number, False)

    def _reply(self, process: Process, reply: Reply) -> None:
        if self.watchers or type(reply.message) is GossipBatch:
            self._observe(process, reply.message)
        assert isinstance(reply.token, int), "the number of the process that sent the request"
        target = self._population.processes[reply.token]
        if not target.alive:
            self._counts["replies_to_dead_process"] += 1
            return
        if self._network.is_stream(process, target.host):
            self._network.stream(process, target.host, partial(self._accept, target, reply.message, process))
            return
        for at in self._network.arrivals(process, target.host, self._scheduler.now):
            self._scheduler.at(at, self._accept, target, reply.message, process)

    def _observe(self, process: Process, message: Message) -> None:
        if type(message) is GossipBatch:
            self._invariants.sent(process, message)
        for watcher in self.watchers:
            watcher(process.host.endpoint, message)

    def _check_health(self, process: Process, request: HealthCheckRequest) -> None:
        """Call the application's health check, and pass its result to the node after a short delay."""
        health_check = process.host.health_check
        passed = None if health_check is None else health_check(request.member.endpoint)
        self._counts["health_checks"] += 1
        if passed is not None:
            self._scheduler.after(self._network.delay(), self._finish_health_check, process, request, passed)

    def _finish_health_check(self, process: Process, request: HealthCheckRequest, passed: bool) -> None:
        self._scheduler.changed = True
        if process.alive and not process.paused:
            member, clock = request.member, process.clock(self._scheduler.now)
            process.node.on_health_checked(member.endpoint, member.node_id, request.sequence, passed, clock)
            self.carry_out(process)

    def _notify(self, process: Process, event: Event) -> None:
        """Report an event to the application of a process."""
        if isinstance(event, Rejected | Flooded):
            return
        self._trace.add_change("event", process, event)
        if isinstance(event, Installed):
            self._install(process, event)
        elif isinstance(event, Seated):
            self._invariants.seated(process, event.configuration)
        elif not isinstance(event, Outranked | VotersMissing | NetworkQuality):  # only for the status
            self._update_state(process, event)
        for listener in self.listeners:
            listener(process.host.endpoint, event)

    def _install(self, process: Process, event: Installed) -> None:
        configuration = event.configuration
        self._invariants.installed(process, event)
        if problem := self._population.service_conflict(process, configuration):
            self._trace.fail("one service", problem)
        process.evicted = False
        process.views.append(InstalledView(self._scheduler.now, configuration, event.cut, event.skipped))
        self._trace.mix(configuration.version, int.from_bytes(configuration.digest[:7], "big"))

    def _update_state(self, process: Process, event: Event) -> None:
        """Update the state of a process after an event that installs no view."""
        process.events.append((self._scheduler.now, event))
        self._counts[type(event).__name__] += 1
        if isinstance(event, Evicted):
            process.evicted = True
        elif isinstance(event, QuorumLost | QuorumRestored):
            process.quorum_lost = isinstance(event, QuorumLost)
        if isinstance(event, Evicted | OtherClusterFound) and process.node_id is not process.node.node_id:
            self._renew_node_id(process)
        if _is_final(event):
            process.done = True
            process.ended_by = event
            if not isinstance(event, Evicted):
                self.end(process, "ended")

    def _renew_node_id(self, process: Process) -> None:
        process.node_id = process.node.node_id
        self._population.record(process, process.node_id)
        self._counts["node_ids_renewed"] += 1
        self._trace.mix(self._scheduler.now, int.from_bytes(process.node_id[:6], "big"))

    # -- process termination

    def end(self, process: Process, what: str, *, silent: bool = False) -> None:
        """End a running process. Its connections are reset unless its machine fails too (``silent``)."""
        if not process.alive:
            return
        host = process.host
        process.alive = False
        process.inbox.clear()
        host.process = None
        host.down = silent
        self._counts[f"{what}_with_host" if silent else what] += 1
        self._trace.add_change(what, process)
        if silent:
            return
        recent = self._scheduler.now - stretch(IDLE_TIMEOUT, host.settings)
        for other in self._population.hosts:
            peer = other.process
            if peer is None:
                continue
            if max(peer.arrivals.get(host, -inf), process.arrivals.get(other, -inf)) > recent:
                self._reset(host, peer, "connections_reset")

    def _refuse(self, host: Host, sender: Process) -> None:
        """Refuse a message to a host on which no process runs."""
        if host.down:
            self._counts["messages_to_dead_host"] += 1
        elif sender.alive and host not in sender.refusals:
            self._reset(host, sender, "connections_refused")

    def _reset(self, host: Host, peer: Process, count: str) -> None:
        """Schedule the failure of a connection from ``peer`` to a host, unless one is already scheduled."""
        at = self._network.reset_arrival(host, peer.host, self._scheduler.now)
        if at is not None and host not in peer.refusals:
            peer.refusals.add(host)
            self._counts[count] += 1
            self._scheduler.at(at, self._fail_to_send, peer, host, host.last_number, True)


def _is_final(event: Event) -> bool:
    """Return whether a process stops taking part in the protocol after this event."""
    match event:
        case Left():
            return True
        case JoinFailed(leaving=leaving):
            return not leaving
        case Evicted(rejoining=rejoining):
            return not rejoining
        case _:
            return False
