"""Owners that start or stop together leave the CPU time to the view change, and to the leases after it."""

import pytest

from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.messages import LeaseMessage, Probe
from rapid.protocol.outputs import Installed, LeaseRenewed, Left
from rapid.simulation import ANY, Link, Uniform
from tests.protocol.epoch.test_requests import start
from tests.protocol.lease.spikes import Service
from tests.protocol.lease.worlds import Owners

OFFER = {"rapid.work": '[["shards","",4.0]]'}


def use_leases(world, members, used=True):
    for member in members:
        world.call(world.processes_of(member)[-1], lambda node, now: node.use_lease(used, now))


def test_members_ask_for_their_first_leases_when_their_offers_are_in_the_view():
    world, versions, renewed = start(24), set(), set()
    world.run(embargo_time(world.settings))
    members, before = world.newest.endpoints, world.newest.version
    world.watch(lambda _, message: isinstance(message, LeaseMessage) and versions.add(message.version))
    world.subscribe(lambda member, event: isinstance(event, LeaseRenewed) and renewed.add(member))
    world.update(members, metadata=OFFER)
    use_leases(world, members)
    assert world.run_until(lambda: len(renewed) == len(members), 0.5)
    assert versions == {before + 1}


def scale_down(leavers):
    """Return when the leavers have ended, and when the others have first probed each new subject."""
    world = Service(30, load=0.01).world
    view, began, ended, probes = world.newest, world.now, [], []
    gone = view.endpoints[:leavers]
    world.subscribe(
        lambda _, event: isinstance(event, Left) and event.agreed and ended.append(world.now - began)
    )
    known = {(one, view.member(other).node_id) for one in view.endpoints for other in view.subjects(one)}

    def note_first_probe(sender, message):
        is_routine = isinstance(message, Probe) and 0 < message.sequence < 1e6
        if is_routine and (sender, message.target) not in known:
            known.add((sender, message.target))
            probes.append(world.now - began)

    world.watch(note_first_probe)
    use_leases(world, gone, used=False)
    world.leave(gone)
    world.run(5.0)
    assert len(ended) == leavers
    return ended, probes


def test_many_leavers_end_after_the_first_renewal_and_new_subjects_are_probed_in_turn():
    ended, probes = scale_down(15)
    assert 0.8 < min(ended) < max(ended) < 3.0
    assert 1.0 < min(probes) < max(probes) - 2.0


def test_a_few_leavers_end_at_once():
    ended, probes = scale_down(8)
    assert max(ended) < 0.3
    assert max(probes) < 1.3


@pytest.mark.parametrize("size", [9, 30])
def test_views_that_follow_each_other_at_once_leave_time_for_the_leases(size):
    owners = Owners(size, size)
    world, first = owners.world, owners.world.newest.version
    distant = owners.keepers[:3]
    eager = next(one for one in world.newest.voters if one not in distant)

    def update_again(member, event):
        if member == eager and isinstance(event, Installed):
            world.after(0.0, lambda: world.update(eager, metadata={"at": str(world.now)}))

    world.link(distant, ANY, Link(latency=Uniform(0.1, 0.1)), both=True)
    world.subscribe(update_again)
    world.update(eager, metadata={"at": "first"})
    world.run(6.0)
    assert world.newest.version >= first + 10
    assert owners.interrupted() == []


@pytest.mark.parametrize("size", [5, 30])
def test_a_leaver_whose_lease_still_runs_holds_up_no_view(size):
    """It renews no lease, so as the first voter it must not wait for a renewal before it proposes."""
    world = Owners(size, size).world
    first, *_, eager = world.newest.voters
    world.leave(first)
    for step in range(3):
        version = world.newest.version
        world.update(eager, metadata={"step": str(step)})
        assert world.run_until(lambda version=version: world.newest.version > version, 0.5)
    assert first in world.newest
