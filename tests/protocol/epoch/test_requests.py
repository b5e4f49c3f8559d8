"""In a large cluster, each member reports its own update or leave, and a wave costs about as much as one."""

from collections import Counter

import pytest

from rapid.detection.alert import Alert, Status
from rapid.protocol.epoch.departures import Departures
from rapid.protocol.messages import Probe, ProbeAck
from rapid.settings import Settings
from rapid.simulation import World
from tests.protocol.epoch.test_convergecast import ALL_RINGS, VIEW, Proband, parent_of
from tests.support.markers import SLOW

READY = {"ready": "yes"}


def start(size, *, voters=None, settings=None):
    world = World(1, settings, trace_limit=0)
    for number in range(size):
        world.add(f"m{number}:7400", votes=number < (voters or size))
    world.start()
    world.expect_agreement(60.0)
    world.run(4.0)
    return world


def has_arrived(world, updated=(), left=(), besides=()):
    def has_all(view):
        return all(one not in view for one in left) and all(view.member(one).metadata for one in updated)

    staying = [one for one in world.live if one.host.endpoint not in (*left, *besides)]
    return all(has_all(one.configuration) for one in staying)


def count_messages(world, updated=(), left=()):
    """Make these changes in one view, and return the messages by kind, other than probes."""
    sent, version = Counter(), world.newest.version
    world.watch(lambda _, one: sent.update([type(one).__name__] * (not isinstance(one, Probe | ProbeAck))))
    if updated:
        world.update(updated, metadata={"version": str(version)})
    if left:
        world.leave(left)
    world.run(2.0)
    assert world.agreed()
    assert world.newest.version == version + 1
    return sent.copy()


def cost_of_waves(world):
    """Return the messages when all update and when half leave, as multiples of those of one update."""
    members = list(world.newest.endpoints)
    single = count_messages(world, updated=members[-1:]).total()
    updates = count_messages(world, updated=members).total()
    return updates / single, count_messages(world, left=members[::2]).total() / single


@pytest.mark.parametrize("size", [22, pytest.param(60, marks=SLOW)])
def test_a_wave_costs_about_as_much_as_a_single_change(size):
    world = start(size)
    updates, leaves = cost_of_waves(world)
    assert updates < 1.5
    assert leaves < 1.7
    assert not world.stats()["gossip_floods"]


def test_many_voters_with_some_other_members_need_no_observers_either():
    world = start(34, voters=28)
    members = list(world.newest.endpoints)
    assert "UpdateRequest" not in count_messages(world, updated=members)
    assert "Leaving" not in count_messages(world, left=members[::3])


def test_a_non_voter_that_reaches_no_voter_asks_its_observers_after_all():
    world = start(60, voters=22)
    view = world.newest
    member = next(one for one in view.endpoints if sum(map(view.votes, (one, *view.observers(one)))) <= 2)
    assert not view.votes(member)
    world.black_hole(member, [one for one in view.voters if one not in view.observers(member)], both=False)
    world.update(member, metadata=READY)
    assert world.run_until(lambda: world.newest.member(member).metadata, 5.0)


FAULTS = {
    "killed": lambda world, member, peer: world.crash(peer),
    "silent": lambda world, member, peer: world.crash(peer, silent=True),
    "hung": lambda world, member, peer: world.pause(peer, 60.0),
    "leaving": lambda world, member, peer: world.leave(peer),
    "unreachable": lambda world, member, peer: world.black_hole(member, peer, both=False),
}


@pytest.mark.parametrize("leaves", [False, True], ids=["update", "leave"])
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("recipient", ["parent", "root"])
def test_a_request_succeeds_whatever_happens_to_its_first_recipient(recipient, fault, leaves):
    world = start(24)
    view = world.newest
    root = view.voters[0]
    member = next(one for one in view.voters[1:] if (parent_of(view, one) == root) is (recipient == "root"))
    FAULTS[fault](world, member, peer := parent_of(view, member))
    if leaves:
        world.leave(member)
    else:
        world.update(member, metadata=READY)
    change = {"left" if leaves else "updated": [member]}
    assert world.run_until(lambda: has_arrived(world, **change, besides=[peer]), 3.0)
    assert not world.stats()["Evicted"]


def test_the_next_voter_proposes_a_whole_wave_if_the_root_is_silent():
    world = start(40)
    root, *others = world.newest.voters
    version = world.newest.version
    world.crash(root, silent=True)
    world.update(others, metadata=READY)
    assert world.run_until(lambda: has_arrived(world, updated=others), 3.0)
    assert (world.newest.version, world.stats()["classic_rounds"]) == (version + 1, 0)


def leave_after_failures(dead, leaving, settings=None):
    """Let some of 46 members leave, just after others have failed silently."""
    world = start(46, settings=settings)
    _, *others = world.newest.voters
    parents = {parent_of(world.newest, one) for one in others}
    failed = sorted(others, key=parents.__contains__)[:dead]  # so that all requests reach the root
    world.crash(failed, silent=True)
    world.leave([one for one in others if one not in failed][-leaving:])
    return world


def keeps_its_quorum(dead, leaving):
    world = leave_after_failures(
        dead, leaving, Settings(detector_window=100, detector_failures=100, leave_timeout=60)
    )
    return not world.run_until(lambda: not world.has_quorum(world.newest), 20.0)


@pytest.mark.parametrize(("dead", "leaving"), [(11, 25), pytest.param(22, 2, marks=SLOW)])
def test_leaves_wait_if_the_voters_that_stay_are_no_quorum(dead, leaving):
    assert keeps_its_quorum(dead, leaving)


@pytest.mark.parametrize(("dead", "leaving"), [(11, 25), pytest.param(22, 2, marks=SLOW)])
def test_the_check_finds_leaves_that_do_not_wait(monkeypatch, dead, leaving):
    monkeypatch.setattr(Departures, "permit", lambda *arguments: True)
    assert not keeps_its_quorum(dead, leaving)


@pytest.mark.slow
def test_leaves_that_have_waited_are_agreed_with_the_failures():
    world = leave_after_failures(11, 25)
    world.expect_agreement(15.0)
    assert world.newest.size == 10


def test_a_single_leave_opens_no_connection_to_check_the_quorum():
    world = start(60)
    root, *_, leaver = world.newest.voters
    probes = Counter()
    world.watch(lambda sender, one: probes.update([sender] * (isinstance(one, Probe) and one.sequence > 1e6)))
    world.leave(leaver)
    assert world.run_until(lambda: leaver not in world.newest, 0.2)
    assert probes.keys() == {root}
    assert probes[root] <= world.settings.k


# -- one member


@pytest.mark.parametrize(("status", "is_own"), [(Status.DOWN, True), (Status.LEAVING, False)])
def test_a_member_has_all_rings_only_for_its_own_request(status, is_own):
    member = Proband()
    subject, other, *_ = member.others
    member.receive(
        1.0, alerts=(Alert(subject if is_own else other, VIEW.member(subject), status, ALL_RINGS),)
    )
    assert member.context.stats["rejected:alert_not_an_observer"] == 1
