"""The events of a large world, and the moments of one event at which another is aimed.

An event returns the seconds for which it goes on.
"""

from functools import partial

from rapid.protocol.messages import Decided, GossipBatch


def update_one(fleet):
    fleet.world.update(fleet.rng.choice(fleet.healthy), metadata={"at": str(fleet.world.now), **fleet.offers})


def start_wave(fleet):
    fleet.start(
        fleet.rng.randint(17, min(max(25, len(fleet.healthy) // 3), 60)), fleet.rng.choice((0.0, 0.0, 0.5))
    )


def autoscale(fleet):
    """Add or stop a member twice a second."""

    def step():
        if fleet.rng.random() < 0.5:
            fleet.start(1)
        else:
            fleet.stop([fleet.rng.choice(fleet.healthy)])

    for _ in range(8):
        fleet.world.after(fleet.rng.uniform(0.0, 4.0), step)
    return 4.0


def restart_in_batches(fleet):
    """Replace three batches of a tenth of the members, the oldest first, as a rolling update does."""

    def replace(count):
        fleet.stop(fleet.healthy[:count])
        fleet.start(count, over=0.5)

    for batch in range(3):
        fleet.world.after(1.5 * batch, partial(replace, len(fleet.healthy) // 10))
    return 3.5


def pause_owners(fleet):
    """Pause one member after another, for as long as the manual's margin allows."""
    renewal = 2 * 1.1 * max(fleet.round_trips) + 0.001 * len(fleet.healthy)
    seconds = min(1.0, 0.55 * (fleet.lease or 2.0) - renewal)
    for turn, member in enumerate(fleet.rng.sample(fleet.healthy, 4)):
        fleet.world.after(1.7 * turn, partial(fleet.world.pause, member, seconds))
    return 3 * 1.7 + seconds


def kill_one(fleet):
    fleet.world.crash(_choose_victim(fleet))


def power_off_one(fleet):
    fleet.world.crash(_choose_victim(fleet), silent=True)


def deafen_one(fleet):
    """Let a member receive nothing until it is removed, and then stop it."""
    world, victim = fleet.world, _choose_victim(fleet)
    fleet.dismiss([victim])
    world.black_hole([one for one in fleet.healthy if one != victim], victim, both=False)

    def stop_once_removed():
        if victim in world.newest:
            world.after(0.1, stop_once_removed)
        else:
            world.crash(victim, silent=True)

    stop_once_removed()


def kill_root_and_observers(fleet):
    victims = list(dict.fromkeys((fleet.root, *fleet.world.newest.observers(fleet.root))))
    fleet.world.crash(victims[: len(fleet.healthy) // 3])


def kill_place(fleet):
    fleet.world.crash(_choose_place(fleet))


def power_off_place(fleet):
    fleet.world.crash(_choose_place(fleet), silent=True)


def partition_place(fleet):
    fleet.cut_off(_choose_place(fleet), seconds := fleet.rng.uniform(1.0, 10.0))
    return seconds


def _choose_victim(fleet):
    healthy = fleet.healthy
    return fleet.rng.choice(
        [one for one in (fleet.root, fleet.keeper, fleet.rng.choice(healthy)) if one in healthy]
    )


def _choose_place(fleet):
    healthy = fleet.healthy
    place = set(fleet.rng.choice(fleet.places))
    return [one for one in healthy if one in place][: len(healthy) // 3]


def power_off_sender(fleet, sender):
    """End the member that marks the moment: the root as it proposes, or the coordinator of a round."""
    if sender in fleet.healthy:
        fleet.world.crash(sender, silent=True)


def kill_sender(fleet, sender):
    if sender in fleet.healthy:
        fleet.world.crash(sender)


def pause_sender(fleet, sender):
    if sender in fleet.healthy:
        fleet.world.pause(sender, 0.5)


PLANNED = update_one, start_wave, autoscale, restart_in_batches
FAILURES = kill_one, power_off_one, deafen_one, kill_root_and_observers, kill_place, power_off_place
AT_SENDER = power_off_sender, kill_sender, pause_sender
MOMENTS = {
    "onset": lambda message: True,
    "detection": lambda message: isinstance(message, GossipBatch) and message.alerts,
    "proposal": lambda message: isinstance(message, GossipBatch) and message.proposals,
    "classic round": lambda message: isinstance(message, GossipBatch) and message.prepares,
    "decision": lambda message: isinstance(message, Decided),
}
"""Each moment comes with the first message of its kind."""
