"""Each rule for founding in docs/internals/ownership.md has a case with one owner, which a planted bug gives
two.
"""

from random import Random

import pytest

from rapid.protocol.clearance.gathering import Gathering
from rapid.protocol.founding_rules import decide
from rapid.protocol.join import founding
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.seed_answers import Answer, SeedAnswers
from rapid.protocol.outputs import Installed
from rapid.simulation import World
from tests.virtual.fixed_hosts.cases import Case, Style
from tests.virtual.fixed_hosts.run import Run, TwoOwners, Work

HOSTS = [f"10.0.0.{number}:7400" for number in range(1, 6)]
FOUNDER_IS_CUT_OFF = Case(4, Style("all", 3), (0, 1, 2, 3), restarted=(2, 3), cuts_founder=True)


def create_world(size, seeds, expected=1):
    world = World(1, trace_limit=0)
    for host in HOSTS[:size]:
        world.add(host, seeds=HOSTS[:seeds], expected=expected)
    return world, Work(world, Random(1), share=1.0)


def form(world):
    world.start()
    world.expect_agreement(20.0)


def remove(world, host, *, silent=False):
    world.crash(host, silent=silent)
    world.expect_agreement(20.0)


def restart(world, *hosts):
    world.crash(hosts)
    world.start(hosts)


def the_lowest_seed_founds_and_is_cut_off():
    Run(FOUNDER_IS_CUT_OFF).finish()


def two_clients_each_reach_one_of_two_seeds():
    world, _ = create_world(4, seeds=0, expected=2)
    world.set_seeds(HOSTS[:4], HOSTS[2:4])  # the clients have the lower addresses
    world.partition([HOSTS[0:4:2], HOSTS[1:4:2]])
    world.start()
    world.run(15.0)


def the_first_seed_restarts_behind_a_partition():
    world, _ = create_world(3, seeds=3)
    form(world)
    remove(world, HOSTS[0], silent=True)
    world.isolate(HOSTS[0])
    restart(world, HOSTS[1])
    world.run(6.0)
    world.start(HOSTS[0])
    world.run(12.0)


def a_seed_restarts_apart_from_a_living_cluster():
    world, _ = create_world(5, seeds=2)
    form(world)
    remove(world, HOSTS[0])
    remove(world, HOSTS[1])
    world.partition([HOSTS[:2], HOSTS[2:]])
    world.start(HOSTS[1])
    world.run(12.0)


def an_earlier_seed_returns_while_the_stand_in_is_cut_off():
    world, _ = create_world(5, seeds=5)
    form(world)
    remove(world, HOSTS[0])
    remove(world, HOSTS[1])
    remove(world, HOSTS[4])

    def cut_off(host, event):
        if isinstance(event, Installed) and event.configuration.version == 1 and str(host) == HOSTS[2]:
            world.isolate(host)
            world.after(0.0, lambda: world.start(HOSTS[1]))

    world.subscribe(cut_off)
    restart(world, HOSTS[2])
    world.run(20.0)


def assume(plant, **wrong):
    plant.setattr(founding, "decide", lambda facts: decide(facts._replace(**wrong)))


def a_founder_works_alone(plant):
    plant.setattr(Gathering, "on_founded", lambda *_: None)


def every_process_counts_itself(plant):
    plant.setattr(Contacts, "_own_seeds", property(lambda self: [self._me]))
    plant.setattr(Contacts, "is_lowest_seed", False)
    assume(plant, may_miss_seedless=False)


def silence_counts_as_a_refusal(plant):
    real = SeedAnswers.record

    def record(self, seed, answer):
        real(self, seed, Answer.CLOSED if answer is Answer.SILENT else answer)

    plant.setattr(SeedAnswers, "record", record)


def a_stand_in_needs_no_proof(plant):
    assume(plant, knows_of_end=True)


def later_seeds_need_not_answer(plant):
    plant.setattr(SeedAnswers, "rule_out_members", True)


@pytest.mark.parametrize(
    ("case", "bug"),
    [
        (the_lowest_seed_founds_and_is_cut_off, a_founder_works_alone),
        (two_clients_each_reach_one_of_two_seeds, every_process_counts_itself),
        (the_first_seed_restarts_behind_a_partition, silence_counts_as_a_refusal),
        (a_seed_restarts_apart_from_a_living_cluster, a_stand_in_needs_no_proof),
        (an_earlier_seed_returns_while_the_stand_in_is_cut_off, later_seeds_need_not_answer),
    ],
)
def test_a_rule_prevents_two_owners(case, bug, monkeypatch):
    case()
    bug(monkeypatch)
    with pytest.raises(TwoOwners):
        case()


def test_a_lowest_seed_without_a_vote_does_not_hold_up_the_election():
    world = World(1)
    for host in HOSTS[:3]:
        world.add(host, seeds=HOSTS[:3], expected=2, votes=host != HOSTS[0])
    form(world)


def test_survivors_elect_one_of_them_when_only_other_voters_have_restarted():
    world, work = create_world(5, seeds=3, expected=2)
    form(world)
    remove(world, HOSTS[0], silent=True)
    old = world.view_of(HOSTS[1]).cluster_id
    restart(world, *HOSTS[3:])
    world.expect_agreement(10.0)
    assert world.view_of(HOSTS[1]).cluster_id != old
    assert world.run_until(lambda: work.neglected() is None, 10.0)


def test_the_lowest_seed_continues_a_cluster_that_has_shrunk_to_a_minority_of_the_seeds():
    world, work = create_world(5, seeds=5, expected=3)
    form(world)
    for host in HOSTS[2:]:
        remove(world, host, silent=True)
    restart(world, HOSTS[1])
    world.expect_agreement(10.0)
    assert world.run_until(lambda: work.neglected() is None, 10.0)
