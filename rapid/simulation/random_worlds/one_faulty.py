"""Random worlds in which a single member is faulty, and no other may be removed."""

from collections.abc import Callable, Sequence
from random import Random
from typing import override

from rapid.detection.failure_detector import FailureDetector, WindowedDetector
from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from rapid.simulation.links import BLACK_HOLE, Flap, Link
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.checks import Stability
from rapid.simulation.world import ANY

NOT_CONNECTING = Link(connects=False)
HOUR = 3600.0


class Switch:
    """Controls the faults in the failure detector and health check of one member."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.failure_detector: float | None = None
        """The fraction of wrong results. None when the failure detector works."""
        self.check: float | None = 1.0
        """The fraction of health checks that succeed. None when they never end."""


class BreakableDetector:
    """The default failure detector, which also reports healthy members while a fault is switched on."""

    def __init__(self, switch: Switch, sound: FailureDetector) -> None:
        self._switch = switch
        self._sound = sound

    def record(self, answered: bool, now: float) -> None:
        self._sound.record(answered, now)

    @property
    def faulty(self) -> bool:
        wrong = self._switch.failure_detector
        if wrong is not None and self._switch.rng.random() < wrong:
            return True
        return self._sound.faulty


class OneFaulty(RandomWorld):
    """A cluster in which one member has one or two faults, permanently or for a while.

    Other processes may join meanwhile. Only the faulty member may be removed. If its only fault is the link
    to one other member, nobody may be removed, because each of the two is reported by a single observer.
    """

    stream = "onefaulty"

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = draw_settings(rng)
        world = self.create_world(settings, rejoin=rng.random() < 0.7)
        size = rng.choice((rng.randint(3, 5), rng.randint(4, 8), rng.randint(4, 14), rng.randint(9, 24)))
        self.switch = switch = Switch(rng)
        first = rng.randrange(size)
        checking = rng.random() < 0.2

        def failure_detector() -> FailureDetector:
            return BreakableDetector(
                switch, WindowedDetector(settings.detector_window, settings.detector_failures)()
            )

        def check(member: Endpoint) -> bool | None:
            return None if switch.check is None else rng.random() < switch.check

        for number, address in enumerate(draw_addresses(rng, size)):
            faulty = number == first
            world.add(
                address,
                make_failure_detector=failure_detector if faulty else None,
                health_check=check if faulty and checking else None,
            )
        self.members = [host.endpoint for host in world.hosts]
        self.faulty = self.members[first]
        self.others = [member for member in self.members if member != self.faulty]
        self.kinds = list(CHECKS) if checking else [kind for kind in ONE_FAULTY if kind not in CHECKS]
        self.single_link = False
        self.stability = Stability(world)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(rng.uniform(0.0, 10.0))
        chosen = [rng.choice(self.kinds) for _ in range(rng.choice((1, 1, 2)))]
        # a single bad link does not show which of its ends is faulty, so neither may be removed
        self.single_link = chosen == ["one bad link"]
        if not self.single_link:
            self.stability.suspects[self.faulty] = None
        for kind in chosen:
            self.begin_fault(kind)
            ONE_FAULTY[kind](self)
            world.run(rng.choice((0.0, rng.uniform(0.0, 8.0))))
        if rng.random() < 0.2:
            self.begin_fault("join beside a faulty member")
            world.start(world.add(Endpoint("late", rng.randrange(1024, 65536)), seeds=self.others[:3]))
        world.run(rng.choice((rng.uniform(5.0, 20.0), rng.uniform(20.0, 60.0), rng.uniform(20.0, 120.0))))
        if rng.random() < 0.3:
            self.begin_fault("permanent fault")
            self.settle_by(self.others_unsettled)
        self.mend()
        self.settle()
        if Random(f"{self.seed}/exhaustion").random() < 0.5:
            self.join_while_exhausted()

    def join_while_exhausted(self) -> None:
        """Start a joiner that cannot connect with the faulty member, and require that it is admitted."""
        world = self.world
        joiner = world.add(Endpoint("next", 7400), seeds=self.others[:3])
        view = world.view_of(self.others[0])
        if view is not None and set(view.subjects(joiner)) != {self.faulty}:
            self.begin_fault("join while a member is out of descriptors")
            world.link(self.faulty, joiner, NOT_CONNECTING, both=True)
            self.expect_admission(joiner)
            self.mend()
            self.settle()

    def mend(self) -> None:
        self.switch.failure_detector, self.switch.check = None, 1.0
        self.world.heal()
        self.world.slow(ANY, 0.0)

    def others_unsettled(self) -> str | None:
        """Describe why the healthy members do not agree on a view of all of them; None when they do."""
        views = [process.membership for process in self.world.live if process.host.endpoint != self.faulty]
        if None in views or len({view.digest for view in views if view is not None}) != 1:
            return "the healthy members do not agree"
        view = views[0]
        assert view is not None
        if view.size > len(views) + (self.faulty in view):
            return f"v{view.version} has {view.size} members, but only {len(views)} are healthy"
        return None

    def some(self) -> list[Endpoint]:
        """Pick a few healthy members: at random, or those that the faulty one observes on the most rings."""
        rng = self.rng
        count = rng.choice((2, 2, 2, 3, rng.randint(1, len(self.others))))
        others = rng.sample(self.others, len(self.others))
        view = self.world.view_of(self.faulty)
        if view is not None and rng.random() < 0.6:
            observed = view.subjects(self.faulty)
            others.sort(key=observed.count, reverse=True)
        return others[:count]

    def bad_link(self) -> Link:
        """Return a link that loses all messages, most of them, or all of them in some periods."""
        rng, now = self.rng, self.world.now
        flap = Flap(rng.uniform(2.0, 20.0), rng.uniform(2.0, 20.0), now)
        return rng.choice(
            (
                BLACK_HOLE,
                BLACK_HOLE,
                Link(loss=rng.uniform(0.5, 0.95), tcp=self.tcp),
                Link(loss=1.0, flap=flap),
            )
        )

    def one_link(self) -> None:
        """Break the link between the faulty member and another, in one direction or both."""
        one, other = self.rng.sample((self.faulty, self.rng.choice(self.others)), 2)
        self.world.link(one, other, self.bad_link(), both=self.rng.random() < 0.5)

    def only_observers_reached(self) -> None:
        view = self.world.view_of(self.faulty)
        assert view is not None
        observers = view.observers(self.faulty)
        far = [other for other in self.others if other not in observers]
        self.world.link(self.faulty, far, BLACK_HOLE)

    def repeated_pauses(self) -> None:
        """Pause the member several times, for some seconds each."""
        at = 0.0
        for _ in range(self.rng.randint(1, 6)):
            length = self.rng.uniform(0.5, 8.0)
            self.world.after(at, lambda length=length: self.pause(length))  # type: ignore[misc]  # mypy cannot infer it
            at += length + self.rng.uniform(0.1, 6.0)

    def pause(self, seconds: float) -> None:
        if any(process.host.endpoint == self.faulty for process in self.world.live):
            self.world.pause(self.faulty, seconds)

    def break_failure_detector(self, share: float) -> None:
        self.switch.failure_detector = share

    def break_check(self, share: float | None) -> None:
        self.switch.check = share


class OldFaults(OneFaulty):
    """Links to one member fail one after another, for about a minute each. Nobody may be removed."""

    stream = "oldfaults"

    @override
    def prepare(self) -> None:
        rng = self.rng
        # an hour takes a fifth of the probes that it takes with the settings for a LAN
        world = self.create_world(Settings.wan())
        voters = rng.choice((8, 3))
        self.members = [
            world.add(address, votes=number < voters)
            for number, address in enumerate(draw_addresses(rng, rng.randint(4, 8)))
        ]
        self.stability = Stability(world)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(10.0)
        subject = rng.choice(self.members)
        view = world.view_of(subject)
        assert view is not None
        watching = list(dict.fromkeys(view.observers(subject)))
        for observer in rng.sample(watching, min(len(watching), rng.randint(2, 4))):
            self.begin_fault("faults hours apart")
            world.black_hole(*rng.sample((observer, subject), 2), both=rng.random() < 0.5)
            world.run(rng.uniform(30.0, 90.0))
            world.heal()
            world.run(rng.choice((HOUR, HOUR / 2)))
        self.settle()


def draw_settings(rng: Random) -> Settings:
    """Draw settings: mostly the defaults, otherwise with other watermarks or another full-mesh limit."""
    k = rng.randint(4, 12)
    return rng.choice(
        (
            Settings.lan(),
            Settings.lan(),
            Settings.lan(),
            Settings.local(),
            Settings.lan(k=k, h=k - 1, l=max(1, k // 3)),
            Settings.lan(full_mesh_limit=rng.randint(1, 12)),
        )
    )


def draw_addresses(rng: Random, size: int) -> Sequence[Endpoint]:
    """Draw addresses, so that the order on the rings differs from world to world."""
    return [Endpoint(f"m{number}", rng.randrange(1024, 65536)) for number in range(size)]


CHECKS = ("health check that fails", "health check that never ends", "health check that fails now and then")
ONE_FAULTY: dict[str, Callable[[OneFaulty], None]] = {
    "one bad link": OneFaulty.one_link,
    "bad links to some": lambda w: w.world.link(w.faulty, w.some(), w.bad_link()),
    "bad links from some": lambda w: w.world.link(w.some(), w.faulty, w.bad_link()),
    "bad links with some": lambda w: w.world.link(w.faulty, w.some(), w.bad_link(), both=True),
    "bad links to all": lambda w: w.world.link(w.faulty, ANY, w.bad_link()),
    "bad links from all": lambda w: w.world.link(ANY, w.faulty, w.bad_link()),
    "only observers reachable": OneFaulty.only_observers_reached,
    "out of descriptors for some": lambda w: w.world.link(w.faulty, w.some(), NOT_CONNECTING),
    "out of descriptors": lambda w: w.world.link(w.faulty, ANY, NOT_CONNECTING),
    "failure detector that reports everyone": lambda w: w.break_failure_detector(1.0),
    "failure detector that is sometimes wrong": lambda w: w.break_failure_detector(w.rng.uniform(0.1, 0.6)),
    "health check that fails": lambda w: w.break_check(0.0),
    "health check that never ends": lambda w: w.break_check(None),
    "health check that fails now and then": lambda w: w.break_check(w.rng.uniform(0.2, 0.7)),
    "slow member": lambda w: w.world.slow(w.faulty, w.rng.uniform(0.02, 0.3)),
    "repeated pauses": OneFaulty.repeated_pauses,
}
"""All faults of the one member, by name."""
ONE_FAULTY_EXTRAS = (
    "join beside a faulty member",
    "join while a member is out of descriptors",
    "permanent fault",
    "faults hours apart",
)
"""Further conditions that are counted as faults in these worlds."""
