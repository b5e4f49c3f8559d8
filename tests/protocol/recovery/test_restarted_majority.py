"""When most voters have restarted, nobody can agree any more, and all form a new cluster together."""

from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Member
from rapid.protocol.messages import ProbeAck
from rapid.protocol.outputs import Evicted, QuorumLost, QuorumRestored
from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES, ExclusiveWork
from tests.protocol.harness import Net, agree, at
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW
from tests.support.node_ids import id_of

LAN = Settings.lan()
OTHER = id_of("other")


def configuration(voters: int, others: int = 0) -> Configuration:
    members = [Member(at(number), id_of(number), votes=number < voters) for number in range(voters + others)]
    return Configuration.of(ClusterId(b"c" * 16), 1, members, 10)


def test_forged_answers_end_no_cluster() -> None:
    """Anyone can send an acknowledgement, but nobody else knows the number of the probe."""
    net = Net()
    nodes = net.form(3)
    for number in range(2000):
        for other in (1, 2):
            ack = ProbeAck(at(other), OTHER, number, None, 0, 0)
            nodes[0].receive(ack, net.now)
            net.settle(nodes[0])
        net.run(0.002)
    assert not any(isinstance(event, QuorumLost) for event in net.events[at(0)])
    net.run(5.0)
    assert agree(nodes, 3)


@pytest.mark.parametrize("silent", [False, True])
@pytest.mark.parametrize("seeds_restart", [False, True])
@pytest.mark.parametrize(
    ("size", "restarted"), [(2, 1), (3, 2), (4, 2), (5, 3), (9, 8), pytest.param(40, 20, marks=SLOW)]
)
def test_a_majority_restarts(size: int, restarted: int, seeds_restart: bool, silent: bool) -> None:
    world = stable_cluster(size, 1)
    old = world.view_of("m0:7400")
    members = [host.endpoint for host in world.hosts]
    gone = members[:restarted] if seeds_restart else members[-restarted:]
    others = [world.processes_of(member)[0] for member in members if member not in gone]
    world.crash(gone, silent=silent)
    world.run(0.5)
    world.start(gone)
    world.run(1.0)
    assert world.expect_agreement(15.0) < 10.0
    new = world.view_of("m0:7400")
    assert old is not None
    assert new is not None
    assert (new.size, new.cluster_id != old.cluster_id) == (size, True)
    for process in others:
        events = [type(event) for _, event in process.events]
        assert Evicted not in events, "it keeps its view until it has another one"
        assert events.count(QuorumLost) == events.count(QuorumRestored)


def test_the_first_seed_forms_the_new_cluster_although_it_wants_no_vote() -> None:
    world = stable_cluster(3, 1)
    world.crash(["m1:7400", "m2:7400"])
    world.update("m0:7400", votes=False)
    world.restart(["m1:7400", "m2:7400"])
    world.expect_agreement(60.0)
    view = world.view_of("m0:7400")
    assert view is not None
    assert view.size == 3


@pytest.mark.parametrize("evicted", [0, 1])
def test_an_evicted_seed_helps_to_elect_the_founder(evicted: int) -> None:
    """Where ``bootstrap_expect`` is set, the founder needs the votes of a majority of the seeds."""
    world = World(1)
    members = world.add_members(4, seeds=["m0:7400", "m1:7400"], expected=2)
    world.start()
    world.expect_agreement(30.0)
    world.isolate([members[evicted]])
    isolated = members[evicted]
    assert world.run_until(lambda: (view := world.view_of(members[3])) is None or isolated not in view, 30.0)
    world.crash([members[1 - evicted], members[2]])
    world.heal()
    world.start([members[1 - evicted], members[2]])
    world.expect_agreement(30.0)
    view = world.view_of(members[3])
    assert view is not None
    assert view.size == 4


def test_the_members_wait_for_those_that_may_return() -> None:
    """Three of five have crashed, but only two of them have restarted: the third one may just be cut off."""
    world = stable_cluster(5, 1)
    old = world.view_of("m0:7400")
    world.crash(["m2:7400", "m3:7400", "m4:7400"], silent=True)
    world.run(1.0)
    world.start(["m2:7400", "m3:7400"])
    world.run(25.0)
    assert world.view_of("m0:7400") == world.view_of("m1:7400") == old
    world.start("m4:7400")
    assert world.run_until(lambda: world.view_of("m0:7400") != old, 10.0)


@pytest.mark.parametrize("seed", range(1, 7))
@pytest.mark.parametrize(("size", "restarted"), [(2, [0]), (2, [1]), (3, [0, 1]), (5, [2, 3, 4])])
def test_no_item_has_two_owners_while_the_new_cluster_forms(
    size: int, restarted: list[int], seed: int
) -> None:
    """The new cluster waits for the leases of the old one, whose majority has granted none since it ended."""
    world = World(seed)
    members = [str(member) for member in world.add_members(size)]
    work = ExclusiveWork(world, Random(seed), share=1.0)
    world.start()
    world.expect_agreement(30.0)
    assert world.run_until(lambda: work.neglected() is None, 10.0)
    gone = [members[number] for number in restarted]
    world.crash(gone)
    world.start(gone)
    clusters: set[ClusterId] = set()
    for _ in range(300):
        world.run(0.05)
        views = [process.views[-1].configuration for process in world.live if process.views]
        clusters.update(view.cluster_id for view in views)
        for name in NAMES:
            owners = [owner for cluster_id in clusters for owner in work.owners(cluster_id, name)]
            assert len(owners) <= 1, f"{name} at {world.now}"
    assert len(clusters) >= 2
    assert work.neglected() is None
