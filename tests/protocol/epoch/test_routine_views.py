"""Views that change no member cost failure detection nothing, and no unstable subject delays them."""

from itertools import permutations

import pytest

from rapid.detection.cut_detector import CutDetector
from rapid.overlay.agreed_values import Value
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.own_reports import OwnReports
from rapid.protocol.epoch.reinforcement import Reinforcement
from rapid.protocol.outputs import Installed
from rapid.simulation import World
from tests.support.markers import SLOW


def cluster(size, voters):
    world = World(1, trace_limit=0)
    members = [world.add(f"m{number}:7400", votes=number < voters) for number in range(size)]
    world.start()
    world.expect_agreement(60.0)
    world.run(8.0)
    return world, members


def keep_updating(world, member):
    """Request the next update as soon as a view has the last one."""

    def update():
        world.update(member, metadata={"at": str(world.now)})

    world.subscribe(
        lambda at, event: at == member and isinstance(event, Installed) and world.after(0, update)
    )
    update()


def time_until(world, condition, limit=25.0):
    began = world.now
    world.run_until(condition, limit)
    return world.now - began


def time_write(world, member):
    process = world.processes_of(member)[-1]
    stored = process.configuration.values.get("job")
    write = Value("job", stored.revision + 1 if stored else 1, b"tick")
    world.call(process, lambda node, now: node.write(write, stored, now))
    return time_until(world, lambda: process.configuration.values.get("job") == write)


def time_update(world, member):
    wanted = {"at": str(world.now)}
    world.update(member, metadata=wanted)
    return time_until(world, lambda: world.view_of(member).member(member).metadata == wanted)


def crash(world, members):
    world.crash(members[-1])
    return members[-1:]


def silence(world, members):
    world.crash(members[-1], silent=True)
    return members[-1:]


def mass_failure(world, members):
    world.crash(members[4:], silent=True)
    return members[4:]


def cut_off_from_some_observers(world, members):
    view = world.view_of(members[0])
    observers = [one for one in dict.fromkeys(view.observers(members[-1])) if one not in members[:4]]
    world.black_hole(members[-1], observers[:3])
    return members[-1:]


def leave(world, members):
    world.leave(members[-1])
    return members[-1:]


def time_removal(fault, size, voters, *, busy):
    world, members = cluster(size, voters)
    if busy:
        keep_updating(world, members[3])
    world.run(1.0)
    gone = fault(world, members)
    return time_until(world, lambda: not any(member in world.view_of(members[0]) for member in gone))


@pytest.mark.parametrize(
    ("fault", "size", "voters"),
    [
        (crash, 16, 3),
        pytest.param(silence, 16, 3, marks=SLOW),
        (leave, 16, 3),
        pytest.param(mass_failure, 24, 3, marks=SLOW),
        pytest.param(cut_off_from_some_observers, 12, 3, marks=SLOW),
        pytest.param(cut_off_from_some_observers, 12, 12, marks=SLOW),
        pytest.param(crash, 24, 24, marks=SLOW),
        pytest.param(silence, 24, 24, marks=SLOW),
    ],
)
def test_a_stream_of_updates_delays_no_removal(fault, size, voters) -> None:
    quiet = time_removal(fault, size, voters, busy=False)
    assert quiet < 20.0
    assert time_removal(fault, size, voters, busy=True) < quiet + 0.7


@pytest.mark.slow
def test_the_check_finds_views_that_discard_reports(monkeypatch) -> None:
    monkeypatch.setattr(Epoch, "inherit", lambda *arguments: None)
    assert time_removal(mass_failure, 24, 3, busy=True) > 20.0


@pytest.mark.slow
def test_the_check_finds_views_that_restart_the_reinforcement(monkeypatch) -> None:
    monkeypatch.setattr(Reinforcement, "inherit", lambda *arguments: None)
    assert time_removal(cut_off_from_some_observers, 12, 3, busy=True) > 20.0


def time_join(voters, updater):
    world, members = cluster(16, voters)
    keep_updating(world, members[updater])
    world.run(1.0)
    joiner = world.add("joiner:7400", votes=False)
    world.start(joiner)
    return time_until(world, lambda: joiner in world.view_of(members[0]), 5.0)


@pytest.mark.parametrize("voters", [3, pytest.param(16, marks=SLOW)])
@pytest.mark.parametrize("updater", [0, 9])
def test_a_stream_of_updates_keeps_no_joiner_out(voters, updater) -> None:
    assert time_join(voters, updater) < 1.0


@pytest.mark.slow
def test_the_check_finds_joiners_that_always_lose_to_an_update(monkeypatch) -> None:
    monkeypatch.setattr(OwnReports, "is_repeated", lambda *arguments: False)
    assert time_join(3, updater=9) > 1.0


def bad_link(world, members):
    """Break the heaviest edge, and return its subject."""
    view = world.view_of(members[0])
    one, other = max(permutations(members[1:], 2), key=lambda edge: view.observers(edge[1]).count(edge[0]))
    world.black_hole(one, other)
    world.run(4.5)
    return other


def stuck_joiner(world, members):
    joiner = world.add("joiner:7400")
    observers = world.view_of(members[0]).subjects(joiner)
    world.black_hole(joiner, max(members[1:], key=observers.count))
    world.start(joiner)
    world.run(0.5)
    return members[1]


def slowest_change(fault, change):
    world, members = cluster(5, 5)
    member, times = fault(world, members), []
    for _ in range(4):
        world.run(0.6)
        times.append(change(world, member))
    assert world.view_of(members[0]).size == 5
    return max(times)


@pytest.mark.parametrize("change", [time_write, time_update])
@pytest.mark.parametrize("fault", [bad_link, stuck_joiner])
def test_an_unstable_subject_delays_no_write_or_update(fault, change) -> None:
    assert slowest_change(fault, change) < 0.8


def test_the_check_finds_writes_that_wait_for_a_joiner(monkeypatch) -> None:
    monkeypatch.setattr(CutDetector, "hurry", lambda detector: None)
    assert slowest_change(stuck_joiner, time_write) > 2.0
