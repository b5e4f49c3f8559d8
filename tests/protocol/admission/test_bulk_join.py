"""A crowd joins in one view, and no process works for everybody."""

from collections import Counter, defaultdict

import pytest

from rapid.protocol.admission.cohort import FANOUT
from rapid.protocol.messages import Decided, Joiners, JoinRequest, Probe, Snapshot
from rapid.protocol.outputs import JoinFailed
from rapid.settings import Settings
from rapid.simulation import Processors, World
from tests.support.markers import SLOW

FOUNDER = "m0:7400"


def crowd(size, *, seeds=1, running=1, voters=None, **options):
    """Return a world in which the first seeds run, and the messages sent from now on, by kind and sender."""
    world = World(1, **options)
    names = [f"m{number}:7400" for number in range(seeds)]
    world.add_members(voters or size, seeds=names)
    if voters:
        world.add_members(size - voters, seeds=names, votes=False)
    if running:
        world.start(names[:running])
        world.expect_agreement(30.0)
    sent = defaultdict(Counter)
    world.watch(lambda sender, message: sent[type(message)].update([str(sender)]))
    return world, sent


def sizes(world):
    return [view.configuration.size for view in world.processes_of(FOUNDER)[0].views]


def first_sponsor(world, kind, act):
    """Call ``act`` with the first joiner that sends this kind of message; return a list that will hold it."""
    found = []

    def watch(sender, message):
        if type(message) is kind and str(sender) != FOUNDER and not found:
            found.append(sender)
            act(sender)

    world.watch(watch)
    return found


@pytest.mark.parametrize(
    ("seeds", "running"),
    [
        (1, 1),
        (1, 0),
        pytest.param(3, 0, marks=SLOW),
        pytest.param(3, 1, marks=SLOW),
        pytest.param(3, 3, marks=SLOW),
    ],
)
def test_nobody_probes_or_serves_more_than_a_few_joiners(seeds, running):
    world, sent = crowd(200, seeds=seeds, running=running, processors=Processors.measured(members=1))
    world.start()
    world.expect_agreement(5.0)
    assert [size for size in sizes(world) if size > 3] == [200]
    assert max(sent[Snapshot].values()) <= 3 * FANOUT
    assert max(sent[Probe].values()) <= 5 * FANOUT


def test_the_joiners_of_all_seeds_count_as_one_crowd_that_needs_no_reports():
    world, sent = crowd(48, seeds=3, running=3)
    reported = []
    world.watch(lambda _, message: reported.extend(getattr(message, "alerts", ())))
    world.start(over=0.05)
    world.expect_agreement(5.0)
    assert [size for size in sizes(world) if size > 3] == [48]
    assert max(sent[Probe].values()) < 40
    assert not reported


def test_the_seeds_share_the_joiners():
    world, sent = crowd(200, seeds=4, running=4)
    world.start()
    world.expect_agreement(5.0)
    shares = [world.processes_of(f"m{number}:7400")[0].node.stats["joiners_delegated"] for number in range(4)]
    assert min(shares) >= 16
    assert sent[JoinRequest].total() == 196


def test_the_wards_of_a_silent_sponsor_join_in_the_same_view():
    world, _ = crowd(60)
    found = first_sponsor(world, Joiners, world.isolate)
    world.start()
    assert world.run_until(lambda: len(sizes(world)) > 1, 2.0)
    assert sizes(world) == [1, 59]
    assert found[0] not in world.view_of(FOUNDER)
    assert world.stats()["wards_taken_over"] == FANOUT


def test_the_wards_of_a_sponsor_that_fails_with_the_view_get_it_from_their_observers():
    world, sent = crowd(60)
    found = first_sponsor(world, Snapshot, world.isolate)
    world.start()
    others = [host.endpoint for host in world.hosts]
    assert world.run_until(lambda: all(world.view_of(one) is not None for one in others), 3.0)
    assert found
    assert sent[JoinRequest].total() == 59, "nobody had to ask the seed again"


@pytest.mark.parametrize(
    "number", [pytest.param(1, marks=SLOW), 9, pytest.param(18, marks=SLOW), 30, pytest.param(59, marks=SLOW)]
)
def test_a_joiner_that_fails_its_health_check_is_not_admitted(number):
    world = World(1)
    sick = f"m{number}:7400"
    for at in range(60):
        world.add(f"m{at}:7400", seeds=[FOUNDER], health_check=lambda peer: str(peer) != sick)
    world.start(FOUNDER)
    world.expect_agreement(5.0)
    world.start()
    world.run(2.0)
    assert sizes(world) == [1, 59]
    assert world.view_of(sick) is None


def test_a_sponsor_without_a_health_check_cannot_vouch_for_a_seed_that_has_one():
    world = World(1)
    world.add(FOUNDER, health_check=lambda peer: not peer.host.endswith("7"))
    world.add_members(59, seeds=[FOUNDER])
    world.start(FOUNDER)
    world.expect_agreement(5.0)
    world.start()
    assert world.run_until(lambda: len(sizes(world)) > 1, 3.0)
    assert sizes(world) == [1, 54]


def test_a_joiner_that_gives_up_is_not_admitted_on_its_sponsors_report():
    world, _ = crowd(60)
    gone = []

    def watch(sender, message):
        if type(message) is Joiners and message.verified and not gone:
            gone.append(message.members[0].endpoint)
            world.black_hole(sender, FOUNDER, both=False)
            world.after(0.0, lambda: world.leave(gone[0]))
            world.after(0.05, lambda: (world.heal(), world.inject(FOUNDER, message)))

    world.watch(watch)
    world.start()
    assert world.run_until(lambda: len(sizes(world)) > 1, 3.0)
    assert gone[0] not in world.view_of(FOUNDER)
    assert sizes(world) == [1, 59]


@pytest.mark.slow
def test_a_joiner_outlasts_its_timeout_while_the_crowd_grows():
    settings = Settings.lan(join_timeout=2.0, join_attempt_timeout=0.3)
    world, _ = crowd(400, settings=settings, processors=Processors(accepted=1e-3, members=1))
    for number, host in enumerate(world.hosts[1:]):
        world.after(number / 150, lambda host=host: world.start(host.endpoint))
    world.run(2.7)
    world.expect_agreement(10.0)
    assert sizes(world) == [1, 400]
    assert not world.stats()[JoinFailed.__name__]


def test_a_joiner_backs_off_from_a_seed_that_is_overloaded():
    world, sent = crowd(300, processors=Processors(accepted=0.03, members=1))
    world.start()
    world.expect_agreement(20.0)
    assert max(sent[JoinRequest].values()) <= 4


@pytest.mark.slow
def test_with_few_voters_a_decision_spreads_along_the_overlay():
    world, sent = crowd(150, voters=3)
    world.start()
    world.expect_agreement(5.0)
    world.run(3.0)
    world.crash(["m50:7400", "m90:7400"])
    world.expect_agreement(1.5)
    assert max(sent[Decided].values()) <= Settings().k + 2
    assert world.stats()["cuts_caught_up"] <= 5
