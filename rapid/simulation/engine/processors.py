"""Models the CPU cost of members' work, and the queues for shared cores."""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, field
from typing import Any, Final

from rapid._base.values import public_value
from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Installed, Notify, Output, Reply, Send
from rapid.settings import stretch
from rapid.simulation.arguments import require_duration
from rapid.simulation.engine.population import Population
from rapid.simulation.engine.process import Process
from rapid.simulation.engine.scheduler import Scheduler
from rapid.simulation.errors import ScenarioError

IDLE_TIMEOUT: Final = 60.0
"""A connection closes after this many seconds without a message. Its peer then no longer notices a crash."""
SLICE: Final = 0.001
"""The seconds for which a starting process keeps a core that others wait for."""


@public_value
@dataclass(frozen=True, slots=True, kw_only=True)
class Processors:
    """The CPU cost of members' work, in seconds, and how members share machines.

    A core handles one input at a time, and other inputs wait in order. No member uses two cores at once.

    Raises:
        ScenarioError: A value is out of range; the error names the field.
    """

    received: float = 0.0
    """The cost of receiving a message."""
    sent: float = 0.0
    """The cost of sending a message."""
    connected: float = 0.0
    """The cost of opening a connection. A member connects to a peer with its first message, and again after
    an idle minute."""
    accepted: float = 0.0
    """The cost of accepting a connection."""
    failed: float = 0.0
    """The cost of a broken or refused connection, at the member that opened it."""
    view: float = 0.0
    """The cost of installing a view."""
    view_member: float = 0.0
    """The additional cost for each member of an installed view."""
    cores: int = 1
    """The cores of each machine."""
    members: int | None = None
    """The number of addresses on each machine, in the order of their addition. None means that all addresses
    are on one machine."""
    prompt_timers: bool = False
    """Whether a timer runs before the messages that wait for its member. It does so in a real member, whose
    messages queue inside gRPC. Its timers then reveal little of an overload."""
    connections: int | None = None
    """How many new connections may wait for one member. It closes further ones. None means no limit."""
    started: float = 0.0
    """The cost of starting a member. It is paid in short slices, between which the member handles input.
    While hundreds start on one core, their seed therefore gets only a few turns per second."""
    serial_accept: bool = False
    """Whether new connections wait in a queue of their own, so that messages on open ones overtake them. A
    real seed under load thus serves its first joiners long before it knows of the others."""

    def __post_init__(self) -> None:
        for name, value in asdict(self).items():
            if name not in ("cores", "members", "connections"):
                require_duration(name, value)
            elif (value is None and name == "cores") or (value is not None and value < 1):
                raise ScenarioError(name, f"must be at least 1, got {value}")

    @classmethod
    def measured(cls, *, cores: int = 1, members: int | None = None) -> Processors:
        """Return the costs that ``rapid bench calibrate`` fitted to real members.

        They come from 50, 100 and 200 processes on two cores of an AMD EPYC.
        Members with a core of their own need less, because nobody else uses its caches.
        """
        return cls(
            received=0.21e-3,
            sent=0.21e-3,
            connected=2e-3,
            accepted=2e-3,
            failed=3e-3,
            view=0.67e-3,
            view_member=21e-6,
            cores=cores,
            members=members,
        )


type Step = tuple[float, Callable[..., None], tuple[Any, ...]]
"""One unit of work: its CPU seconds, and the handler and arguments to call afterwards."""


@dataclass(eq=False, slots=True)
class _Machine:
    """The cores of one machine, and the processes that wait for one."""

    idle: int
    waiting: deque[_Load] = field(default_factory=deque)


@dataclass(eq=False, slots=True)
class _Load:
    """The work and the connections of one process."""

    process: Process
    machine: _Machine
    busy: bool = False
    """Whether the process holds a core or is waiting for one."""
    inputs: deque[Step] = field(default_factory=deque)
    backlog: dict[Process, list[Step]] = field(default_factory=dict)
    """The messages of each new connection that waits for an earlier one to be accepted."""
    outputs: deque[Step] = field(default_factory=deque)
    """Pending outputs of inputs already handled. They run before the next input."""
    connections: dict[Endpoint, float] = field(default_factory=dict)
    """The time of the last message to each connected peer."""
    new: set[Endpoint] = field(default_factory=set)
    """The peers that have not yet accepted this process's connection."""
    unaccepted: int = 0
    """The number of new connections from peers that wait among this process's inputs."""


class Machines:
    """Schedules the processes with pending work onto their machines' cores."""

    def __init__(self, processors: Processors, scheduler: Scheduler, population: Population) -> None:
        self.used: float = 0.0
        """The seconds of CPU that all processes have used."""
        self.processors = processors
        """The costs of work that starts from now on. Changing them does not reassign machines."""
        self._scheduler = scheduler
        self._population = population
        self._machines: dict[int, _Machine] = {}
        self._loads: dict[Process, _Load] = {}

    # -- work

    def start(self, process: Process) -> None:
        """Charge a new process for its start."""
        self._work_off(process, self.processors.started)

    def _work_off(self, process: Process, seconds: float) -> None:
        if seconds > 0 and process.alive:
            self._add_input(process, (min(seconds, SLICE), self._work_off, (process, seconds - SLICE)))

    def receive(self, process: Process, sender: Process, handler: Callable[..., None], *args: object) -> bool:
        """Queue a message's handler, to run after its CPU cost. Return False at the connection limit."""
        seconds = self.processors.received + process.host.delay
        new, load = self._load(sender).new, self._load(process)
        if new and process.host.endpoint in new:
            limit = self.processors.connections
            if limit is not None and load.unaccepted >= limit:
                return False
            new.discard(process.host.endpoint)
            seconds += self.processors.accepted
            load.unaccepted += 1
            handler, args = self._accept, (load, handler, args)
            if self.processors.serial_accept and load.unaccepted > 1:
                load.backlog.setdefault(sender, [])
        load.backlog.get(sender, load.inputs).append((seconds, handler, args))
        self._queue(load)
        return True

    def _accept(self, load: _Load, handler: Callable[..., None], args: tuple[object, ...]) -> None:
        load.unaccepted -= 1
        if load.backlog:
            load.inputs += load.backlog.pop(next(iter(load.backlog)))
        handler(*args)

    def fail(self, process: Process, peer: Endpoint, handler: Callable[..., None], *args: object) -> None:
        """Close the connection to a peer, and queue the failure's handler to run after its CPU cost."""
        load = self._load(process)
        load.connections.pop(peer, None)
        load.new.discard(peer)
        self._add_input(process, (self.processors.failed, handler, args))

    def wake(self, process: Process, handler: Callable[..., None], *args: object) -> None:
        """Call the handler of a timer when the process has a core."""
        load = self._load(process)
        (load.inputs.appendleft if self.processors.prompt_timers else load.inputs.append)(
            (0.0, handler, args)
        )
        self._queue(load)

    def carry_out(
        self, process: Process, outputs: list[Output], handler: Callable[[Process, list[Output]], None]
    ) -> None:
        """Call ``handler(process, outputs)`` once the outputs' CPU time has elapsed.

        The call is immediate if they cost nothing and no earlier outputs are pending.
        """
        load = self._load(process)
        seconds = self._cost(load, outputs)
        if not seconds and not load.outputs:
            handler(process, outputs)
            return
        load.outputs.append((seconds, handler, (process, outputs)))
        self._queue(load)

    def _add_input(self, process: Process, step: Step) -> None:
        load = self._load(process)
        load.inputs.append(step)
        self._queue(load)

    # -- cores

    def _queue(self, load: _Load) -> None:
        """Queue a process for a core, unless it already holds or awaits one."""
        if not load.busy:
            load.busy = True
            load.machine.waiting.append(load)
            self._assign(load.machine)

    def _assign(self, machine: _Machine) -> None:
        """Give idle cores to the processes that have waited longest."""
        while machine.idle and machine.waiting:
            machine.idle -= 1
            load = machine.waiting.popleft()
            self._begin(load, (load.outputs or load.inputs).popleft())

    def _begin(self, load: _Load, step: Step) -> None:
        seconds, handler, arguments = step
        self.used += seconds
        self._scheduler.after(seconds, self._complete, load, handler, arguments)

    def _complete(self, load: _Load, handler: Callable[..., None], arguments: tuple[object, ...]) -> None:
        """Finish a unit of work. The process keeps the core for pending outputs, but not for new input."""
        handler(*arguments)
        if not load.process.alive:
            load.inputs.clear()
            load.backlog.clear()
            load.outputs.clear()
        if load.outputs:
            self._begin(load, load.outputs.popleft())
            return
        load.busy = False
        load.machine.idle += 1
        if load.inputs:
            self._queue(load)
        else:
            self._assign(load.machine)

    # -- costs

    def _cost(self, load: _Load, outputs: Iterable[Output]) -> float:
        """Return the seconds that a process needs to carry these outputs out."""
        costs = self.processors
        seconds = 0.0
        for output in outputs:
            if isinstance(output, Send):
                seconds += costs.sent + (costs.connected if self._connect(load, output.to) else 0.0)
            elif isinstance(output, Reply):
                seconds += costs.sent
            elif isinstance(output, Notify) and isinstance(output.event, Installed):
                seconds += costs.view + costs.view_member * output.event.configuration.size
        return seconds

    def _connect(self, load: _Load, peer: Endpoint) -> bool:
        """Record a message to a peer, and return whether it opens a new connection."""
        host = self._population.by_endpoint.get(peer)
        if host is None or host.process is None:
            return False
        now = self._scheduler.now
        last = load.connections.get(peer)
        load.connections[peer] = now
        if last is not None and now - last <= stretch(IDLE_TIMEOUT, load.process.host.settings):
            return False
        load.new.add(peer)
        return True

    def _load(self, process: Process) -> _Load:
        if process not in self._loads:
            members = self.processors.members
            number = 0 if members is None else process.host.index // members
            machine = self._machines.setdefault(number, _Machine(self.processors.cores))
            self._loads[process] = _Load(process, machine)
        return self._loads[process]
