"""A network of real members in virtual time."""

from __future__ import annotations

import asyncio
import logging
import sys
import tempfile
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import ExitStack
from contextvars import Context
from datetime import UTC, datetime, timedelta
from math import inf
from pathlib import Path
from random import Random
from typing import Any, NoReturn, TypeVar

from rapid.arguments import require_callable, require_number, require_whole
from rapid.cluster import Cluster
from rapid.durations import Duration, require_seconds
from rapid.errors import SettingsError, StateError
from rapid.overlay.member import Endpoint
from rapid.runtime.environment import current, environment
from rapid.settings import Settings
from rapid.testing.engine.process import Machine, Process
from rapid.testing.engine.runner import run_to_end
from rapid.testing.engine.scheduler import Scheduler
from rapid.testing.engine.timeline import Entry, Timeline
from rapid.testing.engine.wires import Host, Wires
from rapid.testing.network import Located, Network, each_of

Result = TypeVar("Result")
App = Callable[[Cluster], Awaitable[object]]
Hosts = Located | Iterable[Located] | None

START = datetime(2030, 1, 1, tzinfo=UTC)
SHOWN = 200
"""The most lines of the timeline that a failure prints."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class VirtualNetwork(Network):
    """Runs real members and your asyncio code on a virtual clock. One seed gives one run, in any process.

    Each address is a host with its own clocks and one process. A member, the blocks entered on it, its
    ``app`` and the tasks of :meth:`spawn` belong to that process, and share its faults. No fault touches the
    function that :meth:`run` runs. Use the methods within that function; in pytest, see :func:`virtual`.

    Args:
        settings: The default settings of its members; :meth:`rapid.Settings.lan` unless given.
        seed: Decides the addresses, identities, delays, :attr:`random` and the module ``random``.
        wall_clock: What all wall clocks read at the start.
        eager: Whether the application's tasks start eagerly. Needs Python 3.12.
        time_limit: Virtual seconds after which the run fails, because members never run out of timers.
    """

    def __init__(
        self,
        settings: Settings | None = None,
        *,
        seed: int = 0,
        wall_clock: datetime = START,
        eager: bool = False,
        time_limit: Duration = 3600.0,
    ) -> None:
        super().__init__(Settings.lan() if settings is None else settings)
        require_whole("seed", seed, 0)
        _require_positive("time_limit", time_limit := require_seconds("time_limit", time_limit))
        if not isinstance(wall_clock, datetime) or wall_clock.utcoffset() is None:
            raise SettingsError("wall_clock", f"expected a datetime with a time zone, not {wall_clock!r}")
        if eager and sys.version_info < (3, 12):
            raise SettingsError("eager", "eager tasks need Python 3.12 or later")
        self.seed: int = seed
        """The seed of this run."""
        self.random: Random = Random(f"test {seed}")
        """Random numbers for your test, such as when to crash which member."""
        self._eager, self._time_limit = eager, time_limit
        self._scheduler, self._timeline = Scheduler(), Timeline()
        epoch_ns = (wall_clock - _EPOCH) // timedelta(microseconds=1) * 1000
        self._wires = self._switch = Wires(
            self._scheduler, Random(f"network {seed}"), epoch_ns, self._timeline.trace
        )
        self._test = self._wires.start_process(Machine(self._scheduler, "test", epoch_ns))
        self._arguments: dict[Host, dict[str, Any]] = {}
        self._files = ExitStack()
        self._folder: Path | None = None
        self._has_run = self._is_killing = False

    def __enter__(self) -> NoReturn:
        raise StateError("a virtual network has its own event loop: call network.run(main)")

    async def __aenter__(self) -> NoReturn:
        self.__enter__()

    def run(self, main: Callable[[VirtualNetwork], Awaitable[Result]]) -> Result:
        """Run ``main(network)`` to its end, kill all processes, and return its result. Call this once.

        An exception of ``main``, of an ``app``, or one that no task handles ends the run. It is raised with
        the seed and the timeline as a note.

        Raises:
            LeftSimulation: Some code used a thread, a socket, a process or a signal.
            WaitTimeout: ``main`` has not returned within ``time_limit``, or waits for what cannot happen.
        """
        __tracebackhide__ = True
        require_callable("main", main, "an async function that takes the network")
        if self._has_run:
            raise StateError("a virtual network runs once; create a new one")
        self._has_run = True
        try:
            with self._files:
                return run_to_end(
                    lambda: main(self),
                    self._test,
                    self._wires.processes,
                    seed=self.seed,
                    eager=self._eager,
                    time_limit=self._time_limit,
                    record=self._record,
                )
        except BaseException as error:
            lines = self._timeline.format(self._names(), SHOWN)
            error.add_note(f"in virtual time, with seed {self.seed}, at {self.now:.3f} s:\n{lines}")
            raise
        finally:
            self._closed = True
            self._wires.close()

    # members and their code

    def address(self) -> str:
        """Return the address of a new host, as ``host:port``. Any member that listens there runs on it."""
        self._require_running()
        return super().address()

    async def add(
        self,
        listen: str | Endpoint | None = None,
        *,
        app: App | None = None,
        durable: bool = False,
        **options: Any,
    ) -> Cluster:
        """Start a member that joins the others, and return it.

        Args:
            listen: Its address; by default a new one.
            app: Your program: ``app(cluster)`` runs in the member's process once it has joined.
            durable: Whether it gets a ``state`` file, which lasts until the end of the run.
            options: Further arguments of :class:`rapid.Cluster`.
        """
        if app is not None:
            require_callable("app", app, "an async function that takes the cluster")
        listen = self.address() if listen is None else listen
        host = self._host(listen)
        if durable:
            self._folder = self._folder or Path(self._files.enter_context(tempfile.TemporaryDirectory()))
            options.setdefault("state", self._folder / host.machine.name)
        self._arguments[host] = {"listen": listen, "app": app, **options}
        cluster = await super().add(listen, **options)
        if app is not None:
            self.spawn(cluster, _call(app, cluster)).add_done_callback(self._check_app)
        return cluster

    async def restart(self, member: Located) -> Cluster:
        """Start a member again with the same address, arguments, ``app`` and state file, and return it.

        Its process is killed first if it still runs.
        """
        host = self._host(member)
        if host not in self._arguments:
            raise SettingsError("member", f"{member} was not started by add() or start(); use spawn()")
        if not host.process.is_dead:
            await self.crash(member)
        self.note(f"restart {host.machine.name}")
        return await self.add(**self._arguments[host])

    def spawn(self, member: Located, coroutine: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Run a coroutine in the process of a member or address, and return its task.

        A crash ends the task without another step; it then counts as cancelled. After a crash this starts a
        new process. The task begins without the caller's context variables.
        """
        if not asyncio.iscoroutine(coroutine):
            raise SettingsError(
                "coroutine", f"expected a coroutine, as in spawn(a, work()), not {coroutine!r}"
            )
        context = Context()  # the caller's variables, such as its lease, belong to another process
        context.run(current.set, self._host(member).boot())
        return asyncio.create_task(coroutine, context=context)

    # faults of processes

    async def crash(self, *members: Located, silent: bool = False) -> None:
        """Kill processes: their tasks take no further step, and run no ``finally`` before the run has ended.

        Args:
            members: The members or addresses.
            silent: Whether the hosts lose power. Otherwise their connections break and their ports refuse.
        """
        for host in self._announce("power off" if silent else "crash", members):
            self._is_killing = True
            with self._test.entered():  # tasks of the test that wait for the member must hear of its end
                host.crash(silent=silent)
            self._is_killing = False
        await asyncio.sleep(0)  # a process that kills itself ends here

    def suspend(self, *members: Located, sleep: bool = False) -> None:
        """Stop processes until :meth:`resume`, as SIGSTOP does. Their clocks go on.

        Args:
            members: The members or addresses.
            sleep: Whether the whole hosts sleep. Then ``loop.time()`` and all timers stand still, as on
                Linux, while leases and the wall clock go on.
        """
        for host in self._announce("put to sleep" if sleep else "suspend", members):
            if not host.process.is_dead:
                host.process.suspend(sleep=sleep)
                host.is_off |= sleep
        self._wires.changed()

    def resume(self, *members: Located) -> None:
        """Let suspended processes go on."""
        for host in self._announce("resume", members):
            if not host.process.is_dead:
                host.process.resume()
                host.is_off = False
        self._wires.changed()

    def block(self, member: Located, seconds: Duration) -> None:
        """Block the application's event loop, as ``time.sleep()`` would. The library's thread goes on."""
        _require_positive("seconds", seconds := require_seconds("seconds", seconds))
        (host,) = self._announce(f"block for {seconds:g} s the event loop of", [member])
        host.process.block(seconds)

    # faults of links

    def partition(self, *sides: Located | Iterable[Located]) -> None:
        """Let members reach only those on their own side; see :meth:`Network.partition`."""
        listed = [each_of(side) for side in sides]
        super().partition(*listed)
        self.note("partition " + " | ".join(_listed(map(self._host, side)) for side in listed))

    def cut(self, source: Hosts, target: Hosts) -> None:
        """Drop the packets of one direction until :meth:`heal`.

        Args:
            source: A member, an address, a list of these, or None for all present hosts.
            target: The same.
        """
        sources, targets = self._hosts(source), self._hosts(target)
        self.note(f"cut from {_listed(sources)} to {_listed(targets)}")
        for one in sources:
            for other in targets:
                self._wires.link(one, other).is_cut = one is not other
        self._wires.changed()

    def heal(self) -> None:
        """End the partition and all cuts. Latency and bandwidth stay."""
        self.note("heal")
        for link in self._wires.links.values():
            link.is_cut = False
        super().heal()

    def link(
        self,
        source: Hosts = None,
        target: Hosts = None,
        *,
        latency: Duration | tuple[Duration, Duration] | None = None,
        bandwidth: float | None = None,
    ) -> None:
        """Set the latency or the bandwidth of one direction; without hosts, of all links, also later ones.

        Args:
            source: A member, an address, a list of these, or None for all hosts.
            target: The same.
            latency: Seconds for one way, or the least and the most. At first 0.2 to 1 ms.
            bandwidth: Bytes per second for each pair of hosts, shared by its connections. At first ``inf``.
        """
        bounds = None if latency is None else _read_latency(latency)
        if bandwidth is not None:
            _require_positive("bandwidth", bandwidth)
        sources, targets = self._hosts(source), self._hosts(target)
        links = [self._wires.link(one, other) for one in sources for other in targets]
        is_all = source is None and target is None
        for link in [*links, self._wires.default] if is_all else links:
            link.latency, link.bandwidth = bounds or link.latency, bandwidth or link.bandwidth
        which = "all links" if is_all else f"links from {_listed(sources)} to {_listed(targets)}"
        self.note(which, latency=latency, bandwidth=bandwidth)

    # clocks

    @property
    def now(self) -> float:
        """The true time, in seconds since the run began. It is the same in all processes."""
        return self._scheduler.now

    def wall_clock(self, member: Located | None = None) -> datetime:
        """Return the wall clock of a host, by default of the calling code, in place of ``datetime.now()``."""
        machine = self._caller().machine if member is None else self._host(member).machine
        return _EPOCH + timedelta(microseconds=machine.wall_clock_ns() // 1000)

    def drift(self, member: Located, rate: float) -> None:
        """Let all clocks and timers of a host advance ``rate`` seconds in each true second, such as 1.01."""
        _require_positive("rate", rate)
        if rate == inf:
            raise SettingsError("rate", "expected a finite number, such as 1.01")
        (host,) = self._announce(f"set to {rate:g} the clock rate of", [member])
        host.machine.set_rate(rate)

    def jump(self, member: Located, seconds: Duration) -> None:
        """Set the wall clock of a host ahead, or back with a negative number. Timers are not affected."""
        seconds = require_seconds("seconds", seconds)
        if abs(seconds) == inf:
            raise SettingsError("seconds", "expected a finite number")
        (host,) = self._announce(f"move by {seconds:+g} s the wall clock of", [member])
        host.machine.wall_origin_ns += round(seconds * 1e9)

    async def until(
        self,
        condition: Callable[[], Result],
        timeout: Duration | None = 120.0,  # noqa: ASYNC109 - the error describes the members
    ) -> Result:
        """Wait until ``condition()`` returns a true value, for at most ``timeout`` virtual seconds."""
        return await super().until(condition, timeout)

    # what happened

    def note(self, text: str, **fields: object) -> None:
        """Add a line to the timeline, under the name of the calling code's host."""
        self._record(logging.INFO, text, fields)

    def name(self, member: Located) -> str:
        """Return what the timeline calls the host of a member: ``m1``, ``m2`` and so on."""
        return self._host(member).machine.name

    def timeline(self) -> str:
        """Return the faults, notes and log events so far, one a line, with the true time and the host."""
        return self._timeline.format(self._names())

    @property
    def events(self) -> list[Entry]:
        """The lines of the timeline, each with ``time``, ``who``, ``event``, ``fields`` and ``level``."""
        return list(self._timeline.entries)

    @property
    def digest(self) -> str:
        """A hash of the timeline and of the time and size of each frame. Equal runs have equal ones."""
        return self._timeline.digest()

    def _record(self, level: int, event: str, fields: dict[str, Any]) -> bool:
        """Add an event of this run to the timeline. Return False for those of a killed process."""
        if environment().is_virtual:
            if self._scheduler.has_ended or self._is_killing:
                return False
            if level >= logging.INFO:
                self._timeline.add(Entry(self.now, self._caller().machine.name, event, fields, level))
        return True

    def _check_app(self, task: asyncio.Task[object]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._scheduler.fail(error)

    def _announce(self, fault: str, members: Iterable[Located]) -> list[Host]:
        if not (hosts := [self._host(member) for member in members]):
            raise SettingsError("members", "none given; name at least one member or address")
        self.note(f"{fault} {_listed(hosts)}")
        return hosts

    def _host(self, member: Located) -> Host:
        if not self._has_run:
            self._require_running()
        host: Host = super()._host(member)
        return host

    def _hosts(self, hosts: Hosts) -> list[Host]:
        return list(self._wires.hosts.values() if hosts is None else map(self._host, each_of(hosts)))

    def _caller(self) -> Process:
        process = environment()
        return process if isinstance(process, Process) else self._test

    def _names(self) -> dict[str, str]:
        return {address: host.machine.name for address, host in self._wires.hosts.items()}

    def _require_running(self) -> None:
        if self._caller().scheduler is not self._scheduler or not environment().is_virtual:
            raise StateError("a virtual network is used within the function that network.run(main) runs")


async def _call(app: App, cluster: Cluster) -> None:
    await app(cluster)


def _listed(hosts: Iterable[Host]) -> str:
    return ",".join(host.machine.name for host in hosts)


def _read_latency(latency: Duration | tuple[Duration, Duration]) -> tuple[float, float]:
    given = latency if isinstance(latency, tuple | list) else (latency, latency)
    bounds = [require_seconds("latency", bound) for bound in given]
    if len(bounds) != 2 or not 0 <= bounds[0] <= bounds[1] < inf:
        raise SettingsError("latency", f"expected seconds from 0, or (least, most), not {latency!r}")
    return bounds[0], bounds[1]


def _require_positive(name: str, value: float) -> None:
    require_number(name, value)
    if not value > 0:
        raise SettingsError(name, f"expected a number above 0, not {value!r}")
