"""Random worlds in which an owner is removed long before its lease ends, and few members know of that lease.

``python -m tests.virtual.worlds failovers`` runs a range of seeds.

With the default lease, a removal takes longer than the lease, which would hide a wait that is too short. And
if all members hear of each renewal, one that forgets it does no harm. So the lease is long, and for a while
the owner exchanges lease messages only with one or two *helpers*. Then it is cut off, and the helpers leave,
fail, restart or give up their votes. Clocks drift, and a member may keep no record, like an earlier release.
"""

from contextlib import suppress
from dataclasses import replace
from itertools import product
from math import inf
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from rapid.errors import StateError
from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.lease_roles.leasing import Leasing
from rapid.protocol.membership import Membership
from rapid.protocol.seat_return import SeatReturn
from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.errors import ScenarioError
from rapid.simulation.links import HEALTHY
from rapid.simulation.random_worlds.exclusive_work import ExclusiveWork

SETTINGS = Settings(lease=30, view_history=1)
FATES = "stay", "leave", "resign_and_leave", "cut_off", "restart", "skip"


class Plan(NamedTuple):
    """The choices of a world. Members are numbers, and the lowest ones vote."""

    size: int
    voters: int
    is_durable: bool
    owner: int
    fates: dict[int, str]
    """The fates of the owner and of each helper, in this order."""
    helpers_work: bool
    """Otherwise they have no lease, and can leave at once."""
    helpers_are_apart: bool
    """Whether they, too, exchange no lease messages with the other members."""
    seat: int | None
    """A helper that fails early. With a state file it may keep a seat, from which it does not return."""
    outdated: int | None


def draw_plan(seed):
    rng = Random(seed)
    size, is_durable = rng.choice((3, 4, 4, 5)), rng.random() < 0.5
    owner, *helpers = rng.sample(range(size), rng.choice((2, 2, 2, 3)))
    fates = [(owner, rng.choice(("cut_off", "isolate"))), *((one, rng.choice(FATES)) for one in helpers)]
    return Plan(
        size,
        rng.choice((size, 3, 3, 1)),
        is_durable,
        owner,
        dict(rng.sample(fates, len(fates))),
        rng.random() < 0.3,
        rng.random() < 0.4,
        helpers[0] if is_durable and rng.random() < 0.3 else None,
        rng.choice((helpers[0], rng.randrange(size))) if rng.random() < 0.2 else None,
    )


class Failover:
    """One such world. ``run`` raises ``InvariantViolation`` if an item has two owners."""

    def __init__(self, seed):
        self.plan = plan = draw_plan(seed)
        self.rng = rng = Random(f"{seed}/times")
        self.world = world = World(seed, SETTINGS, trace_limit=0)
        self.members = [
            world.add(f"m{n}:7400", votes=n < plan.voters, durable=plan.is_durable) for n in range(plan.size)
        ]
        for member in self.members:
            world.drift(member, rng.choice((0.9, 1.1, 1.1)))
        self.owner = self.members[plan.owner]
        self.work = ExclusiveWork(world, rng, share=1.0, drain=rng.choice((0.1, 3.0)))
        self.blocked = set()
        """The pairs of members that exchange no lease messages."""

    def run(self):
        receive, grant = Membership.on_lease_message, Leasing._grant
        outdated = None if self.plan.outdated is None else self.members[self.plan.outdated]

        def receive_unless_blocked(state, message, *rest):
            if frozenset((state._context.me, message.sender)) not in self.blocked:
                receive(state, message, *rest)

        def grant_as_its_release(leasing, *args, **options):
            granted = grant(leasing, *args, **options)
            return replace(granted, recalled=None) if leasing._context.me == outdated else granted

        with (
            patch.object(Membership, "on_lease_message", receive_unless_blocked),
            patch.object(Leasing, "_grant", grant_as_its_release),
            patch.object(SeatReturn, "wake", lambda seat, *_: setattr(seat, "due", inf)),
        ):
            self._tell()

    def _tell(self):
        plan, rng, world = self.plan, self.rng, self.world
        helpers = [self.members[number] for number in plan.fates if number != plan.owner]
        others = [one for one in self.members if one not in (self.owner, *helpers)]
        world.start()
        world.expect_agreement(60.0)
        for helper in () if plan.helpers_work else helpers:
            self._stop_working(helper)
        world.run(embargo_time(SETTINGS) / 0.9 + rng.uniform(1.0, 8.0))
        if plan.seat is not None:
            self.cut_off(self.members[plan.seat])
            world.heal()
            world.run(0.5 * SETTINGS.lease)
        apart = self.owner, *(helpers if plan.helpers_are_apart else ())
        self.blocked = set(map(frozenset, product(apart, others)))
        world.run(rng.uniform(0.6, 1.0) * SETTINGS.lease)
        for number, fate in plan.fates.items():
            with suppress(StateError, ScenarioError):  # it is the only voter, or no longer runs
                getattr(self, fate)(self.members[number])
        self.blocked = set()
        world.run(0.8 * SETTINGS.lease)

    def _stop_working(self, member):
        process = self.world.processes_of(member)[-1]
        self.work._applications[process.number] = None
        self.world.after(0.1, lambda: self.world.call(process, lambda node, now: node.use_lease(False, now)))

    def _await_removal(self, member):
        self.world.run_until(lambda: member not in self.world.newest, 8.0)

    # -- the fates

    def stay(self, member):
        pass

    def isolate(self, member):
        self.world.isolate(member)

    def cut_off(self, member):
        self.isolate(member)
        self._await_removal(member)

    def leave(self, member):
        self.world.leave(member)
        self._await_removal(member)

    def resign_and_leave(self, member):
        heirs = [one.endpoint for one in self.world.newest.members if not one.votes]
        self.world.update([one for one in heirs if one not in (member, self.owner)], votes=True)
        self.world.run(1.0)
        self.world.update(member, votes=False)
        self.world.run(1.0)
        self.leave(member)

    def restart(self, member):
        self.world.restart(member)
        self.world.run(1.0)

    def skip(self, member):
        """Let the member miss two versions, so that it gets a snapshot."""
        senders = [one for one in self.members if one not in (member, self.owner)]
        self.world.black_hole(senders, member, both=False)
        for number in range(2):
            self.world.update(senders[-1], metadata={"number": str(number)})
            self.world.run(1.3)
        self.world.link(senders, member, HEALTHY)
        self.world.run(1.0)
