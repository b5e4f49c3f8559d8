"""Every QuorumLost is followed by QuorumRestored once the member agrees with a majority again."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import combinations
from random import Random

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol import transitions
from rapid.protocol.epoch.random_sync import RandomSync
from rapid.protocol.outputs import Evicted, Installed, QuorumLost, QuorumRestored
from rapid.protocol.parts import Parts
from rapid.settings import Settings
from rapid.simulation import ANY, Link, Process, World
from rapid.views.view import Change, ViewChange, ViewGap
from tests.protocol.builders import configuration
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW

LAN = Settings.lan()


def quorum_events(life: Process) -> list[QuorumLost | QuorumRestored]:
    return [event for _, event in life.events if isinstance(event, QuorumLost | QuorumRestored)]


def lost(life: Process) -> bool:
    """Whether the last word was that the quorum is lost."""
    events = quorum_events(life)
    return bool(events) and isinstance(events[-1], QuorumLost)


def in_turn(life: Process) -> bool:
    events = quorum_events(life)
    return all(isinstance(event, QuorumRestored) is bool(at % 2) for at, event in enumerate(events))


def everyone(world: World) -> list[Process]:
    return [host.processes[-1] for host in world.hosts]


def settled(world: World, within: float = 240.0) -> None:
    """After a while nobody distrusts the cluster any longer, and each was told so in turn."""
    processes = everyone(world)
    assert world.run_until(lambda: not any(map(lost, processes)), within), [
        life for life in processes if lost(life)
    ]
    assert all(map(in_turn, processes))


# -- the view never changes


def reaches_its_observers_only(size: int, seed: int, seconds: float = 25.0) -> tuple[World, Process]:
    """One that is cut off from all but those that watch it; the links are whole again afterwards."""
    world = stable_cluster(size, seed)
    me = world.hosts[size // 3].endpoint
    view = world.view_of(me)
    assert view is not None
    observers = set(view.observers(me))
    world.black_hole([me], [other for other in view.endpoints if other != me and other not in observers])
    life = world.processes_of(me)[-1]
    assert world.run_until(lambda: lost(life), 60.0)
    world.run(seconds)
    return world, life


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "seed"),
    [(40, 1), *(pytest.param(size, seed, marks=pytest.mark.verify) for size, seed in [(40, 2), (60, 1)])],
)
def test_a_quorum_is_restored_when_the_links_are_healed(size: int, seed: int) -> None:
    world, life = reaches_its_observers_only(size, seed)
    before = life.configuration
    world.heal()
    healed = world.now
    settled(world)
    assert before is life.configuration, "no view has come meanwhile"
    assert world.now - healed < 4 * LAN.quorum_timeout
    assert quorum_events(life)[-1] == QuorumRestored(before.version)  # type: ignore[union-attr]  # it is there
    world.run(100.0)
    assert not lost(life)


@pytest.mark.parametrize("k", [3, 4])
def test_the_loss_of_any_majority_is_reported_with_few_observers_too(k: int) -> None:
    """Too few of them may be left to report any of the others."""
    for gone in combinations(range(5), 3):
        world = World(1, Settings.lan(k=k, h=k - 1, l=1))
        members = world.add_members(5)
        world.start()
        world.expect_agreement(10.0)
        world.crash([members[number] for number in gone], silent=True)
        assert world.run_until(partial(all_lost, world), 60.0), gone


def all_lost(world: World) -> bool:
    return all(map(lost, world.live))


@pytest.mark.slow
def test_a_quorum_that_is_lost_again_is_reported_again() -> None:
    world, life = reaches_its_observers_only(40, 1)
    world.heal()
    settled(world)
    world.isolate(life.host.endpoint)
    assert world.run_until(lambda: lost(life), 60.0), "though all that it reports it has reported before"
    world.heal()
    settled(world)


@pytest.mark.slow
def test_a_subscriber_that_follows_only_these_events_ends_in_the_right_state() -> None:
    world = stable_cluster(40, 3)
    me = world.hosts[7].endpoint
    told: list[bool] = []

    def react(change: Change) -> None:
        match change:
            case QuorumLost() | Evicted():
                told.append(False)
            case QuorumRestored() | ViewChange() | ViewGap():
                told.append(True)

    world.follow(me, react)
    view = world.view_of(me)
    assert view is not None
    observers = set(view.observers(me))
    world.black_hole([me], [other for other in view.endpoints if other != me and other not in observers])
    assert world.run_until(lambda: told[-1:] == [False], 60.0)
    world.heal()
    assert world.run_until(lambda: told[-1:] == [True], 120.0)


# -- no majority is there


def stays_lost(size: int, part: int, seed: int = 1, seconds: float = 200.0) -> None:
    """Those cut off, fewer than a majority, are told nothing else for as long as that lasts."""
    world = stable_cluster(size, seed)
    members = [host.endpoint for host in world.hosts]
    few = members[size - part :]
    world.partition([members[: size - part], few])
    processes = [world.processes_of(member)[-1] for member in few]
    assert world.run_until(lambda: all(map(lost, processes)), 120.0), [
        life for life in processes if not lost(life)
    ]
    world.run(seconds)
    assert [life for life in processes if len(quorum_events(life)) > 1] == []
    world.heal()
    world.expect_agreement(240.0)
    settled(world)


@pytest.mark.parametrize(
    ("size", "part"),
    [
        (2, 1),
        (3, 1),
        pytest.param(4, 2, marks=SLOW),
        pytest.param(5, 2, marks=SLOW),
        pytest.param(9, 4, marks=SLOW),
        pytest.param(20, 9, marks=SLOW),
        pytest.param(40, 3, marks=SLOW),
        pytest.param(40, 12, marks=pytest.mark.verify),
    ],
)
def test_a_quorum_is_not_restored_before_a_majority_answers(size: int, part: int) -> None:
    stays_lost(size, part)


@pytest.mark.parametrize(
    "size", [4, pytest.param(10, marks=SLOW), pytest.param(20, marks=pytest.mark.verify)]
)
def test_both_halves_report_a_restored_quorum_after_a_partition(size: int) -> None:
    world = stable_cluster(size, 1)
    members = [host.endpoint for host in world.hosts]
    world.partition([members[: size // 2], members[size // 2 :]])
    world.run(120.0)
    assert any(map(lost, everyone(world)))
    world.heal()
    world.expect_agreement(240.0)
    settled(world)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.verify) for seed in range(3, 12))]
)
def test_a_quorum_is_restored_after_any_sequence_of_faults(seed: int) -> None:
    world = stable_cluster(12, seed)
    rng = Random(seed)
    members = [host.endpoint for host in world.hosts]
    for _ in range(4):
        some = rng.sample(members, rng.randint(1, 11))
        trouble: list[Callable[[], object]] = [
            lambda: world.isolate(some),  # noqa: B023 - called at once
            lambda: world.partition([some, [member for member in members if member not in some]]),  # noqa: B023 - called in this turn
            lambda: world.link(ANY, some, Link(loss=0.9)),  # noqa: B023 - called in this turn
            lambda: world.link(some, ANY, Link(loss=0.9)),  # noqa: B023 - called in this turn
        ]
        rng.choice(trouble)()
        world.run(rng.uniform(5.0, 60.0))
        world.heal()
        world.run(rng.uniform(0.0, 10.0))
    world.expect_agreement(300.0)
    settled(world)


# -- the next view comes in another way


def test_an_evicted_member_reports_a_restored_quorum_with_its_next_view() -> None:
    world = stable_cluster(7, 1)
    few = ["m5:7400", "m6:7400"]
    world.isolate(few)
    processes = [world.processes_of(address)[-1] for address in few]
    assert world.run_until(lambda: all(map(lost, processes)), 60.0)
    world.heal()
    world.expect_agreement(60.0)
    for life in processes:
        assert [type(event) for _, event in life.events] == [QuorumLost, Evicted, QuorumRestored]
        first = next(seen for seen in life.views if seen.at > life.events[1][0])
        assert life.events[-1] == (first.at, QuorumRestored(first.configuration.version))


def test_a_forced_cluster_restores_the_quorum() -> None:
    world = stable_cluster(5, 1)
    world.crash(["m2:7400", "m3:7400", "m4:7400"], silent=True)
    processes = world.live
    assert world.run_until(lambda: all(map(lost, processes)), 60.0)
    world.force_new_cluster("m0:7400")
    world.expect_agreement(10.0)
    for life in processes:
        assert life.configuration is not None
        assert quorum_events(life)[-1] == QuorumRestored(life.configuration.version)


def test_a_snapshot_restores_the_quorum() -> None:
    world = stable_cluster(6, 1, Settings.lan(view_history=1))
    world.isolate("m5:7400")
    life = world.processes_of("m5:7400")[-1]
    assert world.run_until(lambda: lost(life), 60.0)
    # both are in the views that it misses, of which the cuts are kept no longer
    heard: list[object] = []
    world.subscribe(lambda member, event: heard.append(event) if member == Endpoint("m5", 7400) else None)
    world.heal()
    world.expect_agreement(60.0)
    settled(world)
    at = next(at for at, event in enumerate(heard) if isinstance(event, QuorumRestored))
    assert isinstance(heard[at - 1], Installed)


# -- what those drawn tell


def drawn(size: int, answers: Sequence[bool]) -> bool | None:
    view = configuration(size)
    sync = RandomSync(view, view.endpoints[0], LAN, Random(1))
    for at, answered in enumerate(answers):
        asked = sync.draw((), float(at))
        if answered and asked is not None:
            sync.on_heard(asked)
    return sync.majority


@pytest.mark.parametrize(
    ("size", "heard", "told"),
    [(2, 0, False), (2, 1, True), (3, 1, True), (4, 1, False), (4, 2, True), (5, 1, False), (5, 2, True)],
)
def test_in_a_small_cluster_a_majority_of_all_members_has_to_answer(
    size: int, heard: int, told: bool
) -> None:
    assert drawn(size, [number < heard for number in range(size - 1)]) is told


def test_an_empty_sample_says_nothing_about_the_quorum() -> None:
    assert drawn(100, []) is None


# -- what a planted bug would do


def never_taken_back(plant: pytest.MonkeyPatch) -> None:
    """Only a view ends it."""
    plant.setattr(RandomSync, "majority", property(lambda levelling: None))


def any_answer_takes_it_back(plant: pytest.MonkeyPatch) -> None:
    plant.setattr(RandomSync, "majority", property(lambda levelling: any(levelling._drawn.values())))


def forgotten_with_the_epoch(plant: pytest.MonkeyPatch) -> None:
    """What was told before an eviction is not remembered after it."""
    real = transitions.stop

    def stop(parts: Parts, now: float) -> None:
        real(parts, now)
        parts.context.quorum_lost = False

    plant.setattr(transitions, "stop", stop)


@pytest.mark.parametrize(
    ("bug", "check"),
    [
        pytest.param(
            never_taken_back, lambda: test_a_quorum_is_restored_when_the_links_are_healed(40, 1), marks=SLOW
        ),
        pytest.param(any_answer_takes_it_back, lambda: stays_lost(60, 3), marks=SLOW),
        (forgotten_with_the_epoch, test_an_evicted_member_reports_a_restored_quorum_with_its_next_view),
    ],
)
def test_the_tests_above_find_planted_bugs(
    bug: Callable[[pytest.MonkeyPatch], None], check: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each check is one of the tests above, which pass without it."""
    bug(monkeypatch)
    with pytest.raises(AssertionError):
        check()


@pytest.mark.slow
def test_a_member_survives_a_quorum_that_is_lost_for_days() -> None:
    """Short times stand for longer ones: it begins more than a thousand rounds."""
    settings = Settings.local(fast_round_timeout=0.002, coordinator_stagger=0.002)
    world = World(1, settings)
    members = world.add_members(5)
    world.start()
    world.expect_agreement(30.0)
    (left,) = world.processes_of(members[0])
    world.crash(members[2:], silent=True)
    assert world.run_until(lambda: left.node.stats["classic_rounds"] > 1100, 1000.0)
    assert lost(left)
    world.start(members[2:])
    world.expect_agreement(30.0)
    assert not lost(left)


@pytest.mark.parametrize("seconds", [5.0, 7.0, 9.0])
def test_no_quorum_is_lost_after_the_other_voters_have_resumed(seconds: float) -> None:
    world = stable_cluster(3, 1)
    awake, *others = world.live
    world.run(5.0)
    world.pause([one.host.endpoint for one in others], seconds)
    world.run(seconds + 1.0)
    assert not world.run_until(lambda: lost(awake), 30.0)
