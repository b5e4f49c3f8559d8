"""The base class of random worlds, whose settings and faults are drawn from a seed."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from random import Random

from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from rapid.simulation.errors import InvariantViolation
from rapid.simulation.links import LAN, Distribution
from rapid.simulation.random_worlds.checks import EndNotifications, unsettled
from rapid.simulation.random_worlds.exclusive_work import ExclusiveWork
from rapid.simulation.random_worlds.outcome import Outcome
from rapid.simulation.random_worlds.thresholds import lower_thresholds
from rapid.simulation.world import World

RECOVERY_TIMEOUT = 240.0
"""Virtual seconds within which the cluster must recover after the last fault."""


class RandomWorld(ABC):
    """A simulated test scenario whose random choices are all drawn from one random seed.

    A subclass calls :meth:`create_world` in :meth:`prepare`, and runs the world in :meth:`course`. ``faults``
    counts the faults by name.
    """

    stream: str
    """The name that seeds this class's random numbers. Changing it changes the world of every seed."""
    shares: tuple[float, ...] = (0.0, 0.5, 1.0, 1.0)
    """The choices for the share of the processes that do exclusive work."""
    shrinks = 0.0
    """The fraction of these worlds that lower the protocol's size thresholds, voiding the manual's bounds."""
    world: World

    def __init__(self, seed: int, *, canary: bool = False) -> None:
        self.seed = seed
        self.rng = Random(f"{seed}/{self.stream}")
        self.faults: Counter[str] = Counter()
        self.tcp = Random(f"{seed}/tcp").random() < 0.5
        """Whether lossy links lose the packets of a TCP connection, instead of messages."""
        self.is_shrunk = Random(f"{seed}/shrunk").random() < self.shrinks
        self._canary = canary
        self.prepare()
        EndNotifications(self.world)
        rng = Random(f"{seed}/exclusive work")
        share = rng.choice(self.shares)
        self.work = ExclusiveWork(
            self.world, rng, share=share, lag=rng.choice((0.0, 0.5)), drain=rng.choice((0.1, 3.0))
        )

    @abstractmethod
    def prepare(self) -> None:
        """Create the world and its members. No time passes."""

    @abstractmethod
    def course(self) -> None:
        """Run the world to its end, with all faults and checks."""

    def create_world(
        self, settings: Settings | None = None, *, latency: Distribution = LAN, rejoin: bool = True
    ) -> World:
        """Create ``world`` from this seed, and return it."""
        self.world = World(self.seed, settings, latency=latency, rejoin=rejoin, canary=self._canary)
        return self.world

    def run(self) -> Outcome:
        problem, trace = None, list[str]()
        world = self.world
        try:
            with lower_thresholds(Random(f"{self.seed}/thresholds")) if self.is_shrunk else nullcontext():
                self.course()
                self.settle_by(self.work.neglected)
        except InvariantViolation as violation:
            problem, trace = str(violation), violation.trace
        stats = world.stats()
        world.trace.mix(*(stats[name] for name in sorted(stats)))
        return Outcome(self.seed, world.trace.hash, world.events, stats, self.faults, problem, trace)

    def begin_fault(self, fault: str) -> None:
        """Record that a fault begins."""
        self.faults[fault] += 1
        self.world.trace.add("fault", fault)

    def begin_one_of[Action](self, faults: Mapping[str, Action]) -> Action:
        """Draw a fault, record that it begins, and return the action that causes it."""
        self.begin_fault(name := self.rng.choice(list(faults)))
        return faults[name]

    def is_alive(self, member: Endpoint) -> bool:
        """Return whether a process runs at this address, or is paused there."""
        return self.world.processes_of(member)[-1].alive

    def await_end(self, member: Endpoint) -> None:
        """Wait for the process at this address to end."""
        self.world.run_until(lambda: not self.is_alive(member), RECOVERY_TIMEOUT)

    def have_removed(self, members: list[Endpoint], gone: list[Endpoint]) -> bool:
        """Return whether each of these members has a view without those in ``gone``."""
        views = map(self.world.view_of, members)
        return all(view is not None and not any(one in view for one in gone) for view in views)

    def form(self) -> None:
        """Start all members and wait until they agree."""
        self.world.start(over=self.rng.choice((0.0, 0.5, 5.0)))
        self.world.expect_agreement(RECOVERY_TIMEOUT)

    def expect_admission(self, joiner: Endpoint) -> None:
        """Start a healthy joiner. Raises :class:`InvariantViolation` unless its first attempt succeeds."""
        world = self.world
        world.start(joiner)
        if not world.run_until(lambda: world.view_of(joiner) is not None, world.settings.join_timeout):
            world.violated("admission", f"{joiner} is healthy, but was not admitted; {world.summary()}")

    def settle(self, *, one_cluster: bool = False, quiet: float = 0.0) -> None:
        """Wait until :func:`unsettled` finds no problem and no view changes for ``quiet`` seconds.

        Raises :class:`InvariantViolation` when that takes longer than ``RECOVERY_TIMEOUT``.
        """
        world, until = self.world, self.world.now + RECOVERY_TIMEOUT
        while True:
            self.settle_by(lambda: unsettled(world, one_cluster=one_cluster), until)
            before = {process: len(process.views) for process in world.live}
            world.run(quiet)
            restless = [
                process for process, views in before.items() if len(process.views) > views or not process.live
            ]
            if not restless:
                return
            if world.now > until:
                world.violated("rest", f"{restless[0]} keeps changing its view; {world.summary()}")

    def await_recovery(self, condition: Callable[[], bool], timeout: float = RECOVERY_TIMEOUT) -> bool:
        """Run until the condition holds, and return whether it does. Flap damping extends the timeout."""
        world = self.world
        if world.run_until(condition, timeout):
            return True
        damped = [one for one in world.live if one.membership is None and one.node.stats["rejoins_damped"]]
        return bool(damped) and world.run_until(condition, world.settings.rejoin_damping)

    def settle_by(self, problem: Callable[[], str | None], until: float | None = None) -> None:
        """Wait until ``problem`` returns None. Raises :class:`InvariantViolation` after a timeout."""
        world = self.world
        wait = RECOVERY_TIMEOUT if until is None else max(0.0, until - world.now)
        if not self.await_recovery(lambda: problem() is None, wait):
            world.violated(
                "liveness", f"not recovered within {RECOVERY_TIMEOUT} s: {problem()}; {world.summary()}"
            )
