"""A planned change costs each member about three messages, and no single fault holds it up for long."""

from collections import Counter

import pytest

from rapid.overlay.agreed_values import Value
from rapid.protocol.epoch.tree import find_branch
from rapid.protocol.messages import Decided, GossipBatch, Probe, ProbeAck
from rapid.settings import Settings
from rapid.simulation import World
from tests.protocol.builders import configuration
from tests.protocol.harness import view
from tests.protocol.scripted_network import ScriptedNetwork
from tests.support.markers import SLOW

CHANGES = {
    "update": lambda world, member: world.update([member], metadata={"at": str(world.now)}),
    "write": lambda world, member: world.call(
        world.processes_of(member)[-1], lambda node, now: node.write(Value("tick", 1, b""), None, now)
    ),
    "join": lambda world, member: world.start(world.add_members(1, seeds=[member])),
    "leave": lambda world, member: world.leave([member]),
}


def start(size, **settings):
    world = World(1, Settings.lan(**settings))
    world.add_members(size)
    world.start()
    world.expect_agreement(60.0)
    world.run(3.0)
    return world


def count_messages(world):
    """Return a counter of the messages from now on, by their type, without probes."""
    sent = Counter()
    world.watch(lambda _, message: isinstance(message, Probe | ProbeAck) or sent.update([type(message)]))
    return sent


def time_change(world, change, member, besides=()):
    """Return the seconds until the members have the next view."""
    began, version = world.now, world.newest.version
    others = [
        one for one in world.newest.endpoints if one not in besides and (one, change) != (member, "leave")
    ]
    CHANGES[change](world, member)
    assert world.run_until(lambda: all(world.view_of(one).version > version for one in others), 5.0)
    return world.now - began


def find_inner(view):
    """Return the member below the root with the most children."""
    return max(view.voters[1:], key=lambda member: len(find_branch(view, member)[1]))


@pytest.mark.parametrize("size", [2, 3, 7, 21, 100, 300])
def test_parents_and_children_agree_on_one_shallow_tree_along_the_probes(size):
    members = configuration(size)
    branches = {member: find_branch(members, member) for member in members.voters}
    parents = {child: member for member, (_, children) in branches.items() for child in children}
    assert parents == {member: parent for member, (parent, _) in branches.items() if parent}
    assert sum(len(children) for _, children in branches.values()) == size - 1
    for member, above in parents.items():
        assert member in members.subjects(above)
        for _ in range(4):
            above = parents.get(above, above)
        assert above == members.voters[0]


@pytest.mark.parametrize("size", [6, 12, 21, 22, pytest.param(100, marks=SLOW)])
def test_each_member_sends_few_messages_and_hears_the_decision_once(size):
    world = start(size)
    sent = count_messages(world)
    for change in CHANGES:
        sent.clear()
        version, size = world.newest.version, world.newest.size
        assert time_change(world, change, world.newest.voters[-1]) < 0.15
        world.run(1.5)
        assert world.newest.version == version + 1
        assert sent.total() <= (5.5 if change == "join" else 3.2) * size, change
        assert sent[Decided] <= size, change


def test_leavers_pass_the_decision_on_and_nobody_sends_it_past_them():
    world = start(30)
    sent, leavers = count_messages(world), world.newest.voters[10:]
    world.leave(leavers)
    world.run(1.0)
    assert world.agreed()
    assert sent[Decided] <= 29 + len(leavers)


@pytest.mark.parametrize("size", [5, 10, 20, pytest.param(30, marks=SLOW)])
def test_no_silent_member_below_the_root_holds_up_an_update(size):
    world = start(size, detector_window=100, detector_failures=100)
    root, *others = world.newest.voters
    times = []
    for silent in others:
        world.isolate(silent)
        times.append(time_change(world, "update", root, besides=[silent]))
        world.heal()
        world.expect_agreement(10.0)
        world.run(0.6)
    assert sorted(times)[len(times) // 2] < 0.04
    assert max(times) < 0.15


@pytest.mark.parametrize("change", ["update", "write", "leave"])
def test_the_second_voter_of_a_full_mesh_replaces_a_silent_root_within_its_turn(change):
    world = start(12)
    root, *_, member = world.newest.voters
    world.crash([root], silent=True)
    settings = world.settings
    window = settings.batch_idle_window if change == "write" else 2 * settings.join_idle_window
    assert time_change(world, change, member, besides=[root]) < window + settings.coordinator_stagger + 0.01
    assert world.stats()["flood_causes:stall"]
    assert not world.stats()["classic_rounds"]


@pytest.mark.parametrize("size", [20, 30])
def test_a_killed_parent_delays_nobody(size):
    world = start(size)
    world.crash([killed := find_inner(world.newest)])
    assert time_change(world, "update", world.newest.voters[0], besides=[killed]) < 0.05


@pytest.mark.first_case
@pytest.mark.parametrize("change", CHANGES)
def test_a_root_that_is_killed_after_its_proposal_is_removed_as_fast_as_at_other_times(change):
    world, killed_at = start(23), []
    root, *others, last = world.newest.voters

    def kill(sender, message):
        if isinstance(message, GossipBatch) and message.proposals and sender in others and not killed_at:
            killed_at.append(world.now)
            world.after(0, lambda: world.crash(root))

    world.watch(kill)
    CHANGES[change](world, last)
    assert world.run_until(lambda: not any(root in world.view_of(one) for one in others), 5.0)
    assert world.now - killed_at[0] < 1.0


def test_the_members_count_the_votes_themselves_if_the_root_falls_silent_after_its_proposal():
    world = start(12)
    root, *others = world.newest.voters
    world.black_hole(others, root, both=False)
    assert time_change(world, "update", root, besides=[root]) < 0.3
    assert not world.stats()["classic_rounds"]


def test_requests_that_keep_the_root_waiting_cause_no_flood():
    world = start(20)
    sent, version = count_messages(world), world.newest.version
    for member in world.newest.voters[-6:]:
        CHANGES["update"](world, member)
        world.run(0.015 if not sent else 0.09)
    world.run(1.0)
    assert world.newest.version <= version + 2
    assert not world.stats()["gossip_floods"]
    assert sent.total() < 8 * 20


@pytest.mark.parametrize("size", [12, 24])
def test_a_lost_decision_is_fetched_before_the_next_probes(size):
    network = ScriptedNetwork(settings=Settings.lan(probe_interval=20.0, report_lifetime=600.0))
    nodes = network.form(size)
    before = view(nodes[0])
    inner = find_inner(before)
    network.script = lambda _, to, message: None if to == inner and isinstance(message, Decided) else message
    nodes[0].write(Value("tick", 1, b""), None, network.now)
    network.settle(nodes[0])
    assert network.until(lambda: any(view(node).version > before.version for node in nodes), 2.0)
    assert network.until(lambda: all(view(node).version > before.version for node in nodes), 0.3)


def test_a_failure_in_a_full_mesh_never_waits_for_the_tree():
    world = start(12)
    batches = []
    world.watch(lambda _, message: isinstance(message, GossipBatch) and batches.append(message))
    world.crash(world.newest.voters[-1:])
    world.expect_agreement(1.0)
    assert batches
    assert not any(batch.collected for batch in batches)
    assert not world.stats()["gossip_floods"]
