"""Random worlds that count the interruptions of healthy owners.

``python -m tests.virtual.worlds leases`` runs a range of seeds.
"""

from collections import Counter
from random import Random

from rapid.protocol.messages import LeaseQuery
from rapid.protocol.outputs import Installed, LeaseRenewed
from rapid.simulation import World

MARGIN = 0.1
"""The part of a lease before its end at which work is cancelled."""


class Owners:
    """A cluster whose members all hold a lease, and the least time that each had left at a renewal."""

    def __init__(self, size, voters, seed=1, settings=None):
        self.world = world = World(seed, settings, trace_limit=0)
        self.members = [world.add(f"m{number}:7400", votes=number < voters) for number in range(size)]
        world.start()
        world.expect_agreement(120.0)
        world.subscribe(self._follow)
        self._until, self._spare = {}, {}
        for process in world.live:
            world.call(process, lambda node, now: node.use_lease(True, now))
        assert world.run_until(lambda: len(self._until) == size, 60.0)
        world.run(world.settings.lease)
        self._spare.clear()
        self.keepers = [
            one.endpoint for one in sorted(world.newest.members, key=lambda one: one.node_id) if one.votes
        ]

    def _follow(self, address, event):
        process = self.world.processes_of(address)[-1]
        if isinstance(event, LeaseRenewed):
            self._spare[address] = self.spare(address)
            self._until[address] = event.until
        elif isinstance(event, Installed):
            view = event.configuration
            release = lambda node, now: node.release(view.cluster_id, view.version, now)  # noqa: E731 - short
            self.world.after(0.0, lambda: self.world.call(process, release))

    def left(self, address):
        """Return the seconds until this member's work would be cancelled."""
        now = self.world.processes_of(address)[-1].clock(self.world.now)
        return self._until.get(address, now) - MARGIN * self.world.settings.lease - now

    def spare(self, address):
        """Return the least seconds by which this member's work has escaped a cancellation."""
        return min(left := self.left(address), self._spare.get(address, left))

    def interrupted(self, besides=()):
        return [one for one in self.members if one not in besides and self.spare(one) <= 0]


def run_world(seed):
    """Fail a minority amid updates, a leave and pauses, and return the interrupted healthy owners."""
    rng = Random(seed)
    size = rng.choice([3, 3, 4, 4, 5, 5, 6, 7, 9, 12, 25])
    voters = size if size < 6 or rng.random() < 0.6 else rng.choice([3, 5])
    owners = Owners(size, voters, seed)
    world, order = owners.world, rng.sample(owners.members, size)
    failed = [one for one in order if one in owners.keepers][: rng.randint(1, (voters - 1) // 2)]
    healthy = [one for one in order if one not in failed]
    gone = list(failed)
    for one in failed:
        at, kind = rng.choice([2.0, rng.uniform(2, 5)]), rng.choice(["kill", "power", "power", "cut"])
        if kind == "cut":
            world.after(at, lambda one=one: world.isolate(one) if len(failed) == 1 else world.pause(one, 99))
        else:
            world.after(at, lambda one=one, kind=kind: world.crash(one, silent=kind == "power"))
    # in a larger cluster a leave waits for the failures, and may time out before they are detected
    if voters - (1 if size <= 7 else 2) > 2 * len(failed) and rng.random() < 0.5:
        gone.append(leaver := healthy.pop())
        world.after(rng.uniform(0, 8), lambda: world.leave(leaver))
    for number in range(rng.randint(0, 3)):
        one = rng.choice(healthy)
        world.after(rng.uniform(0, 8), lambda one=one, n=number: world.update(one, metadata={"n": str(n)}))

    def pause(one, seconds):
        # "Corner cases" of design.md: a view change that needs this voter leaves no margin for a pause
        is_large = size > world.settings.full_mesh_limit
        is_needed = one in owners.keepers and voters - len(failed) == voters // 2 + 1
        is_deciding = any(process.node.wanted for process in world.live)
        if not (is_large and is_needed and is_deciding):
            world.pause(one, seconds)

    for start in (0, 5):
        one, seconds = rng.choice(healthy), rng.choice([1.0, rng.random()]) * world.settings.lease / 2
        world.after(start + rng.uniform(0, 2.5), lambda one=one, seconds=seconds: pause(one, seconds))
    world.run(14.0)
    return owners.interrupted(besides=gone)


def count_lease_messages(world):
    """Return a counter of the messages about leases, and one of the queries by keeper."""
    sent, keepers = Counter(), Counter()

    def count(sender, message):
        sent["all"] += type(message).__name__.startswith("Lease")
        keepers.update([sender] * isinstance(message, LeaseQuery))

    world.watch(count)
    return sent, keepers
