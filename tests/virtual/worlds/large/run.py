"""Draws a large world from a seed, and holds each of its episodes against the manual."""

import gc
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from rapid.simulation import InvariantViolation
from tests.virtual.worlds.kinds import Result
from tests.virtual.worlds.large import events
from tests.virtual.worlds.large.fleet import FIRST_PROBES, REGIONS, ZONES, Fleet

BOUNDS = {
    events.kill_one: 2.0,
    events.power_off_one: 10.0,
    events.deafen_one: 10.0,
    events.pause_owners: 0.0,
    **dict.fromkeys(events.PLANNED, 10.0),
}
MASS_FAILURE = 30.0
OVERLAP = 45.0
"""Seconds from the end of the events until the view is right (docs/limits.md)."""


def choose_lease(size, round_trips):
    """Return the lease that docs/operations/timing.md recommends."""
    return 2.0 if size <= (150 if round_trips is ZONES else 100) else 4.0


@dataclass(frozen=True)
class Episode:
    """An event, and perhaps a second one that begins ``delay`` seconds after a moment of the first."""

    event: Callable
    aimed: Callable | None = None
    moment: str = "onset"
    delay: float = 0.0

    def __str__(self):
        return self.event.__name__ + (
            f" with {self.aimed.__name__} at its {self.moment}" if self.aimed else ""
        )

    @property
    def bound(self):
        if self.aimed is None or {self.event, self.aimed} <= {*events.PLANNED}:
            return BOUNDS.get(self.event, MASS_FAILURE)
        return OVERLAP

    @property
    def has_one_fault(self):
        """Whether the manual promises the leases. The delays of several faults add up."""
        return self.event in events.PLANNED or self.aimed in (None, *events.PLANNED)

    def play(self, fleet):
        """Run until the view is right, and return the seconds that this took after the events."""
        world, waiting = fleet.world, [self.aimed] if self.aimed else []
        ends = [world.now + (self.event(fleet) or 0.0)]

        def strike(sender):
            lasts = self.aimed(fleet, sender) if self.aimed in events.AT_SENDER else self.aimed(fleet)
            ends.append(world.now + (lasts or 0.0))

        def aim(sender, message):
            if waiting and events.MOMENTS[self.moment](message):
                waiting.clear()
                ends.append(world.now + self.delay + 0.001)
                world.after(self.delay, lambda: strike(sender))

        def is_over():
            return world.now >= max(ends) and fleet.is_settled

        world.watch(aim)
        while not is_over():
            world.run(0.1)
            if world.now > max(ends) + self.bound + 0.1 and not is_over():
                world.violated(
                    "liveness", f"the view is wrong {self.bound} s after {self}: {world.summary()}"
                )
        waiting.clear()
        return world.now - max(ends)


def draw_episode(rng):
    event = rng.choice(
        (
            *events.PLANNED,
            *events.FAILURES,
            *[events.power_off_place] * 2,
            events.partition_place,
            events.pause_owners,
        )
    )
    if event is events.pause_owners or rng.random() < 0.4:
        return Episode(event)
    if rng.random() < 0.5:
        return Episode(event, rng.choice(events.AT_SENDER), rng.choice(list(events.MOMENTS)[1:]))
    aimed = rng.choice((*events.PLANNED, events.start_wave, events.start_wave))
    moment = rng.choice(("onset", "detection", "detection", "proposal", "decision"))
    return Episode(event, aimed, moment, rng.uniform(0.0, 3.0 if moment == "onset" else 1.0))


def check_episode(fleet, episode, result):
    """Play an episode, and add the broken promises to the result."""
    world, size = fleet.world, fleet.world.newest.size
    took = episode.play(fleet)
    world.run(1.5)  # the leases on the last view
    spare = fleet.measure_spare()
    interrupted = sum(seconds <= 0 for seconds in spare.values())
    result.counts["episodes that interrupted an owner"] += bool(interrupted)
    size = max(size, world.newest.size)
    if interrupted and episode.has_one_fault and fleet.lease >= choose_lease(size, fleet.round_trips):
        problem = f"{interrupted} of {len(spare)} healthy owners are interrupted by {episode}"
        result.problems.setdefault("healthy owners keep their leases", problem)
    deadline = world.now + 5 * world.settings.lease
    while problem := fleet.work.neglected():  # too costly to ask after each event
        if world.now > deadline:
            world.violated("liveness", f"after {episode}, {problem}")
        world.run(0.5)
    result.story += f"; {episode}: {took:.1f} s" + (f", {min(spare.values()):.2f} s spare" if spare else "")
    result.counts.update(one.__name__ for one in (episode.event, episode.aimed) if one)


def run_seed(seed):
    """Run one world. Every tenth has 200 to 300 members."""
    rng = Random(f"{seed}/large")
    size = (
        200 + round(100 * rng.random() ** 1.5)
        if seed % 10 == 0
        else round(22 * (200 / 22) ** rng.random() ** 2.5)
    )
    round_trips = rng.choice((ZONES, ZONES, REGIONS, tuple(rng.uniform(0.03, 0.15) for _ in range(3))))
    lease = rng.choice((None, *[2.0] * 4, *[choose_lease(size, round_trips)] * 3))
    places = "zones" if round_trips is ZONES else "regions"
    result = Result({}, story=f"{size} in {places}, lease {lease}")
    episode = None
    gc.disable()  # nearly all objects live until the end of the world
    try:
        fleet = Fleet(seed, size, round_trips, lease)
        for number in range(1 if size >= 100 else 2):
            if number:
                fleet.start(max(0, size - fleet.world.newest.size))
                fleet.world.expect_agreement(BOUNDS[events.start_wave])
                fleet.world.run(FIRST_PROBES)
                fleet.acquit()
            check_episode(fleet, episode := draw_episode(rng), result)
        result.digest = fleet.world.trace.hash
    except InvariantViolation as violation:
        result.problems["invariants"] = f"{violation} ({episode})"
        result.timeline = "\n".join(violation.trace)
    except Exception as error:
        result.problems["no error"] = f"{error!r:.300}"
    finally:
        gc.enable()
        gc.collect(0)
    return result
