"""A network of real members in virtual time."""

from __future__ import annotations

import asyncio
import logging
import re
import sys
import tempfile
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import ExitStack
from contextvars import Context
from datetime import UTC, datetime, timedelta
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from typing import Any, NoReturn, TypeVar, overload

from rapid.arguments import require_bool, require_callable, require_number, require_whole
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
from rapid.testing.engine.wires import Condition, Host, Wires
from rapid.testing.faults import ActiveFault, Fault
from rapid.testing.nemesis import Kinds, Nemesis, read_kinds
from rapid.testing.network import PORT, Located, Network, each_of
from rapid.testing.programs import App, MemberProgram, Program
from rapid.testing.recovery import await_health
from rapid.testing.remote import Remote
from rapid.testing.shrinking import Attempt, shrink_failure
from rapid.testing.web_server import Application, WebServer
from rapid.views.status import MemberStatus

Result = TypeVar("Result")
Launched = TypeVar("Launched", bound=Program)
Hosts = Located | Iterable[Located] | None

START = datetime(2030, 1, 1, tzinfo=UTC)
SHOWN = 200
"""The most lines of the timeline that a failure prints."""
STEADY = 3
"""Probe intervals for which a cluster must stay whole to count as recovered."""
MOST_FAULTS = 100
"""The most random faults in a second."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class VirtualNetwork(Network):
    """Runs real members and your asyncio code on a virtual clock. One seed gives one run, in any process.

    Each address is a host with its own clocks and one process. A member, the blocks entered on it, its
    ``app`` and the tasks of :meth:`spawn` belong to that process, and share its faults. No fault touches the
    function that :meth:`run` runs. Use the methods within that function; in pytest, see :func:`virtual`.

    Wherever a method takes a member, it also takes its address, or its name in the timeline.

    Args:
        settings: The default settings of its members; :meth:`rapid.Settings.lan` unless given.
        seed: Decides the addresses, identities, delays, :attr:`random` and the module ``random``.
        wall_clock: What all wall clocks read at the start.
        eager: Whether the application's tasks start eagerly. Needs Python 3.12.
        time_limit: Virtual seconds after which the run fails, because members never run out of timers.
        strict: Whether an exception of a job, shard, handler or subscriber fails the run. The library itself
            logs it and goes on.
        inline_threads: Whether a function for ``asyncio.to_thread()``, an executor or AnyIO's threads, such
            as a ``def`` endpoint, is called on the event loop. It takes no time, and no fault interrupts it.
        shrink: Whether a run that fails under :meth:`inject_faults` is repeated with fewer faults.
    """

    def __init__(
        self,
        settings: Settings | None = None,
        *,
        seed: int = 0,
        wall_clock: datetime = START,
        eager: bool = False,
        time_limit: Duration = 3600.0,
        strict: bool = False,
        inline_threads: bool = False,
        shrink: bool = True,
    ) -> None:
        super().__init__(Settings.lan() if settings is None else settings)
        require_whole("seed", seed, 0)
        _require_positive("time_limit", time_limit := require_seconds("time_limit", time_limit))
        if not isinstance(wall_clock, datetime) or wall_clock.utcoffset() is None:
            raise SettingsError("wall_clock", f"expected a datetime with a time zone, not {wall_clock!r}")
        if eager and sys.version_info < (3, 12):
            raise SettingsError("eager", "eager tasks need Python 3.12 or later")
        flags = {"strict": strict, "inline_threads": inline_threads, "shrink": shrink}
        for name, flag in flags.items():
            require_bool(name, flag)
        self._create_twin = partial(
            type(self),
            settings,
            seed=seed,
            wall_clock=wall_clock,
            eager=eager,
            time_limit=time_limit,
            **flags,
        )
        self.seed: int = seed
        """The seed of this run."""
        self.random: Random = Random(f"test {seed}")
        """Random numbers for your test, such as when to crash which member."""
        self._eager, self._time_limit = eager, time_limit
        self._is_strict, self._shrinks = strict, shrink
        self._scheduler, self._timeline = Scheduler(), Timeline()
        self._scheduler.runs_inline = inline_threads
        epoch_ns = (wall_clock - _EPOCH) // timedelta(microseconds=1) * 1000
        self._wires = self._switch = Wires(
            self._scheduler, Random(f"network {seed}"), epoch_ns, self._timeline.trace
        )
        self._test = self._wires.start_process(Machine(self._scheduler, "test", epoch_ns))
        self._programs: dict[Host, Program] = {}
        self._faults: list[ActiveFault] = []
        self._cuts: dict[ActiveFault, Condition] = {}
        self._suspensions: dict[Process, list[ActiveFault]] = {}
        self._rates: dict[Host, dict[object, float]] = {}
        self._nemeses: list[Nemesis] = []
        self._replay: list[list[Fault]] | None = None
        """While a failure is shrunk, the faults for each call of :meth:`inject_faults`."""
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
        the seed and the timeline as a note. After :meth:`inject_faults`, ``main`` first runs again on new
        networks with fewer faults, and the exception is that of the run with the fewest.

        Raises:
            LeftSimulation: Some code used a thread, a socket, a process or a signal.
            WaitTimeout: ``main`` has not returned within ``time_limit``, or waits for what cannot happen.
        """
        __tracebackhide__ = True
        require_callable("main", main, "an async function that takes the network")
        if self._has_run:
            raise StateError("a virtual network runs once; create a new one")
        try:
            return self._run_once(main)
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:  # pytest.fail() raises no Exception
            if not (self._shrinks and any(nemesis.struck for nemesis in self._nemeses)):
                raise
            first = self._summarize(error)
        raise shrink_failure(first, partial(self._repeat, main), self.seed)

    def _run_once(self, main: Callable[[VirtualNetwork], Awaitable[Result]]) -> Result:
        __tracebackhide__ = True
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
            lines = self._timeline.summarize(self._names(), SHOWN)
            error.add_note(f"in virtual time, with seed {self.seed}, at {self.now:.3f} s:\n{lines}")
            raise
        finally:
            self._closed = True
            self._wires.close()

    def _repeat(
        self, main: Callable[[VirtualNetwork], Awaitable[object]], faults: list[list[Fault]]
    ) -> Attempt:
        """Run ``main`` on a new network of this seed, with these faults for its calls of inject_faults()."""
        twin = self._create_twin()
        twin._replay = faults
        try:
            twin._run_once(main)
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            return twin._summarize(error)
        return twin._summarize(None)

    def _summarize(self, error: BaseException | None) -> Attempt:
        has_risked_quorum = any(nemesis.has_risked_quorum for nemesis in self._nemeses)
        return Attempt(error, self.digest, [nemesis.struck for nemesis in self._nemeses], has_risked_quorum)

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
            options.setdefault("state", self._locate_state(host))
        program = self._programs[host] = MemberProgram(self, listen, app, options)
        return await program.start([cluster.endpoint for cluster in self.members])

    def launch(self, main: Callable[[str], Awaitable[object]], listen: str | None = None) -> Program:
        """Run a program that creates its own member, in a way that lets faults restart it.

        Args:
            main: Your program. ``main(address)`` runs in the host's process at each start, and its member
                listens on that address. Its exception fails the run, and :meth:`stop` cancels it.
            listen: An address of :meth:`address`; by default a new one.
        """
        require_callable("main", main, "an async function that takes its address")
        return self._install(Program(self, self._address(self._host(listen or self.address())), main))

    async def serve(
        self,
        count: int,
        create_app: Callable[[Callable[..., Cluster]], Application],
        *,
        durable: bool = False,
        **options: Any,
    ) -> tuple[WebServer, ...]:
        """Start replicas of an ASGI application, and return them once the lifespan of each has started.

        Args:
            count: The number of replicas.
            create_app: Returns the application, at each start of a replica. Its argument is a function that
                creates the replica's :class:`rapid.Cluster`, with all replicas as its seeds.
            durable: Whether each member gets a ``state`` file.
            options: Further arguments of :class:`rapid.Cluster`.
        """
        require_whole("count", count, 1)
        require_callable("create_app", create_app, "a function that takes the function for its member")
        addresses, servers = [self.address() for _ in range(count)], []
        for address in addresses:
            state = self._locate_state(self._host(address)) if durable else None
            given = {"seeds": addresses, "settings": self.settings, "state": state, **options}
            create = partial(create_app, partial(Cluster, address, **given))
            servers.append(self._install(WebServer(self, address, create)))
        await await_health(self, addresses, 120.0, "the replicas have not started")
        return tuple(servers)

    def remote(self, target: object) -> Any:
        """Put a fake database or service on a host of its own, and return a client with async methods.

        Each call crosses the caller's links, so a partition holds a write back, and the write arrives after
        the repair although its caller was cancelled meanwhile. Only a fencing token stops such a write. The
        calls of one process arrive in order. Arguments and results are copied, and exceptions reach the
        caller; an ``AssertionError`` also fails the run. Random faults spare the host itself.

        Args:
            target: An object with plain or async methods.
        """
        self._require_running()
        return Remote(target, self._wires.add_host(type(target).__name__))

    @overload
    async def restart(self, member: Launched) -> Launched: ...  # type: ignore[overload-overlap]  # the first wins
    @overload
    async def restart(self, member: Located) -> Cluster: ...
    async def restart(self, member: Located) -> Any:
        """Start a member or program again with the same address, arguments, ``app`` and state file.

        Its process is killed first if it still runs. A member that was given no ``seeds`` finds all running
        members, also those that restart with it.

        Returns:
            The new member, or the :class:`Program`.
        """
        program = self._program(host := self._host(member))
        if not host.process.is_dead:
            await self.crash(member)
        self.note(f"restart {host.machine.name}")
        return await program._restart()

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

    async def crash(self, *members: Located, silent: bool = False) -> ActiveFault:
        """Kill processes: their tasks take no further step, and run no ``finally`` before the run has ended.

        Args:
            members: The members or addresses.
            silent: Whether the hosts lose power. Otherwise their connections break and their ports refuse.

        Returns:
            The fault. Its end starts the programs again, as often as they fail to join.
        """
        hosts = self._announce("power off" if silent else "crash", members)
        fault = self._track("crash", hosts, partial(self._revive, hosts))
        for host in hosts:
            self._kill(host, fault, silent=silent)
        await asyncio.sleep(0)  # a process that kills itself ends here
        return fault

    async def stop(self, *members: Located, grace: Duration = 30.0) -> ActiveFault:
        """End programs in good order, as a deployment does with SIGTERM, and wait for their processes to end.

        An ``app`` or a launched program is cancelled, and a web server shuts down. The member then hands its
        work off and leaves, unless it is durable.

        Args:
            members: The members or programs.
            grace: Seconds after which a process is killed.

        Returns:
            The fault. Its end starts the programs again.
        """
        _require_positive("grace", grace := require_seconds("grace", grace))
        programs = [self._program(self._host(member)) for member in members]
        hosts = self._announce("stop", members)
        fault = self._track("stop", hosts, partial(self._revive, hosts))

        async def stop(host: Host, program: Program) -> None:
            if not (process := host.process).is_dead:
                _, late = await asyncio.wait([self.spawn(program, program._stop())], timeout=grace)
                if late:
                    self.note(f"kill {host.machine.name}, which has not ended in {grace:g} s")
            if host.process is process:  # otherwise it was killed and restarted meanwhile
                self._kill(host, fault, silent=host.is_off)

        await asyncio.gather(*map(stop, hosts, programs))
        return fault

    def suspend(self, *members: Located, sleep: bool = False) -> ActiveFault:
        """Stop processes until :meth:`resume` or the end of the fault, as SIGSTOP does. Their clocks go on.

        Args:
            members: The members or addresses.
            sleep: Whether the whole hosts sleep. Then ``loop.time()`` and all timers stand still, as on
                Linux, while leases and the wall clock go on.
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
        """Let suspended processes go on."""
        for host in self._announce("resume", members):
            if not host.process.is_dead:
                host.process.resume()
                host.is_off = False
                self._forget_suspensions(host.process)
        self._wires.changed()

    def block(self, member: Located, seconds: Duration) -> ActiveFault:
        """Block the application's event loop, as ``time.sleep()`` would. The library's thread goes on."""
        _require_positive("seconds", seconds := require_seconds("seconds", seconds))
        (host,) = self._announce(f"block for {seconds:g} s the event loop of", [member])
        host.process.block()
        fault = self._track("block", [host], host.process.unblock)
        self._scheduler.call_at(self.now + seconds, fault.end)
        return fault

    # faults of links

    def partition(self, *sides: Located | Iterable[Located]) -> ActiveFault:
        """Let members reach only those on their own side; see :meth:`Network.partition`."""
        listed = [each_of(side) for side in sides]
        fault = super().partition(*listed)
        self.note("partition " + " | ".join(_listed(map(self._host, side)) for side in listed))
        return fault

    def isolate(self, *members: Located) -> ActiveFault:
        """Cut a group off from all other hosts. Unlike partitions, several such faults can overlap."""
        hosts = self._announce("isolate", members)
        condition = Condition(lambda one, other: (one in hosts) != (other in hosts), {"is_cut": True})
        return self._impose("isolate", hosts, condition, f"isolate {_listed(hosts)}")

    def cut(self, source: Hosts, target: Hosts) -> ActiveFault:
        """Drop the packets of one direction until :meth:`heal` or the end of the fault.

        Args:
            source: A member, an address, a list of these, or None for all present hosts.
            target: The same.
        """
        sources, targets = self._hosts(source), self._hosts(target)
        self.note(text := f"cut from {_listed(sources)} to {_listed(targets)}")
        named = [*(() if source is None else sources), *(() if target is None else targets)]
        condition = Condition(lambda a, b: a in sources and b in targets and a is not b, {"is_cut": True})
        return self._impose("cut", named, condition, text)

    def heal(self) -> None:
        """End the partition and all cuts. Latency, bandwidth and loss stay."""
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
        """Set the latency, bandwidth or loss of one direction; without hosts, of all links, also later ones.

        Args:
            source: A member, an address, a list of these, or None for all hosts.
            target: The same.
            latency: Seconds for one way, or the least and the most. At first 0.2 to 1 ms.
            bandwidth: Bytes per second for each pair of hosts, shared by its connections. At first ``inf``.
            loss: The fraction of packets that are lost, from 0 to 1. As in TCP, a lost packet is sent again
                after a timeout that doubles from 0.2 s, and holds up the rest of its connection.
            both: Whether the opposite direction gets the same.

        Returns:
            The fault. After its end the links are as the other calls have set them.
        """
        bounds = None if latency is None else _read_latency(latency)
        if bandwidth is not None:
            _require_positive("bandwidth", bandwidth)
        if loss is not None:
            require_number("loss", loss)
            if not 0 <= loss <= 1:
                raise SettingsError("loss", f"expected a fraction from 0 to 1, such as 0.05, not {loss!r}")
        require_bool("both", both)
        sources, targets = self._hosts(source), self._hosts(target)
        is_all = source is None and target is None

        def covers(one: Host, other: Host) -> bool:
            if is_all or (one in sources and other in targets):
                return not (loss and one is other)  # loopback loses nothing
            return both and other in sources and one in targets

        way = f"between {_listed(sources)} and" if both else f"from {_listed(sources)} to"
        text = "all links" if is_all else f"links {way} {_listed(targets)}"
        self.note(text, latency=latency, bandwidth=bandwidth, loss=loss)
        given = {"latency": bounds, "bandwidth": bandwidth, "loss": loss}
        condition = Condition(covers, {name: value for name, value in given.items() if value is not None})
        named = [*(() if source is None else sources), *(() if target is None else targets)]
        return self._impose("link", named, condition, text)

    # random faults

    async def inject_faults(
        self,
        seconds: Duration,
        *,
        kinds: Kinds | None = None,
        intensity: float = 2.0,
        longest: Duration = 20.0,
        keep_quorum: bool = True,
        members: Iterable[Located] | None = None,
        faults: Iterable[Fault] | None = None,
        recovery: Duration = 120.0,
    ) -> list[Fault]:
        """Inject random, overlapping faults for a time, end them all, and wait for the recovery.

        Run the test's load in a task meanwhile. If the run fails, then or later, its report lists the fewest
        of these faults with which it still fails.

        Args:
            seconds: How long faults go on.
            kinds: Some of ``"crash"``, ``"power_off"``, ``"restart"`` (in good order), ``"suspend"``,
                ``"sleep"``, ``"block"``, ``"partition"``, ``"cut"``, ``"loss"``, ``"slow"``, ``"drift"`` and
                ``"jump"``; by default all. A mapping gives each a weight. A kind of your own is an async
                function of the victim's address and the fault's seconds.
            intensity: How many faults are in effect at once on average, unless the quorum forbids them.
            longest: The most seconds that a fault lasts. Short faults are more frequent.
            keep_quorum: Whether a majority of the voters always stays healthy, and no member starts while
                it is cut off. Without it the cluster may stop, or be replaced by a new one.
            members: The possible victims; by default all that were added, launched or served and still run.
            faults: The faults to inject, in place of random ones.
            recovery: Seconds after the last fault within which the victims must be ready, in one view of the
                running members, and then stay so for three probe intervals. With 0 the call does not wait.

        Returns:
            The faults that struck.

        Raises:
            WaitTimeout: The cluster has not recovered by itself.
        """
        self._require_running()
        seconds, longest = require_seconds("seconds", seconds), require_seconds("longest", longest)
        for name, value in {"seconds": seconds, "intensity": intensity, "longest": longest}.items():
            _require_positive(name, value)
            if value == inf:
                raise SettingsError(name, "expected a finite number")
        if 3 * intensity / longest > MOST_FAULTS:
            raise SettingsError("intensity", f"it means over {MOST_FAULTS} faults a second; lower it")
        if not (recovery := require_seconds("recovery", recovery)) >= 0:
            raise SettingsError("recovery", f"expected seconds from 0, not {recovery!r}")
        require_bool("keep_quorum", keep_quorum)
        weights, own = read_kinds(kinds)
        if members is None:
            members = [one for host, one in self._programs.items() if self._is_running(host)]
        if not (targets := [self.name(one) for one in each_of(members)]):
            raise SettingsError("members", "there is none; start them with start(), launch() or serve()")
        call = len(self._nemeses)
        self._nemeses.append(nemesis := Nemesis(self, seconds, targets, own, keeps_quorum=keep_quorum))
        if self._replay is not None:
            faults = self._replay[call] if call < len(self._replay) else ()
        if faults is None:
            nemesis.plan_at_random(Random(f"faults {self.seed} {call}"), weights, intensity, longest)
        else:
            nemesis.plan(faults)
        await nemesis.run()
        self.note("all faults have ended")
        if recovery:
            await await_health(self, targets, recovery, "the cluster has not recovered", steady=STEADY)
        return nemesis.struck

    @property
    def faults(self) -> list[ActiveFault]:
        """All faults so far, random or not, with the times at which they began and ended."""
        return list(self._faults)

    # clocks

    @property
    def now(self) -> float:
        """The true time, in seconds since the run began. It is the same in all processes."""
        return self._scheduler.now

    def wall_clock(self, member: Located | None = None) -> datetime:
        """Return the wall clock of a host, by default of the calling code, in place of ``datetime.now()``."""
        machine = self._caller().machine if member is None else self._host(member).machine
        return _EPOCH + timedelta(microseconds=machine.wall_clock_ns() // 1000)

    def drift(self, member: Located, rate: float) -> ActiveFault:
        """Let all clocks and timers of a host advance ``rate`` seconds in each true second, such as 1.01."""
        _require_positive("rate", rate)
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

    def status(self, member: Located) -> MemberStatus | None:
        """Return the status of the member that runs on a host now, or None if there is none."""
        return self._host(member).process.read_status()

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
            if self._is_strict and level >= logging.ERROR and (error := fields.get("exc_info")) is not None:
                if self._scheduler.failure is None:
                    error.add_note(f"the library logged {event!r}, which fails a strict run")
                self._scheduler.fail(error)
            return self._replay is None  # the log has the first run only
        return True

    def _check_task(self, task: asyncio.Task[Any]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._scheduler.fail(error)

    def _install(self, program: Launched) -> Launched:
        if self._is_running(host := self._host(program)):
            raise SettingsError("listen", f"a program runs on {host.machine.name}; stop or crash it first")
        self._programs[host] = program
        program._spawn()
        return program

    def _program(self, host: Host) -> Program:
        if host not in self._programs:
            raise SettingsError(
                "member", f"{host.machine.name} was not started by add(), start(), launch() or serve()"
            )
        return self._programs[host]

    def _is_running(self, host: Host) -> bool:
        return host in self._programs and not host.process.is_dead and self._programs[host]._is_running

    def _locate_state(self, host: Host) -> Path:
        self._folder = self._folder or Path(self._files.enter_context(tempfile.TemporaryDirectory()))
        return self._folder / host.machine.name

    def _kill(self, host: Host, fault: ActiveFault, *, silent: bool) -> None:
        def expire() -> None:
            if not any(self._host(one).process.is_dead for one in fault.hosts):
                fault._expire()

        self._is_killing = True
        with self._test.entered():  # tasks of the test that wait for the member must hear of its end
            host.crash(silent=silent)
        self._is_killing = False
        self._forget_suspensions(host.process)
        host.on_boot.append(expire)

    def _revive(self, hosts: list[Host]) -> None:
        """Start the programs of the hosts that no other fault keeps down."""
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

    def _impose(self, kind: str, hosts: list[Host], condition: Condition, text: str) -> ActiveFault:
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

    def _track(self, kind: str, hosts: Iterable[Host], undo: Callable[[], object]) -> ActiveFault:
        # a with block may be left while the run is cleared away
        fault = super()._track(kind, hosts, lambda: self._scheduler.has_ended or undo())
        self._faults.append(fault)
        return fault

    def _read_clock(self) -> float:
        return self.now

    def _end_partition(self) -> None:
        self.note("end: partition")
        super()._end_partition()

    def _address(self, host: Host) -> str:
        return f"{host.address}:{PORT}"

    def _announce(self, fault: str, members: Iterable[Located]) -> list[Host]:
        if not (hosts := [self._host(member) for member in members]):
            raise SettingsError("members", "none given; name at least one member or address")
        self.note(f"{fault} {_listed(hosts)}")
        return hosts

    def _host(self, member: Located) -> Host:
        if not self._has_run:
            self._require_running()
        if isinstance(member, str) and ":" not in member:
            for one in self._wires.hosts.values():
                if member == one.machine.name:
                    return one
            if re.fullmatch(r"m\d+", member):
                raise SettingsError("member", f"this network has no host {member}")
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
