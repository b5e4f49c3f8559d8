"""A cluster returns from a suspension or a lost quorum, and another one may have worked meanwhile."""

from functools import partial

import pytest

from rapid.overlay.agreed_values import ERA, Value
from rapid.protocol.outputs import LeaseRenewed
from tests.protocol.recovery.test_one_owner import Service


class Recording(Service):
    """A service with an agreed value, which notes the eras that were recorded at each lease."""

    def begin(self):
        world, members = super().begin()
        world.call(world.live[0], lambda node, now: node.write(Value("a", 1, b"1"), None, now))
        world.run(2.0)
        self.leases = []
        world.subscribe(self.note)
        return world, members

    def note(self, endpoint, event):
        if isinstance(event, LeaseRenewed):
            eras = self.world.view_of(endpoint).values.get(ERA)
            self.leases.append((event.cluster_id, eras and eras.revision))

    def workers_in(self, *, old):
        found = [cluster_id for workers in self.work.workers().values() for _, cluster_id in workers]
        return [cluster_id for cluster_id in found if (cluster_id == self.cluster_id) == old]

    def await_other_cluster(self):
        assert self.world.run_until(partial(self.workers_in, old=False), 20.0)
        self.leases.clear()

    def expect_one_worker(self, seconds):
        for _ in range(round(seconds / 0.05)):
            self.world.run(0.05)
            assert all(len(workers) <= 1 for workers in self.work.workers().values())

    def expect_a_gap_before_any_lease(self):
        assert self.world.run_until(partial(self.workers_in, old=True), 30.0)
        eras = [eras for cluster_id, eras in self.leases if cluster_id == self.cluster_id]
        assert eras
        assert all(eras)


@pytest.mark.parametrize("hanging", [1, 2])
def test_a_cluster_that_resumes_waits_out_the_one_that_was_founded_meanwhile(hanging):
    service = Recording(0, 3)
    world, members = service.begin()
    for member in members[-hanging:]:
        world.pause(member, 24.0)
    resumes = world.now + 24.0
    world.restart(members[0])
    world.run(resumes - world.now - 0.5)
    service.await_other_cluster()
    service.expect_one_worker(12.0)
    service.expect_a_gap_before_any_lease()
    service.expect_the_old_cluster()


def test_a_cluster_that_regains_its_quorum_waits_out_the_loser():
    service = Recording(0, 3)
    world, members = service.begin()
    world.partition([[member] for member in members])
    world.restart(members[0])
    service.await_other_cluster()
    world.run(20.0)
    world.heal()
    world.isolate(members[0])
    assert world.run_until(lambda: not any(process.quorum_lost for process in world.live), 20.0)
    world.heal()
    service.expect_one_worker(12.0)
    service.expect_a_gap_before_any_lease()


def test_a_new_cluster_that_resumes_looks_for_the_old_one_first():
    service = Recording(0, 3)
    world, members = service.begin()
    for member in members[1:]:
        world.pause(member, 10.0)
    world.restart(members[0])
    world.run(9.0)
    world.pause(members[0], 20.0)
    world.run(19.0)
    assert service.workers_in(old=True)
    service.expect_one_worker(8.0)


def test_a_cluster_that_has_come_and_gone_unseen_leaves_a_gap():
    service = Recording(0, 3)
    world, members = service.begin()
    for member in members[1:]:
        world.pause(member, 15.0)
    world.restart(members[0])
    service.await_other_cluster()
    world.crash(members[0])
    service.expect_a_gap_before_any_lease()


def test_a_cluster_that_was_outranked_for_a_while_records_a_gap():
    service = Recording(1, 3)
    world, members = service.begin()
    others = [world.add(f"n{number}:7400", seeds=["n0:7400", members[0]]) for number in range(4)]
    world.partition([members, others])
    world.start(others)
    world.run(25.0)
    world.heal()
    world.run(10.0)
    assert not service.workers_in(old=True)
    service.leases.clear()
    world.crash(others)
    service.expect_a_gap_before_any_lease()


def test_a_forced_cluster_records_a_gap():
    service = Recording(0, 3)
    world, members = service.begin()
    world.crash(members[1:], silent=True)
    world.run(30.0)
    service.leases.clear()
    world.force_new_cluster(members[0])
    assert world.run_until(partial(service.workers_in, old=False), 30.0)
    assert service.leases
    assert all(eras for _, eras in service.leases)


@pytest.mark.parametrize("absence", ["suspension", "partition", "restart from files"])
def test_there_is_no_gap_when_no_other_cluster_can_have_existed(absence):
    service = Recording(0, 3, seeds=3, durable=absence == "restart from files")
    world, members = service.begin()
    if absence == "suspension":
        for member in members:
            world.pause(member, 20.0)
    elif absence == "partition":
        world.partition([[member] for member in members])
        world.after(20.0, world.heal)
    else:
        world.crash(members)
        world.after(20.0, partial(world.start, members[1:]))
    world.run(21.0)
    service.expect_the_old_cluster()
    assert not any(eras for _, eras in service.leases)


def test_one_suspended_voter_does_not_stop_the_others():
    service = Recording(0, 5)
    world, members = service.begin()
    before = {item for item, [(process, _)] in service.work.workers().items() if process is not world.live[4]}
    world.pause(members[4], 3.2)
    for _ in range(100):
        world.run(0.1)
        assert all(service.work.workers().get(item) for item in before)


def test_a_new_cluster_does_not_settle_beside_one_that_waits_for_a_hung_voter():
    service = Service(0, 7)
    world, members = service.begin()
    world.pause(members[-1], 45.0)
    world.crash(members[:3])
    world.start(members[:3])
    world.run(45.0)
    service.expect_the_old_cluster()
