"""Clusters in which a few members vote and the others do not."""

import pytest

from rapid.errors import StateError
from rapid.protocol.messages import Decided, Leaving
from rapid.protocol.outputs import Left, QuorumLost, QuorumRestored
from rapid.settings import Settings
from rapid.simulation import ANY, Link, World
from rapid.simulation.engine.process import Process
from rapid.simulation.random_worlds.checks import Stability
from tests.protocol.harness import Net, agree
from tests.protocol.voting import at, expect_size, mixed_cluster, process, view, voters
from tests.simulation.scenarios import expect_no_change, version
from tests.support.markers import SLOW, slow_except

LAN = Settings.lan()


def quorum_events(one: Process) -> list[type]:
    return [type(event) for _, event in one.events if isinstance(event, QuorumLost | QuorumRestored)]


def outcome(one: Process) -> Left | None:
    return next((event for _, event in one.events if isinstance(event, Left)), None)


@pytest.mark.each_value
@pytest.mark.parametrize("others", [1, 2, 10, 60])
@pytest.mark.parametrize("count", [1, 2, 3, pytest.param(5, marks=SLOW)])
def test_a_cluster_forms_with_the_voters_that_were_asked_for(count: int, others: int) -> None:
    world = mixed_cluster(count, others)
    assert voters(world) == set(map(str, at(*range(count))))
    assert view(world).size == count + others


def test_each_voter_has_its_own_bit_in_the_agreement_and_the_others_have_none() -> None:
    world = mixed_cluster(4, 9)
    mine = view(world)
    for live in world.live:
        assert live.node.epoch is not None
        instance = live.node.epoch.agreement.instance
        assert instance.n == 4
        assert instance.me == (
            mine.voters.index(live.host.endpoint) if live.host.endpoint in mine.voters else None
        )


def test_two_workers_survive_a_crash_with_three_voters() -> None:
    world = mixed_cluster(3, 2)
    world.crash(at(4), silent=True)
    world.expect_agreement(10.0)
    world.crash(at(3), silent=True)
    world.expect_agreement(10.0)
    world.crash(at(1), silent=True)
    world.expect_agreement(10.0)
    assert view(world).size == 2


@pytest.mark.each_value
@pytest.mark.parametrize("part", [0.25, 0.5, 0.75, 1.0])
@pytest.mark.parametrize(
    ("count", "others"),
    [(1, 12), (2, 12), (3, 2), pytest.param(3, 40, marks=SLOW), pytest.param(5, 120, marks=SLOW)],
)
def test_any_part_of_the_fleet_can_fail_at_once(count: int, others: int, part: float) -> None:
    world = mixed_cluster(count, others)
    before = version(world)
    gone = at(*range(count, count + int(others * part)))
    world.crash(gone, silent=True)
    world.expect_agreement(
        15.0 if count > 1 else 25.0
    )  # another member has to confirm what one voter reports
    assert view(world).size == count + others - len(gone)
    assert version(world) - before <= 4


@pytest.mark.slow
def test_a_new_fleet_joins_after_the_whole_old_one_has_failed() -> None:
    world = mixed_cluster(3, 40)
    world.crash(at(*range(3, 43)), silent=True)
    world.start(world.add_members(40, votes=False))
    world.expect_agreement(25.0)
    assert view(world).size == 43


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_one_bad_link_to_a_voter_removes_nobody(count: int) -> None:
    world = mixed_cluster(count, 12)
    before = version(world)
    subjects = dict.fromkeys(view(world).subjects(at(0)[0]))
    world.black_hole(at(0), next(subject for subject in subjects if subject not in at(*range(count))))
    expect_no_change(world, 60.0, before)


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
def test_a_voter_that_receives_nothing_has_only_itself_removed(count: int) -> None:
    world = mixed_cluster(count, 12)
    Stability(world, at(1))
    world.link(ANY, at(1), Link(loss=1.0))
    world.run(60.0)
    assert str(at(1)[0]) not in {str(one) for one in process(world, 0).views[-1].configuration.endpoints}


@pytest.mark.each_value
@pytest.mark.parametrize("count", [1, 2, 3, pytest.param(5, marks=SLOW)])
@pytest.mark.parametrize("links", [1, pytest.param(2, marks=SLOW), pytest.param(3, marks=SLOW)])
def test_a_voter_with_bad_links_removes_nobody(count: int, links: int) -> None:
    world = mixed_cluster(count, 4)
    Stability(world, at(0))
    world.black_hole(at(0), at(*range(count, count + links)))
    world.run(60.0)
    assert process(world, count).views[-1].configuration.size >= count + 3


def test_a_voter_that_fails_is_removed_and_its_vote_is_not_replaced() -> None:
    world = mixed_cluster(5, 5)
    world.crash(at(1), silent=True)
    world.expect_agreement(15.0)
    assert voters(world) == set(map(str, at(0, 2, 3, 4)))


@pytest.mark.slow
@pytest.mark.parametrize("apart", [2.0, 15.0])
def test_voters_that_lose_the_fleet_one_after_the_other_do_not_remove_it(apart: float) -> None:
    world = mixed_cluster(3, 12)
    fleet = at(*range(3, 15))
    Stability(world, at(0, 1, 2))
    for voter in (0, 1, 2):
        world.black_hole(at(voter), fleet)
        world.run(16.0)
        world.heal()
        world.run(apart)


# -- the last voter


def test_the_last_voter_can_leave_and_another_member_votes_from_the_same_view_on() -> None:
    world = mixed_cluster(1, 4)
    before = version(world, at(1)[0])
    world.leave(at(0))
    expect_size(world, 4)
    assert version(world, at(1)[0]) == before + 1
    assert len(voters(world)) == 1
    assert outcome(process(world, 0)) == Left(agreed=True)
    cut = process(world, 1).views[-1].cut
    assert cut is not None
    assert len(cut.removed) == len(cut.updated) == 1


def test_the_last_voter_can_give_up_its_vote_and_another_member_has_it_then() -> None:
    world = mixed_cluster(1, 4)
    world.update(at(0), votes=False)
    assert world.run_until(lambda: "m0:7400" not in voters(world), 10.0)
    assert len(voters(world)) == 1
    world.run(10.0)
    settled = version(world)
    world.run(30.0)
    assert version(world) == settled, "the vote wanders"


def test_one_member_goes_on_voting_when_all_give_up_their_votes_at_once() -> None:
    world = mixed_cluster(5, 0)
    world.update(at(*range(5)), votes=False)
    world.run(20.0)
    assert len(voters(world)) == 1
    settled = version(world)
    world.run(30.0)
    assert version(world) == settled, "the vote wanders"


def test_a_member_that_is_alone_goes_on_voting() -> None:
    world = mixed_cluster(1, 0)
    settled = version(world)
    with pytest.raises(StateError, match="has to vote"):
        world.update(at(0), votes=False)
    world.run(10.0)
    assert voters(world) == {"m0:7400"}
    assert version(world) == settled


def test_the_voters_can_all_leave_at_once() -> None:
    world = mixed_cluster(3, 6)
    world.leave(at(0, 1, 2))
    expect_size(world, 6)
    assert len(voters(world)) == 1
    assert [outcome(process(world, number)) for number in range(3)] == [Left(agreed=True)] * 3


def test_all_voters_can_leave_while_a_member_without_a_vote_joins() -> None:
    """Nobody that stays votes, and in the same cut nobody stays."""
    world = mixed_cluster(2, 0)
    joiner = world.add("late:7400", votes=False)
    world.start([joiner])
    world.leave(at(0, 1))
    world.run(60.0)
    for live in world.live:
        assert live.membership is None or live.membership.voter_count


# -- leaving


def test_a_member_without_a_vote_reports_its_own_leave() -> None:
    world = mixed_cluster(3, 20)
    asked = []
    world.watch(lambda sender, message: asked.append(sender) if isinstance(message, Leaving) else None)
    world.leave(at(10))
    expect_size(world, 22, 1.0)
    assert not asked
    assert outcome(process(world, 10)) == Left(agreed=True)


def test_the_whole_fleet_can_leave_at_once() -> None:
    world = mixed_cluster(3, 30)
    before = version(world)
    world.leave(at(*range(3, 33)))
    expect_size(world, 3, 3.0)
    assert version(world) - before <= 2
    assert all(outcome(process(world, number)) == Left(agreed=True) for number in range(3, 33))


def test_a_leave_gets_through_when_the_first_message_about_it_is_lost() -> None:
    world = mixed_cluster(1, 4)
    world.black_hole(at(3), at(0))
    world.leave(at(3))
    world.run(0.2)
    world.heal()
    expect_size(world, 4, LAN.leave_timeout)
    assert outcome(process(world, 3)) == Left(agreed=True)


# -- decisions


@pytest.mark.slow
def test_a_decision_reaches_each_member_without_a_vote_once_and_one_that_leaves_twice() -> None:
    world = mixed_cluster(5, 59)
    sent: list[object] = []
    world.watch(lambda _, message: sent.append(message) if isinstance(message, Decided) else None)
    world.leave(at(30))
    expect_size(world, 63)
    assert len(sent) == 59 + 1 + 5 * 4, "each voter notifies its share of the fleet, and the other voters"


def test_a_member_learns_of_a_decision_by_probes_when_its_notification_is_lost() -> None:
    net = Net()
    nodes = [net.add(0), net.add(1, 0), net.add(2, 0)]
    nodes += [net.add(number, 0, votes=False) for number in range(3, 9)]
    assert net.until(lambda: agree(nodes, 9))
    unnotified = {node.member.endpoint for node in nodes[3:]}
    net.keep = lambda source, to, message: not (isinstance(message, Decided) and to in unnotified)
    late = net.add(9, 0, votes=False)
    assert net.until(lambda: agree([*nodes[:3], late], 10), 3.0)
    assert not agree(nodes, 10), "the notifications are lost"
    assert net.until(lambda: agree([*nodes, late], 10), 6.0)
    assert sum(node.stats["cuts_caught_up"] for node in nodes[3:]) >= 6


# -- the quorum


@pytest.mark.slow
def test_members_without_a_vote_learn_that_the_voters_have_lost_their_quorum_and_have_it_again() -> None:
    world = mixed_cluster(3, 8)
    world.isolate(at(1, 2))
    world.run(40.0)
    fleet = [process(world, number) for number in range(3, 11)]
    assert all(quorum_events(one) == [QuorumLost] for one in [process(world, 0), *fleet])
    world.heal()
    world.run(40.0)
    world.expect_agreement(60.0)
    for one in [process(world, 0), *fleet]:
        assert quorum_events(one)[-1:] == [QuorumRestored]


def test_the_quorum_is_not_lost_when_most_of_the_fleet_is_gone() -> None:
    world = mixed_cluster(3, 20)
    world.crash(at(*range(3, 20)), silent=True)
    world.expect_agreement(60.0)
    for number in (0, 1, 2):
        assert quorum_events(process(world, number)) == []


def test_a_member_that_reaches_no_voter_is_told_that_the_quorum_is_lost() -> None:
    world = mixed_cluster(3, 8)
    world.partition([at(0, 1, 2, 3, 4), at(5, 6, 7, 8, 9, 10)])
    world.run(40.0)
    assert all(quorum_events(process(world, number)) == [QuorumLost] for number in range(5, 11))
    world.heal()
    world.expect_agreement(60.0)
    assert all(quorum_events(process(world, number))[-1] is QuorumRestored for number in range(5, 11))


# -- forced clusters, merges and joins


def test_a_forced_cluster_without_any_voter_makes_the_member_one_at_which_it_is_forced() -> None:
    world = mixed_cluster(3, 6)
    world.crash(at(0, 1, 2), silent=True)
    world.run(20.0)
    world.force_new_cluster(at(5)[0])
    world.run(10.0)
    assert voters(world) == {"m5:7400"}
    assert view(world).size == 6
    world.crash(at(7), silent=True)
    world.expect_agreement(15.0)


def test_a_cluster_whose_voters_answer_is_not_replaced_though_its_fleet_is_gone() -> None:
    world = mixed_cluster(3, 10)
    before = view(world).cluster_id
    world.crash(at(*range(3, 13)), silent=True)
    world.force_new_cluster(at(0)[0])
    world.run(10.0)
    assert view(world).cluster_id == before


@pytest.mark.parametrize("seed", slow_except(range(3), 2))
def test_clusters_with_members_without_a_vote_merge(seed: int) -> None:
    world = World(seed)
    seeds = at(0, 1)
    for number in range(12):
        own = seeds if number % 2 else seeds[::-1]
        # the first two found a cluster each
        world.add(
            at(number)[0],
            seeds=[own[-1], own[0]] if number > 1 else at(number, 1 - number),
            votes=number < 6,
            merge=True,
        )
    world.partition([at(*range(0, 12, 2)), at(*range(1, 12, 2))])
    world.start()
    world.run(20.0)
    assert len({live.membership.cluster_id for live in world.live if live.membership}) == 2
    world.heal()
    world.expect_agreement(120.0)
    assert view(world).size == 12
    assert voters(world) == set(map(str, at(*range(6))))


def test_a_process_joins_through_a_member_without_a_vote() -> None:
    world = mixed_cluster(3, 5)
    joiners = [world.add(f"late{number}:7400", seeds=at(5), votes=number == 0) for number in range(3)]
    world.start(joiners)
    world.expect_agreement(5.0)
    assert voters(world) == {*map(str, at(0, 1, 2)), "late0:7400"}


@pytest.mark.parametrize("expected", [1, 2, 3])
def test_processes_without_a_vote_may_be_given_the_number_of_expected_voters(expected: int) -> None:
    world = World(1)
    seeds = [f"a{number}:1" for number in range(3)]
    for number in range(8):
        world.add(f"a{number}:1", seeds=seeds, votes=number < 3, expected=expected)
    world.start()
    assert world.run_until(lambda: len(world.live) == 8 and world.agreed(), 10.0)
    assert (view(world).size, voters(world)) == (8, set(seeds))


def test_a_process_without_a_vote_founds_no_cluster() -> None:
    world = World(1)
    world.add("a:1", votes=False, seeds=["a:1", "b:1"])
    world.add("b:1", votes=False, seeds=["a:1", "b:1"], expected=2)
    world.start()
    world.run(20.0)
    assert all(live.membership is None for live in world.live)
    world.start([world.add("c:1", seeds=["c:1", "a:1", "b:1"])])
    world.run(60.0)
