"""Simulates exclusive work with one host per member, and measures its cost and its hand-off times.

python -m benchmarks.exclusive.simulated

The first table counts the messages about leases while all members do exclusive work and nothing changes. The
second one has the times without an owner when members join and leave, with 30 of them.
"""

import argparse
import sys
from collections.abc import Iterator
from random import Random

from benchmarks.output import Result, record, summarize_times
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import LeaseMessage, Message
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES, ExclusiveWork

LOOK = 0.002
"""Simulated seconds between two checks of an item's worker."""
FORMATION = 30.0
WINDOW = 20.0
MOVED = 1.0
"""Simulated seconds after a change within which all items have moved."""
BETWEEN = 3.0
"""Simulated seconds until the next change."""


def formed(members: int, seed: int) -> tuple[World, ExclusiveWork]:
    """Return a cluster whose members have all done exclusive work for a while."""
    world = World(seed)
    work = ExclusiveWork(world, Random(seed), share=1.0, drain=0.0)
    world.add_members(members)
    world.start()
    world.run(FORMATION)
    assert world.agreed(), "nothing fails"
    return world, work


def messages(members: int) -> float:
    """Return the lease messages that a member sends per second."""
    world, _ = formed(members, seed=1)
    count = 0

    def watch(_: Endpoint, message: Message) -> None:
        nonlocal count
        count += isinstance(message, LeaseMessage)

    world.watch(watch)
    world.run(WINDOW)
    return count / WINDOW / members


def moves(members: int, changes: int) -> Iterator[tuple[str, float]]:
    """The kind of each change, and the seconds without an owner for each item that it moves."""
    world, work = formed(members, seed=1)
    rng = Random(1)
    for number in range(changes):
        kind = "leave" if number % 2 else "join"
        assert world.newest is not None, "there is a cluster"
        if kind == "join":
            world.start(world.add_members(1, seeds=world.newest.endpoints[:1]))
        else:
            [owner, *_] = work.owners(world.newest.cluster_id, rng.choice(NAMES))
            world.leave([owner.host.endpoint])
        idle = dict.fromkeys(NAMES, 0.0)
        for _ in range(round(MOVED / LOOK)):
            world.run(LOOK)
            assert world.newest is not None, "there is a cluster"
            for name in NAMES:
                if not work.owners(world.newest.cluster_id, name):
                    idle[name] += LOOK
        world.run(BETWEEN - MOVED)
        yield from ((kind, seconds) for seconds in idle.values() if seconds)


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    for members in options.members:
        yield Result("lease-messages", "rapid", members, {"per_member_and_second": messages(members)})
    found = list(moves(30, options.changes))
    for kind in sorted({change for change, _ in found}):
        times = summarize_times(seconds for change, seconds in found if change == kind)
        yield Result("simulated-changes", "rapid", 30, times, kind)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--members", type=int, nargs="*", default=[5, 30, 100])
    parser.add_argument("--changes", type=int, default=100)
    options = parser.parse_args()
    record(measure_all(options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
