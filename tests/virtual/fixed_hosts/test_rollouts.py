"""A rollout of another name or secret gives no two owners. Each planted bug gives two."""

import pytest

from rapid.protocol.recovery.foreign_seeds import ForeignSeeds
from rapid.protocol.recovery.search import Search
from tests.virtual.fixed_hosts.rollouts import Rollout, draw, has_two_owners, roll

BOTH = pytest.mark.parametrize("of_secret", [False, True], ids=["name", "secret"])


def foreign_seeds_do_not_count(plant):
    plant.setattr(ForeignSeeds, "follow", lambda self, now: None)


def only_an_answer_prolongs_the_embargo(plant):
    real = ForeignSeeds.on_foreign

    def on_foreign(self, number, now):
        real(self, number, now)
        self.follow(now)

    plant.setattr(ForeignSeeds, "on_foreign", on_foreign)
    plant.setattr(Search, "is_scout", False)


def restart_two_seeds(rollout):
    rollout.restart(rollout.seeds[:2], "new", leaves=False)
    rollout.run(15)


def stop_the_new_seeds(rollout):
    """The new cluster goes on with its other voters, and the old one hears no more of it."""
    for host in (*rollout.seeds[:2], *rollout.hosts[-3:]):
        rollout.restart([host], "new")
        rollout.run(3)
    rollout.stop(rollout.seeds[:2])
    rollout.run(15)


@BOTH
@pytest.mark.parametrize(
    ("story", "bug"),
    [
        (restart_two_seeds, foreign_seeds_do_not_count),
        (stop_the_new_seeds, only_an_answer_prolongs_the_embargo),
    ],
)
def test_voters_that_are_left_behind_do_not_work(story, bug, of_secret, monkeypatch):
    story(rollout := Rollout(0, 3, 6, of_secret=of_secret))
    assert rollout.works()
    bug(monkeypatch)
    assert has_two_owners(story, Rollout(0, 3, 6, of_secret=of_secret))


@pytest.mark.first_case
@BOTH
@pytest.mark.parametrize("seeds", [2, 4])
def test_half_of_the_seeds_found_a_cluster_while_the_others_are_down(seeds, of_secret):
    rollout = Rollout(0, seeds, 4, of_secret=of_secret)
    lower, higher = sorted(rollout.seeds)[: seeds // 2], sorted(rollout.seeds)[seeds // 2 :]
    for host in higher:
        rollout.stop([host])
    rollout.restart([*lower, rollout.hosts[-1]], "new")
    rollout.run(15)
    assert rollout.world.view_of(lower[0]).size == len(lower) + 1
    rollout.restart(higher, "old")
    rollout.run(15)


@BOTH
def test_the_only_seed_changes_first(of_secret):
    rollout = Rollout(0, 1, 4, of_secret=of_secret)
    rollout.restart([rollout.hosts[0], rollout.hosts[-1]], "new")
    rollout.run(15)
    assert rollout.works()


@BOTH
def test_a_first_seed_that_founds_alone_yields_to_the_other_seed(of_secret):
    rollout = Rollout(0, 2, 2, of_secret=of_secret)
    first = rollout.world.hosts[0]
    first.options["bootstrap_expect"] = 1
    rollout.restart([first.endpoint], "new")
    rollout.run(15)
    assert rollout.world.view_of(first.endpoint).size == 1
    assert rollout.works()


@pytest.mark.slow
@BOTH
def test_most_of_a_long_list_changes_at_once(of_secret):
    rollout = Rollout(0, 41, of_secret=of_secret)
    for host in rollout.seeds[:21]:
        rollout.stop([host])
    rollout.restart(rollout.seeds[:21], "new")
    rollout.run(12)
    assert rollout.works()


@BOTH
@pytest.mark.parametrize(("seeds", "down"), [(2, 0), (3, 0), (3, 2)])
def test_a_stranger_at_one_seed_stops_no_work(seeds, down, of_secret):
    rollout = Rollout(0, seeds, 3, of_secret=of_secret)
    stranger, *others = sorted(rollout.seeds)
    rollout.stop([stranger, *others[:down]])
    rollout.run(5)
    rollout.world.reassign(stranger, seeds=[stranger], service=1, cluster_name="other")
    rollout.world.start(stranger)
    assert rollout.keeps_working(20)


def test_a_member_whose_own_tls_fails_stops_no_work():
    rollout = Rollout(0, 3, 2)
    world = rollout.world
    for seed in rollout.seeds:
        faulty = world.processes_of(rollout.hosts[-1])[-1]
        world.call(faulty, lambda node, now, seed=seed: node.on_tls_mismatch(seed, now))
    assert rollout.keeps_working(10)


@BOTH
def test_the_work_resumes_after_a_roll_back(of_secret):
    restart_two_seeds(rollout := Rollout(0, 3, 3, of_secret=of_secret))
    rollout.restart(rollout.seeds[:2], "old")
    rollout.await_work()


@pytest.mark.first_case
@pytest.mark.parametrize("seed", range(8))
def test_a_random_rollout_has_one_owner_and_works_afterwards(seed):
    roll(draw(seed))


def test_the_random_rollouts_catch_a_planted_bug(monkeypatch):
    foreign_seeds_do_not_count(monkeypatch)
    assert any(has_two_owners(roll, draw(seed)) for seed in range(30))
