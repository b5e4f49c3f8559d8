"""Flap damping keeps out a member with a lasting fault, and nobody else."""

import re
from math import inf

import pytest

from rapid import Evicted, RejoinDelayed, Settings, SettingsError
from rapid.overlay.member import Endpoint
from rapid.protocol.join.damping import Damping
from rapid.protocol.join.probation import Probation
from rapid.protocol.messages import ConfigurationRequest, Probe, Snapshot
from rapid.protocol.outputs import JoinFailed
from rapid.simulation import ANY, Flap, Link, Uniform, World
from rapid.simulation.random_worlds.lasting_fault import LASTING_FAULT, LastingFault
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW

BAD = Endpoint.parse("m2:7400")
PROMPT = 4.0
"""Seconds for a return without damping."""


def is_in(world):
    return BAD in world.newest


def process(world):
    return world.processes_of(BAD)[-1]


def learn_of_eviction(world):
    known = len(process(world).events)
    assert world.run_until(
        lambda: any(isinstance(one, Evicted) for _, one in process(world).events[known:]), 40
    )


def cut_off(world):
    """Have the member evicted, and repair its links."""
    world.isolate(BAD)
    assert world.run_until(lambda: not is_in(world), 30)
    world.heal()
    learn_of_eviction(world)


def time_to_return(world, fault=cut_off):
    fault(world)
    return world.expect_agreement(400)


def on_probation(size=4, *, durable=False, **settings):
    """Return a world in which the member has just begun its first probation."""
    world = World(1, Settings.lan(**settings))
    world.add_members(size, durable=durable)
    world.start()
    world.expect_agreement(30)
    world.run(3)
    assert max(time_to_return(world) for _ in range(2)) < PROMPT
    cut_off(world)
    world.run(PROMPT)
    assert world.stats()["rejoins_damped"] == 1
    return world


def test_the_period_grows_to_its_limit_and_a_long_stay_resets_it():
    world = on_probation(rejoin_damping=50)
    assert world.expect_agreement(60) == pytest.approx(31, abs=2)
    assert [time_to_return(world) for _ in range(2)] == pytest.approx([50, 55], abs=2)
    world.run(55)
    assert max(time_to_return(world) for _ in range(2)) < PROMPT


def test_zero_turns_damping_off():
    world = stable_cluster(4, 1, Settings.lan(rejoin_damping=0))
    assert max(time_to_return(world) for _ in range(6)) < PROMPT


@pytest.mark.parametrize("seconds", [-1, inf, "soon"])
def test_an_invalid_period_is_refused(seconds):
    with pytest.raises(SettingsError, match="rejoin_damping"):
        Settings(rejoin_damping=seconds)


def test_an_interruption_begins_the_period_anew_and_the_application_is_told():
    world, changes = stable_cluster(4, 1), []
    world.follow(BAD, changes.append)
    world.restart(BAD)  # a reader needs the first view
    world.run(5)
    world.expect_agreement(30)
    for _ in range(2):
        time_to_return(world)
    cut_off(world)
    world.run(15)
    [delayed] = [change for change in changes if isinstance(change, RejoinDelayed)]
    assert (delayed.evictions, delayed.remaining) == (3, pytest.approx(22, abs=1))
    assert "3 times" in str(delayed.reason)
    assert re.search("another 1[78] s", str(process(world).node.join_problem))
    world.isolate(BAD)
    world.run(5)
    world.heal()
    assert 30 < world.expect_agreement(60) < 45
    assert world.stats()["probations_restarted"] == 1


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_probation_costs_about_as_many_probes_as_an_idle_member(is_cut_off):
    world, sent = on_probation(5), []
    if is_cut_off:
        world.isolate(BAD)
    world.watch(lambda sender, message: sent.append(sender == BAD and isinstance(message, Probe)))
    world.run(26)
    assert 0 < sum(sent) <= 4 * 26 / 2


def suspend(world):
    world.pause(BAD, 10)
    learn_of_eviction(world)


def test_pauses_are_neither_damped_nor_counted():
    world = stable_cluster(4, 1)
    for fault in (suspend, suspend, suspend, cut_off, cut_off, suspend):
        assert time_to_return(world, fault) < PROMPT
        world.run(15)


def outage(world):
    """All links fail, and those of the member recover last."""
    world.link(ANY, ANY, Link(loss=1.0))
    world.run(5)
    world.heal()
    cut_off(world)


def noise(world):
    world.link(ANY, ANY, Link(latency=Uniform(0.15, 0.25)))
    world.run(10)
    world.heal()
    cut_off(world)


@pytest.mark.parametrize("trouble", [outage, noise])
def test_evictions_in_trouble_that_hits_everybody_are_not_damped(trouble):
    world = stable_cluster(5, 1)
    assert max(time_to_return(world, trouble) for _ in range(4)) < PROMPT


def test_planted_without_the_word_of_the_members_an_outage_is_damped(monkeypatch):
    monkeypatch.setattr(Damping, "is_troubled", lambda *_: False)
    world = stable_cluster(5, 1)
    assert max(time_to_return(world, outage) for _ in range(3)) > 30


@pytest.mark.parametrize("durable", [False, True])
def test_the_third_voter_is_never_damped(durable):
    world = World(1)
    world.add_members(3, durable=durable)
    world.add_members(2, votes=False)
    world.start()
    world.expect_agreement(30)
    assert max(time_to_return(world) for _ in range(4)) < PROMPT


@pytest.mark.parametrize("durable", [False, True])
def test_a_probation_ends_when_the_cluster_needs_the_voter(durable):
    world = on_probation(durable=durable)
    world.crash("m3:7400")
    assert world.run_until(lambda: is_in(world), 10)


def test_members_that_fail_meanwhile_do_not_prolong_a_probation():
    world = on_probation(7)
    world.crash(["m3:7400", "m4:7400"], silent=True)
    assert world.expect_agreement(60) < 50


def test_planted_a_probation_with_an_old_view_never_ends(monkeypatch):
    monkeypatch.setattr(Probation, "on_view", lambda *_: None)
    world = on_probation(7)
    world.crash(["m3:7400", "m4:7400"], silent=True)
    assert not world.run_until(lambda: is_in(world), 60)


def test_a_probation_passes_despite_one_broken_link_and_a_little_loss():
    world = on_probation(6)
    world.link(ANY, ANY, Link(loss=0.01))
    world.black_hole(BAD, "m4:7400")
    world.run(32)
    world.heal()  # its admission needs that link
    assert world.run_until(lambda: is_in(world), PROMPT)


def test_a_member_stays_out_while_it_cannot_reach_its_observers():
    world = on_probation(6)
    world.black_hole(BAD, ["m3:7400", "m4:7400", "m5:7400"])
    world.update("m1:7400", metadata={"a": "newer view"})
    world.run(60)
    assert "3 times" in str(process(world).node.join_problem)
    assert process(world).node.stats["probations_restarted"] == 1


def test_a_probation_ends_with_its_cluster():
    world = on_probation()
    world.restart(["m0:7400", "m1:7400", "m3:7400"])
    assert world.expect_agreement(60) < 15


def test_a_restart_ends_a_probation():
    world = on_probation()
    world.restart(BAD)
    assert world.run_until(lambda: is_in(world), PROMPT)


def isolate(world):
    world.isolate(BAD)


def mute(world):
    world.link(BAD, ANY, Link(loss=1.0))


def lose_many(world):
    world.link(ANY, BAD, Link(loss=0.6))


def read_failure(world):
    return next((str(one.reason) for _, one in process(world).events if isinstance(one, JoinFailed)), None)


@pytest.mark.parametrize(("fault", "seconds"), [(isolate, 20), (isolate, 123), (mute, 47)])
def test_a_rejoin_timeout_closes_no_member_that_would_have_returned(fault, seconds):
    """Without damping it would be a member as the fault begins, and hear of no eviction until the repair."""
    world = on_probation(rejoin_timeout=5)
    fault(world)
    world.run(seconds)
    world.heal()
    assert world.run_until(lambda: is_in(world), 60)


def test_a_rejoin_timeout_closes_a_member_whose_links_stay_bad():
    world = on_probation(rejoin_timeout=60)
    lose_many(world)
    assert not world.run_until(lambda: read_failure(world), 60)
    assert world.run_until(lambda: read_failure(world), 40)
    assert re.search("answer.*; it was evicted 3 times", read_failure(world))


def test_a_short_rejoin_timeout_closes_an_unhealthy_member_and_names_the_check():
    sick = set()
    world = World(1, Settings.lan(rejoin_timeout=8))
    for index in range(4):
        world.add(f"m{index}:7400", health_check=lambda endpoint: endpoint not in sick)
    world.start()
    world.expect_agreement(30)
    for _ in range(2):
        world.run(3)
        time_to_return(world)
    cut_off(world)
    world.run(10)
    sick.add(BAD)
    assert world.run_until(lambda: read_failure(world), 35)
    assert re.search("finds it unhealthy.*; it was evicted 3 times", read_failure(world))


def test_a_rejoin_timeout_begins_anew_whenever_the_links_work():
    world = on_probation(rejoin_timeout=15)
    flip_flop(world, BAD)
    assert not world.run_until(lambda: read_failure(world), 300)
    world.heal()
    world.expect_agreement(60)


def test_the_reason_names_the_present_obstacle_first():
    world = on_probation()
    world.isolate(BAD)
    for seconds in (6, 30):
        world.run(seconds)
        assert re.match(
            "none of these addresses answers: m.*; it was ev", str(process(world).node.join_problem)
        )
    world.heal()
    world.run(20)
    assert str(process(world).node.join_problem).startswith("it was evicted 3 times")


# -- the promise of the manual


def test_planted_a_world_notices_a_member_that_is_never_damped(monkeypatch):
    monkeypatch.setattr(Damping, "on_evicted", lambda _: None)
    monkeypatch.setattr(LastingFault, "_draw_flap", lambda self: Flap(8, 8, self.world.now))
    assert "damping" in lasting("lasting flip-flop", 4, 1, 240)(1).run().problem


def lasting(fault, size, faulty, duration):
    return type("Chosen", (LastingFault,), {"fault": fault, "sizes": ((size, faulty),), "duration": duration})


@pytest.mark.parametrize(
    ("size", "faulty", "seconds"),
    [pytest.param(5, 1, 600, marks=pytest.mark.slow), pytest.param(9, 3, 3600, marks=pytest.mark.verify)],
)
@pytest.mark.parametrize("fault", LASTING_FAULT)
def test_a_lasting_fault_changes_the_view_a_bounded_number_of_times(fault, size, faulty, seconds):
    assert lasting(fault, size, faulty, seconds)(0).run().problem is None


def flip_flop(world, victims):
    world.link(ANY, victims, Link(loss=1.0, flap=Flap(20, 20, world.now)))


def lose_most(world, victims):
    world.link(victims, ANY, Link(loss=0.8, tcp=True))


@pytest.mark.first_case
@pytest.mark.parametrize("fault", [flip_flop, lose_most])
@pytest.mark.parametrize(
    ("size", "faulty", "seconds"),
    [
        (5, 1, 400),
        pytest.param(10, 1, 3600, marks=pytest.mark.verify),
        pytest.param(30, 3, 900, marks=pytest.mark.verify),
    ],
)
def test_the_faults_of_the_paper_cause_five_view_changes_for_each_member(fault, size, faulty, seconds):
    world = stable_cluster(size, 1)
    before = world.newest.version
    fault(world, [host.endpoint for host in world.hosts[-faulty:]])
    world.run(seconds)
    assert 1 <= world.newest.version - before <= 5 * faulty
    world.heal()
    world.expect_agreement(world.settings.rejoin_damping + 30)


def test_a_seed_on_probation_sends_joiners_to_the_present_members():
    world = on_probation()
    for number, old in enumerate(world.newest.endpoints):
        world.start(world.add(f"new{number}:7400", seeds=[BAD]))
        world.run(2)
        world.leave(old)
        world.run(3)
    assert not is_in(world)
    world.start(last := world.add("last:7400", seeds=[BAD]))
    assert world.run_until(lambda: last in world.newest, 2)
    world.expect_agreement(30)


@pytest.mark.parametrize("latency", [0.6, pytest.param(1.0, marks=SLOW)])
def test_slow_links_end_a_probation_only_if_the_members_survive_on_them(latency):
    slow = Link(latency=Uniform(latency, 1.1 * latency))
    world = on_probation(5)
    world.link(BAD, ANY, slow, both=True)
    world.run(120)
    assert not is_in(world)
    world.link(ANY, ANY, slow)
    assert world.run_until(lambda: is_in(world), 120)
    version = world.newest.version
    world.run(60)
    assert world.newest.version == version


def test_a_process_on_probation_answers_a_lagging_member_with_the_view_that_it_announces():
    world = on_probation()
    evicting = world.newest
    world.start(world.add("new:7400", seeds=evicting.endpoints))
    world.run(6)
    answers = []
    world.watch(lambda sender, message: sender == BAD and answers.append(message))
    member = evicting.members[0]
    world.inject(
        BAD, ConfigurationRequest(member.endpoint, evicting.cluster_id, evicting.version, member.node_id)
    )
    world.run(0.1)
    assert [one.configuration for one in answers if isinstance(one, Snapshot)] == [world.newest]
