"""Large clusters keep the manual's promises, and the worlds notice when they do not."""

import pytest

from rapid.protocol.epoch import convergecast
from rapid.protocol.lease import own_lease
from rapid.protocol.messages import Decided, GossipBatch
from tests.support.markers import slow_except, verify_except
from tests.virtual.worlds.kinds import Result
from tests.virtual.worlds.large import events
from tests.virtual.worlds.large.fleet import REGIONS, Fleet
from tests.virtual.worlds.large.run import Episode, check_episode, run_seed


@pytest.mark.parametrize("seed", slow_except([1, 3, 7], 3))
def test_a_world_keeps_all_promises(seed):
    assert not run_seed(seed).problems, (
        f"to see it: python -m tests.virtual.worlds large --timeline --seeds {seed}"
    )


def list_problems(fleet, episode):
    check_episode(fleet, episode, result := Result({}))
    return list(result.problems)


@pytest.mark.slow
def test_the_check_finds_an_owner_that_renews_too_late(monkeypatch):
    assert not list_problems(Fleet(1, 22, REGIONS), Episode(events.pause_owners))
    monkeypatch.setattr(own_lease, "RENEW_AFTER", 0.7)
    assert list_problems(Fleet(1, 22, REGIONS), Episode(events.pause_owners))


def count_messages_of_a_change_between_regions():
    fleet, sent = Fleet(1, 40, REGIONS), []
    fleet.world.watch(lambda _, message: sent.append(isinstance(message, GossipBatch | Decided)))
    assert not list_problems(fleet, Episode(events.update_one))
    return sum(sent) / 40


@pytest.mark.slow
def test_a_change_between_regions_needs_no_flood(monkeypatch):
    assert count_messages_of_a_change_between_regions() < 10
    monkeypatch.setattr(convergecast, "STALL", 0.01)
    assert count_messages_of_a_change_between_regions() > 20


def measure_spare_in_the_loss_of_a_zone(size, seed):
    fleet = Fleet(seed, size)
    others = [one for one in fleet.healthy if one != fleet.keeper]
    check_episode(fleet, Episode(lambda _: fleet.world.crash(others[::3], silent=True)), Result({}))
    return min(fleet.measure_spare().values())


@pytest.mark.slow
@pytest.mark.parametrize("size", verify_except([60, 200, 300], 60))
def test_the_default_lease_outlasts_the_loss_of_a_zone_without_the_keeper(size):
    assert measure_spare_in_the_loss_of_a_zone(size, 4) > 0.5


def measure_spare_in_an_update_after_the_loss_of_a_region():
    fleet = Fleet(14, 61, REGIONS, lease=4.0)
    fleet.world.crash(
        next(one for one in fleet.places if not {fleet.root, fleet.keeper} & {*one}), silent=True
    )
    fleet.world.run(1.5)
    events.update_one(fleet)
    fleet.world.run(3.5)
    return min(fleet.measure_spare().values())


@pytest.mark.slow
def test_leases_outlast_a_change_that_begins_before_the_loss_of_a_region_is_detected():
    assert measure_spare_in_an_update_after_the_loss_of_a_region() > 0
