"""Ordinary restarts and partitions, after which each item must still have exactly one worker."""

from itertools import permutations
from random import Random

import pytest

from rapid.protocol.outputs import Evicted, Installed, QuorumLost, QuorumRestored
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES, ExclusiveWork, owner_of
from tests.support.markers import SLOW

SEEDS = pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.verify)])


class Service:
    """Members that work on items. The world raises as soon as an item has two workers without an excuse."""

    def __init__(self, seed, size, seeds=1, **options):
        self.world = World(seed)
        self.work = ExclusiveWork(self.world, Random(seed), share=1.0)
        self.seeds = [f"m{number}:7400" for number in range(seeds)]
        self.members = self.world.add_members(size, seeds=self.seeds, **options)

    def begin(self):
        self.world.start()
        self.world.expect_agreement(20.0)
        self.world.run(25.0)
        self.cluster_id = self.world.view_of(self.members[0]).cluster_id
        assert self.works()
        return self.world, self.members

    def works(self):
        workers = self.work.workers()
        return all(len(workers.get((0, name), ())) == 1 for name in NAMES)

    def leave(self, members):
        for member in members:
            self.world.leave(member)
            self.world.run(5.0)  # a leaver waits until its lease has ended

    def expect_the_old_cluster(self, within=40.0):
        world = self.world
        world.run(8.0)
        world.expect_agreement(within)
        assert world.run_until(self.works, 10.0)
        assert {process.membership.cluster_id for process in world.live} == {self.cluster_id}


@SEEDS
def test_the_first_work_begins_within_seven_seconds(seed):
    service = Service(seed, 5)
    service.world.start()
    assert service.world.run_until(service.works, 7.0)


@SEEDS
@pytest.mark.parametrize("restarted", [2, 4])
def test_the_only_seed_restarts_with_other_members(seed, restarted):
    service = Service(seed, 5)
    world, members = service.begin()
    service.leave(members[:restarted])
    world.start(members[:restarted])
    service.expect_the_old_cluster()


@SEEDS
def test_the_only_seed_restarts_while_a_member_hangs(seed):
    service = Service(seed, 5)
    world, members = service.begin()
    world.pause(members[-1], 15.0)
    world.restart(members[0])
    world.run(15.0)
    service.expect_the_old_cluster()


@SEEDS
def test_a_new_cluster_waits_for_members_that_find_it_late(seed):
    service = Service(seed, 5)
    world, members = service.begin()
    service.leave(members[:1])
    world.isolate(members[0])
    world.start(members[0])
    world.after(3.2, world.heal)
    for _ in range(80):
        world.run(0.1)
        assert all(len(workers) <= 1 for workers in service.work.workers().values())
    service.expect_the_old_cluster()


@SEEDS
def test_the_only_seed_restarts_while_discovery_lists_nobody(seed):
    service = Service(seed, 3)
    world, members = service.begin()
    world.set_seeds(members, [])
    service.leave(members[:1])
    world.set_seeds(members, service.seeds)
    world.start(members[:1])
    service.expect_the_old_cluster()


@SEEDS
@pytest.mark.parametrize("old_seed", ["leaves", "loses its machine", "stays"])
def test_the_only_seed_is_replaced_at_a_new_address(seed, old_seed):
    service = Service(seed, 3)
    world, members = service.begin()
    if old_seed == "leaves":
        service.leave(members[:1])
    elif old_seed == "loses its machine":
        world.crash(members[0], silent=True)
    world.set_seeds(members, ["new:7400"])
    world.start(world.add("new:7400", seeds=["new:7400"]))
    service.expect_the_old_cluster()


@SEEDS
@pytest.mark.parametrize("name", ["", "jobs"])
def test_one_owner_remains_when_a_partition_heals(seed, name):
    service = Service(seed, 5, seeds=5, expected=3, cluster_name=name)
    world, members = service.begin()
    service.leave(members[:3])
    world.partition([members[:3], members[3:]])
    world.start(members[:3])
    world.run(27.0)
    assert not service.works(), "without state, the hidden cluster works as well"
    world.heal()
    world.run(10.0)
    assert service.works()
    world.run(30.0)
    assert service.works()
    assert world.agreed() == bool(name)


@SEEDS
def test_five_durable_voters_stopped_and_started_in_turn_stay_one_cluster(seed):
    service = Service(seed, 5, seeds=3, durable=True)
    world, members = service.begin()
    for member, pause in zip(members, (3.0, 3.0, 3.0, 0.0, 0.0), strict=True):
        world.crash(member)
        world.run(pause)
    for member in members[:4]:
        world.start(member)
        world.run(3.0)
    world.crash(members[3])
    world.run(38.0)
    world.start(members[3:])
    service.expect_the_old_cluster()


@pytest.mark.parametrize("lost_files", [0, 2])
def test_an_evicted_first_seed_with_its_file_founds_no_cluster(lost_files):
    service = Service(0, 5, seeds=3, durable=True)
    world, members = service.begin()
    events = []
    world.subscribe(lambda endpoint, event: endpoint == members[0] and events.append(event))
    world.isolate(members[0])
    world.run(15.0)
    world.heal()
    assert world.run_until(lambda: any(isinstance(event, Evicted) for event in events), 10.0)
    world.crash(members[1:])
    world.run(1.0)
    world.restart(members[0])
    for member in members[1 : 1 + lost_files]:
        world.processes_of(member)[-1].host.disk = None
        world.start(member)
    world.run(90.0)
    founded = {event.configuration.cluster_id for event in events if isinstance(event, Installed)}
    assert founded <= {service.cluster_id}
    if not lost_files:
        world.start(members[1:])
        service.expect_the_old_cluster(within=90.0)


@pytest.mark.parametrize("returning", list(permutations(range(3), 2)))
def test_any_two_of_three_durable_voters_continue(returning):
    service = Service(1, 3, seeds=3, durable=True)
    world, members = service.begin()
    for member in members:
        world.crash(member)
        world.run(3.0)
    for number in returning:
        world.start(members[number])
        world.run(40.0)
    service.expect_the_old_cluster()


@pytest.mark.parametrize("missing", range(5))
def test_any_four_of_five_durable_voters_continue(missing):
    service = Service(2, 5, seeds=3, durable=True)
    world, members = service.begin()
    for member in members:
        world.crash(member)
        world.run(3.0)
    world.start(members[:missing] + members[missing + 1 :])
    service.expect_the_old_cluster()


@SEEDS
@pytest.mark.parametrize("size", [1, 3])
def test_a_restart_from_a_file_gives_a_newer_token(seed, size):
    service = Service(seed, size, durable=True)
    world, members = service.begin()
    for _ in range(2):
        world.crash(members)
        world.start(members)
        service.expect_the_old_cluster()


@SEEDS
def test_a_replaced_voter_reports_no_quorum_before_it_is_back_in_the_view(seed):
    service = Service(seed, 5, seeds=3, durable=True)
    world, members = service.begin()
    world.crash(members[0])
    world.run(3.0)
    service.leave(members[1:2])
    events = []
    world.subscribe(lambda endpoint, event: endpoint == members[0] and events.append(event))
    world.start(members[0])
    service.expect_the_old_cluster()
    kinds = [type(event) for event in events if isinstance(event, Installed | QuorumLost | QuorumRestored)]
    assert kinds[:4] == [Installed, QuorumLost, Installed, QuorumRestored]


def test_an_update_survives_a_restart_with_the_same_arguments():
    service = Service(1, 3, durable=True)
    world, members = service.begin()
    world.update(members[2], metadata={"draining": "yes"}, votes=False)
    world.run(3.0)
    world.crash(members)
    world.start(members)
    service.expect_the_old_cluster()
    member = world.view_of(members[0]).member(members[2])
    assert (member.metadata, member.votes) == ({"draining": "yes"}, False)


@SEEDS
@pytest.mark.parametrize("voters", [3, pytest.param(5, marks=SLOW)])
def test_a_worker_that_is_cut_off_from_the_voters_alone_leaves_no_item_idle(seed, voters):
    service = Service(seed, voters, seeds=voters)
    world = service.world
    workers = world.add_members(40, seeds=service.seeds, votes=False)
    service.begin()
    view = world.view_of(workers[0])
    owners = {owner_of(name, view) for name in NAMES}.intersection(workers)
    least_observed = min(sorted(owners), key=lambda worker: view.count_voters(view.observers(worker)))
    world.black_hole(least_observed, service.members)
    world.run(15.0)
    for _ in range(100):
        assert service.works()
        world.run(0.2)


def test_a_cluster_stops_when_one_member_hears_of_a_higher_one():
    service = Service(1, 5, seeds=5, expected=3)
    world, members = service.begin()
    others = [world.add(f"n{number}:7400", seeds=["n0:7400", members[0]]) for number in range(6)]
    world.partition([members, others])
    world.start(others)
    world.run(25.0)
    world.heal()
    world.black_hole(members[1:], others)
    world.run(10.0)
    assert service.works()
    assert {process.host.endpoint for [(process, _)] in service.work.workers().values()} <= set(others)
    world.crash(others)
    world.run(2.0)
    assert world.run_until(service.works, 6.0), "it resumes when the other cluster is gone"


@pytest.mark.parametrize("seconds", [13.0, 13.5, 14.0, 14.5])
def test_voters_that_get_leases_again_after_a_partition_do_not_lose_their_quorum_afterwards(seconds):
    service = Service(0, 3, seeds=3)
    world, members = service.begin()
    world.partition([[member] for member in members])
    world.run(seconds)
    world.heal()
    assert world.run_until(service.works, 30.0)
    losses = world.stats()["QuorumLost"]
    world.run(12.0)
    assert world.stats()["QuorumLost"] == losses


STOPS = {
    "leaves": World.leave,
    "is killed": World.crash,
    "loses its machine": lambda world, member: world.crash(member, silent=True),
    "is suspended": lambda world, member: world.pause(member, 20.0),
}


def split(seed, size, restarted):
    """Return a service with two clusters that have just met. The only seed is in the new one."""
    service = Service(seed, size)
    world, members = service.begin()
    service.leave(members[:restarted])
    world.partition([members[:restarted], members[restarted:]])
    world.start(members[:restarted])
    world.run(35.0)
    world.heal()
    world.run(11.0)
    assert len({process.membership.cluster_id for process in world.live}) == 2
    return service


def run_with_one_owner(service, seconds):
    def is_doubled():
        return any(len(workers) > 1 for workers in service.work.workers().values())

    assert not service.world.run_until(is_doubled, seconds)


@SEEDS
@pytest.mark.parametrize(
    ("size", "restarted"),
    [(5, 3), pytest.param(7, 3, marks=pytest.mark.verify), pytest.param(54, 30, marks=pytest.mark.verify)],
)
@pytest.mark.parametrize("stop", STOPS)
def test_two_clusters_that_have_met_need_no_seed(stop, size, restarted, seed):
    service = split(seed, size, restarted)
    STOPS[stop](service.world, service.members[0])
    run_with_one_owner(service, 15.0)
    assert service.world.run_until(service.works, 20.0)


def test_two_clusters_stay_in_touch_while_their_contacts_leave_one_by_one():
    service = split(0, 7, 5)
    for member in service.members[:3]:
        service.world.leave(member)
        run_with_one_owner(service, 6.0)
    assert service.world.run_until(service.works, 20.0)


@pytest.mark.parametrize("durable", [False, True])
def test_a_named_member_whose_address_has_gone_to_another_service_does_not_lead_there(durable):
    world = World(0)
    members = [world.add(f"m{one}:7400", seeds=["m2:7400"], durable=durable and one != 2) for one in range(5)]
    others = [world.add(f"x{one}:7400", seeds=["x0:7400"], service=1) for one in range(2)]
    world.start()
    world.run(40.0)
    world.crash(members[:3], silent=True)  # the survivors have no quorum, so their view keeps the dead
    others.append(world.reassign(members[0], seeds=["x0:7400"], service=1))
    world.start(others[-1])
    world.run(20.0)
    world.start(members[2])
    world.run(30.0)
    assert set(world.view_of(others[0]).endpoints) == set(others)
    assert world.view_of(members[2]).cluster_id != world.view_of(others[0]).cluster_id


@pytest.mark.first_case
@pytest.mark.parametrize("second", range(1, 5))
def test_two_clusters_stay_in_touch_when_the_seed_dies_with_any_other_member(second):
    service = split(0, 8, 5)
    service.world.crash([service.members[0], service.members[second]])
    run_with_one_owner(service, 15.0)
    assert service.world.run_until(service.works, 20.0)


@pytest.mark.first_case
@pytest.mark.parametrize(("size", "restarted"), [(8, 5), (9, 4)])
def test_two_clusters_stay_in_touch_without_their_seed_while_each_member_pauses_in_turn(size, restarted):
    service = split(0, size, restarted)
    service.world.crash(service.members[0])
    for member in service.members[restarted:]:
        service.world.pause(member, 6.0)
        run_with_one_owner(service, 18.0)
    assert service.world.run_until(service.works, 20.0)
