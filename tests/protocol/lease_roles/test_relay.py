"""A member that cannot reach the keeper gets its lease through a neighbour, and that lease ends in time."""

import pytest

from rapid.protocol.outputs import LeaseRenewed
from rapid.simulation import Link, Uniform
from tests.protocol.lease import spikes
from tests.protocol.lease.worlds import Owners


@pytest.mark.parametrize("both", [True, False])
@pytest.mark.parametrize(("voters", "cut"), [(24, 1), (24, 8), (5, 5)])
def test_a_member_that_is_cut_off_from_the_keepers_keeps_its_lease(voters, cut, both):
    owners = Owners(24, voters)
    member = next(one for one in owners.members if one not in owners.keepers[:cut])
    owners.world.black_hole(member, owners.keepers[:cut], both=both)
    owners.world.run(8.0)
    assert not owners.interrupted()


def test_a_neighbour_without_work_fetches_a_lease_for_a_member_that_reaches_no_voter():
    service = spikes.Service(30, voters=3, owners=1, load=0.01)
    world = service.world
    world.black_hole(service.owners, world.newest.voters)
    world.run(10.0)
    assert service.works_since(world.now - 10.0)
    assert world.stats()["leases_relayed"] > 5


def test_a_relayed_lease_ends_no_later_than_one_of_the_keeper():
    owners = Owners(24, 24)
    world, keeper, member = owners.world, owners.keepers[0], owners.keepers[-1]
    world.black_hole(member, owners.keepers[:8])
    world.link(member, owners.keepers[8:-1], Link(latency=Uniform(0.0, 0.05)))
    ends, excess = {}, []

    def compare(address, event):
        if isinstance(event, LeaseRenewed):
            ends[address] = world.processes_of(address)[-1].when(event.until)
            if address == member and keeper in ends:
                excess.append(ends[member] - ends[keeper])

    world.subscribe(compare)
    world.run(6.0)
    assert len(excess) > 3
    assert max(excess) < 0.001
