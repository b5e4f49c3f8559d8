"""The methods of a virtual network that inject faults into processes, links and clocks."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextvars import Context
from datetime import datetime
from functools import partial
from math import inf
from signal import SIG_DFL, SIGTERM
from typing import Any, overload, override

from rapid._base.arguments import require_bool, require_number
from rapid._base.concurrency.futures import resolve
from rapid.cluster import Cluster
from rapid.durations import Duration, require_seconds
from rapid.errors import SettingsError
from rapid.settings import Settings
from rapid.testing.engine.process import Process
from rapid.testing.engine.signals import leave_at_sigterm
from rapid.testing.engine.wires import Condition, VirtualHost
from rapid.testing.faults import ActiveFault
from rapid.testing.located import Located
from rapid.testing.network import each_of
from rapid.testing.programs import Program
from rapid.testing.virtual_hosts import Hosts, VirtualHosts


class VirtualFaults(VirtualHosts):
    """The part of :class:`VirtualNetwork` that breaks processes, links and clocks."""

    def __init__(self, settings: Settings | None, seed: int, wall_clock: datetime) -> None:
        super().__init__(settings, seed, wall_clock)
        self._faults: list[ActiveFault] = []
        self._cuts: dict[ActiveFault, Condition] = {}
        self._suspensions: dict[Process, list[ActiveFault]] = {}
        self._rates: dict[VirtualHost, dict[object, float]] = {}

    @property
    def faults(self) -> list[ActiveFault]:
        """All faults so far, random or not, with the times at which they began and ended."""
        return list(self._faults)

    # processes

    @override
    async def crash(self, *members: Located, silent: bool = False) -> ActiveFault:
        """Kill processes. Their tasks stop immediately, and no ``finally`` block runs until the run ends.

        Args:
            silent: Whether the hosts lose power. Otherwise their connections break and new ones are refused.

        Returns:
            The fault. Ending it restarts the programs, and retries until they have joined.
        """
        hosts = self._announce("power off" if silent else "crash", members)
        fault = self._track("crash", hosts, partial(self._revive, hosts))
        for host in hosts:
            self._kill(host, fault, silent=silent)
        await asyncio.sleep(0)  # a process that kills itself ends here
        return fault

    async def stop(self, *members: Located, grace: Duration = 30.0) -> ActiveFault:
        """Send SIGTERM to programs, as a supervisor does, and wait for their processes to end.

        The signal goes to the handler that the program has set with ``loop.add_signal_handler`` or
        ``signal.signal``. The process then ends when the program returns; after an ``app``, its member leaves
        first. A web server shuts down.

        Without a handler, the library hands off the work, halts the program and leaves, so no ``finally``
        block runs. With ``leave_at_sigterm=False``, the process dies instead. A durable member keeps its
        seat.

        Args:
            grace: Seconds after which a process is killed.

        Returns:
            The fault. Ending it restarts the programs. Assert that its ``killed`` is empty.
        """
        require_positive("grace", grace := require_seconds("grace", grace))
        programs = [self._program(self._host(member)) for member in members]
        hosts = self._announce("stop", members)
        fault = self._track("stop", hosts, partial(self._revive, hosts))

        async def stop(host: VirtualHost, program: Program) -> None:
            process = host.process
            try:
                if not process.is_dead:
                    _, late = await asyncio.wait([self._terminate(program, process)], timeout=grace)
                    if late:
                        fault.killed += (self._address(host),)
                        text = f"kill {host.machine.name}, which has not ended in {grace:g} s"
                        self._record(logging.WARNING, text, {})
            finally:
                # The process may have been killed and restarted meanwhile.
                if host.process is process and not self._scheduler.has_ended:
                    self._kill(host, fault, silent=host.is_off)

        await asyncio.gather(*map(stop, hosts, programs, strict=True))
        return fault

    @overload
    async def restart[Launched: Program](self, member: Launched) -> Launched: ...  # type: ignore[overload-overlap]  # the first wins
    @overload
    async def restart(self, member: Located) -> Cluster: ...
    async def restart(self, member: Located) -> Any:
        """Start a member or program again with the same address, arguments, ``app`` and state file.

        Its process is killed first if it still runs. A member that was given no ``seeds`` finds all running
        members, including those that restart with it.

        Returns:
            The new member, or the :class:`Program`.
        """
        program = self._program(host := self._host(member))
        if not host.process.is_dead:
            await self.crash(member)
        self.note(f"restart {host.machine.name}")
        return await program._restart()

    def suspend(self, *members: Located, sleep: bool = False) -> ActiveFault:
        """Stop processes until :meth:`resume` or the end of the fault, as SIGSTOP does. Clocks keep running.

        Args:
            sleep: Whether the whole hosts sleep. Then ``loop.time()`` and all timers stand still, as on
                Linux, while leases and the wall clock advance.
        """
        hosts = self._announce("put to sleep" if sleep else "suspend", members)
        stopped = {host: host.process for host in hosts if not host.process.is_dead}

        def undo() -> None:
            held = {process for process in stopped.values() if self._is_held(process)}
            if free := [host for host, one in stopped.items() if not (one.is_dead or one in held)]:
                self.resume(*map(self._address, free))

        fault = self._track("suspend", hosts, undo)
        for host, process in stopped.items():
            self._suspensions.setdefault(process, []).append(fault)
            process.suspend(sleep=sleep)
            host.is_off |= sleep
        self._wires.changed()
        return fault

    def resume(self, *members: Located) -> None:
        """Resume suspended processes."""
        for host in self._announce("resume", members):
            if not host.process.is_dead:
                host.process.resume()
                host.is_off = False
                self._forget_suspensions(host.process)
        self._wires.changed()

    def block(self, member: Located, seconds: Duration) -> ActiveFault:
        """Block the application's event loop, as ``time.sleep()`` would. The library's thread still runs."""
        require_positive("seconds", seconds := require_seconds("seconds", seconds))
        (host,) = self._announce(f"block for {seconds:g} s the event loop of", [member])
        host.process.block()
        fault = self._track("block", [host], host.process.unblock)
        self._scheduler.call_at(self.now + seconds, fault.end)
        return fault

    # links

    @override
    def partition(self, *sides: Located | Iterable[Located]) -> ActiveFault:
        """Partition the network; see :meth:`Network.partition`."""
        listed = [each_of(side) for side in sides]
        fault = super().partition(*listed)
        self.note("partition " + " | ".join(list_names(map(self._host, side)) for side in listed))
        return fault

    def isolate(self, *members: Located) -> ActiveFault:
        """Cut a group off from all other hosts. Unlike partitions, several such faults can overlap."""
        hosts = self._announce("isolate", members)
        condition = Condition(lambda one, other: (one in hosts) != (other in hosts), {"is_cut": True})
        return self._impose("isolate", hosts, condition, f"isolate {list_names(hosts)}")

    def cut(self, source: Hosts, target: Hosts) -> ActiveFault:
        """Drop the packets of one direction until :meth:`heal` or the end of the fault.

        Here, None stands only for the hosts that exist now.
        """
        sources, targets = self._hosts(source), self._hosts(target)
        self.note(text := f"cut from {list_names(sources)} to {list_names(targets)}")
        named = [*(() if source is None else sources), *(() if target is None else targets)]
        condition = Condition(lambda a, b: a in sources and b in targets and a is not b, {"is_cut": True})
        return self._impose("cut", named, condition, text)

    @override
    def heal(self) -> None:
        """End the partition and all cuts. Latency, bandwidth, loss and connection faults remain."""
        self.note("heal")
        for fault, condition in self._cuts.items():
            if fault.ended == inf:
                fault._expire()
                self._wires.lift(condition)
        self._cuts.clear()
        super().heal()

    def link(
        self,
        source: Hosts = None,
        target: Hosts = None,
        *,
        latency: Duration | tuple[Duration, Duration] | None = None,
        bandwidth: float | None = None,
        loss: float | None = None,
        both: bool = False,
    ) -> ActiveFault:
        """Set the latency, bandwidth or loss in one direction; by default on all current and future links.

        Args:
            latency: Seconds for one way, or a pair (minimum, maximum). Initially 0.2 to 1 ms.
            bandwidth: Bytes per second for each pair of hosts, shared by its connections. Initially ``inf``.
            loss: The fraction of packets that are lost, from 0 to 1. As in TCP, a lost packet is sent again
                after a timeout that doubles from 0.2 s, and holds up the rest of its connection.

        Returns:
            The fault. Ending it restores the values that other calls have set.
        """
        bounds = None if latency is None else _read_latency(latency)
        if bandwidth is not None:
            require_positive("bandwidth", bandwidth)
        if loss is not None:
            require_number("loss", loss)
            if not 0 <= loss <= 1:
                raise SettingsError("loss", f"expected a fraction from 0 to 1, such as 0.05, not {loss!r}")
        require_bool("both", both)
        sources, targets = self._hosts(source), self._hosts(target)
        is_all = source is None and target is None

        def covers(one: VirtualHost, other: VirtualHost) -> bool:
            if is_all or (one in sources and other in targets):
                return not (loss and one is other)  # loopback loses nothing
            return both and other in sources and one in targets

        way = f"between {list_names(sources)} and" if both else f"from {list_names(sources)} to"
        text = "all links" if is_all else f"links {way} {list_names(targets)}"
        self.note(text, latency=latency, bandwidth=bandwidth, loss=loss)
        given = {"latency": bounds, "bandwidth": bandwidth, "loss": loss}
        condition = Condition(covers, {name: value for name, value in given.items() if value is not None})
        named = [*(() if source is None else sources), *(() if target is None else targets)]
        return self._impose("link", named, condition, text)

    # clocks

    def drift(self, member: Located, rate: float) -> ActiveFault:
        """Make a host's clocks and timers run at ``rate`` times the true speed, such as 1.01."""
        require_positive("rate", rate)
        if rate == inf:
            raise SettingsError("rate", "expected a finite number, such as 1.01")
        (host,) = self._announce(f"set to {rate:g} the clock rate of", [member])
        rates = self._rates.setdefault(host, {None: 1.0})
        rates[key := object()] = rate
        host.machine.set_rate(rate)

        def undo() -> None:
            del rates[key]
            self.note(f"end: clock rate {rate:g} of {host.machine.name}")
            host.machine.set_rate(next(reversed(rates.values())))

        return self._track("drift", [host], undo)

    def jump(self, member: Located, seconds: Duration) -> ActiveFault:
        """Set the wall clock of a host ahead, or back with a negative number. Timers are not affected."""
        seconds = require_seconds("seconds", seconds)
        if abs(seconds) == inf:
            raise SettingsError("seconds", "expected a finite number")

        def move(by: float) -> None:
            (host,) = self._announce(f"move by {by:+g} s the wall clock of", [member])
            host.machine.wall_origin_ns += round(by * 1e9)

        move(seconds)
        return self._track("jump", [self._host(member)], partial(move, -seconds))

    def _terminate(self, program: Program, process: Process) -> asyncio.Future[None]:
        """Deliver SIGTERM, and return a future that is done when the process exits or is killed."""
        if (handler := process.handlers.get(SIGTERM, SIG_DFL)) == SIG_DFL:
            task = process.enter().create_task(leave_at_sigterm(process), context=Context())
        else:
            for member in process.list_leavers() if callable(handler) else ():
                member.step_down()
            task = self.spawn(program, program._stop(handler))
        exited: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        task.add_done_callback(self._check_task)
        task.add_done_callback(lambda _: resolve(exited, None))
        process.enter(lambda _: resolve(exited, None))  # a killed process runs no callback of its tasks
        return exited

    def _kill(self, host: VirtualHost, fault: ActiveFault, *, silent: bool) -> None:
        def expire() -> None:
            if not any(self._host(one).process.is_dead for one in fault.hosts):
                fault._expire()

        self._is_killing = True
        with self._test.entered():  # tasks of the test that wait for the member must hear of its end
            host.crash(silent=silent)
        self._is_killing = False
        self._forget_suspensions(host.process)
        host.on_boot.append(expire)

    def _revive(self, hosts: list[VirtualHost]) -> None:
        """Restart the programs of these hosts, except where another crash or stop is still active."""
        lasting = [one for one in self._faults if one.kind in ("crash", "stop") and one.ended == inf]
        for host in hosts:
            if host.process.is_dead and not any(self._address(host) in one.hosts for one in lasting):
                self.note(f"restart {host.machine.name}")
                host.boot()
                if host in self._programs:
                    self._programs[host]._spawn(supervised=True)

    def _is_held(self, process: Process) -> bool:
        return any(fault.ended == inf for fault in self._suspensions.get(process, ()))

    def _forget_suspensions(self, process: Process) -> None:
        for fault in self._suspensions.pop(process, ()):
            if not any(fault in others for others in self._suspensions.values()):
                fault._expire()

    def _impose(self, kind: str, hosts: list[VirtualHost], condition: Condition, text: str) -> ActiveFault:
        is_cut = "is_cut" in condition.attributes

        def undo() -> None:
            self.note(f"end: {text}")
            self._wires.lift(condition)
            self._wires.changed()

        self._wires.impose(condition)
        fault = self._track(kind, hosts, undo)
        if is_cut:
            self._cuts[fault] = condition
            self._wires.changed()
        return fault

    @override
    def _track(self, kind: str, hosts: Iterable[VirtualHost], undo: Callable[[], object]) -> ActiveFault:
        # A `with` block may exit during the final clean-up of the run, when nothing must be undone.
        fault = super()._track(kind, hosts, lambda: self._scheduler.has_ended or undo())
        self._faults.append(fault)
        return fault

    @override
    def _read_clock(self) -> float:
        return self.now

    @override
    def _end_partition(self) -> None:
        self.note("end: partition")
        super()._end_partition()

    def _announce(self, fault: str, members: Iterable[Located]) -> list[VirtualHost]:
        if not (hosts := [self._host(member) for member in members]):
            raise SettingsError("members", "none given; name at least one member or address")
        self.note(f"{fault} {list_names(hosts)}")
        return hosts


def list_names(hosts: Iterable[VirtualHost]) -> str:
    return ",".join(host.machine.name for host in hosts)


def _read_latency(latency: Duration | tuple[Duration, Duration]) -> tuple[float, float]:
    given = latency if isinstance(latency, tuple | list) else (latency, latency)
    bounds = [require_seconds("latency", bound) for bound in given]
    if len(bounds) != 2 or not 0 <= bounds[0] <= bounds[1] < inf:
        raise SettingsError(
            "latency", f"expected at least 0 seconds, or a pair (minimum, maximum), got {latency!r}"
        )
    return bounds[0], bounds[1]


def require_positive(name: str, value: float) -> None:
    """Raise :class:`SettingsError` unless an argument is a number above 0."""
    require_number(name, value)
    if not value > 0:
        raise SettingsError(name, f"expected a number above 0, not {value!r}")
