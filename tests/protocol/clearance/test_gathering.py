"""A new cluster counts its seeds before it works."""

from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Member, NodeId
from rapid.protocol.founding_rules import Rule
from rapid.protocol.messages import EmbargoNotice, ProbeAck
from rapid.protocol.recovery.forcing import Forcing
from rapid.protocol.recovery.search import Search
from rapid.settings import Settings
from rapid.simulation import World
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.situations import HERE

LAN, LATER = Settings.lan(), 60.0
WAITING = EmbargoNotice(1, 0.0, awaited_seeds=2)


def identify(number):
    return NodeId.draw(Random(number))


def view(*numbers):
    return Configuration.of(HERE, 1, [Member(at(one), identify(one)) for one in numbers], LAN.k)


class Gatherer:
    """Member 0 of a new cluster."""

    def __init__(self, seeds=(0, 1, 2), expected=2, notice=None):
        self.context = new_context(at(0), LAN, Random(1), {}, bootstrap_expect=expected)
        self.context.set_seeds(map(at, seeds))
        self.gathering, self.embargo = self.context.gathering, self.context.embargo
        self.embargo.reset(0.0, recent=True, notice=notice)

    def works_in(self, *numbers):
        """Return whether the wait ends in a view whose members have all spoken."""
        self.hear(*numbers)
        self.gathering.follow(view(*numbers), 0.0)
        return self.context.decide_work(LATER) is Rule.WORK

    def hear(self, *numbers, size=2):
        for one in numbers:
            self.gathering.on_member_heard(
                ProbeAck(at(one), identify(one), 0, HERE, 1, 0, size, embargo=WAITING)
            )

    def probes_in(self, numbers, now):
        self.gathering.follow(view(*numbers), now)
        return [send.to for send in self.context.outbox.drain()]

    def answer(self, senders, **fields):
        """Answer the probes of these seeds as those members, and return all probed addresses."""
        probes = {send.to: send.message.sequence for send in self.context.outbox.drain()}
        for seed, one in senders.items():
            self.gathering.on_ack(ProbeAck(at(one), identify(one), probes[at(seed)], HERE, 1, 0, **fields))
        return list(probes)


@pytest.mark.parametrize(
    ("seeds", "needed", "ended", "too_few", "enough"),
    [
        ((0, 1, 2), 2, None, (0, 7, 8), (0, 2)),
        ((1, 2), 2, None, (0, 7), (0, 2)),
        ((1, 2, 3), 3, None, (0, 1, 7), (0, 1, 2)),
        (range(5), 3, (0, 1), (0, 7), (0, 4)),
        (range(5), 3, (0, 1, 2, 3), (0, 1, 7), (0, 1, 4)),
        ((0, 1, 2), 2, (0, 7, 8), (0,), (0, 7)),
        ((0,), 2, None, (0,), (0, 7)),
    ],
)
def test_a_founder_waits_for_seeds(seeds, needed, ended, too_few, enough):
    me = Gatherer(seeds)
    me.gathering.on_founded(needed, ended and view(*ended), {})
    assert not me.works_in(*too_few)
    assert me.works_in(*enough)


@pytest.mark.parametrize("is_seed", [False, True])
def test_a_joiner_inherits_the_wait_and_counts_itself_only_as_a_seed(is_seed):
    me = Gatherer((1,), notice=WAITING)
    me.gathering.on_admitted(is_seed=is_seed)
    assert me.works_in(0, 1) is is_seed


@pytest.mark.parametrize("is_founder", [False, True])
@pytest.mark.parametrize("doubt", [{}, {"size": 0}, {"quorum_lost": True}, {"embargo": WAITING}])
def test_only_a_joiner_follows_a_member_that_no_longer_waits(is_founder, doubt):
    me = Gatherer(notice=WAITING)
    if is_founder:
        me.gathering.on_founded(2, None, {})
    me.gathering.on_member_heard(ProbeAck(at(7), identify(7), 0, HERE, 1, 0, **{"size": 2} | doubt))
    assert me.works_in(0, 7) is not bool(is_founder or doubt)


def test_the_founder_probes_unconfirmed_seeds_each_interval_and_announces_the_end_of_the_wait():
    me = Gatherer(range(5))
    me.gathering.on_founded(3, None, {})
    me.hear(1, 7)
    me.hear(2, size=0)  # it was admitted, but has no view
    members, unconfirmed = (0, 1, 2, 3, 7), [at(2), at(3)]
    assert [me.probes_in(members, now) for now in (0.0, 0.9, 1.0, 1.9, 2.0)] == [
        [],
        [],
        unconfirmed,
        [],
        unconfirmed,
    ]
    assert me.context.decide_work(LATER) is Rule.GATHER
    me.hear(3)
    assert me.probes_in(members, 2.1) == [at(1), at(3), at(7)]
    assert me.context.decide_work(LATER) is Rule.WORK


@pytest.mark.parametrize("is_seed", [False, True])
def test_a_seed_reports_to_the_lowest_at_once_and_another_member_when_the_embargo_ends(is_seed):
    me = Gatherer((1, 2, 9) if is_seed else (1, 2), notice=EmbargoNotice(1, 4.0, awaited_seeds=2))
    me.context.me = at(9)
    probed = [me.probes_in((1, 2, 9), now) for now in (0.0, 3.0, 4.0, 9.0)]
    assert probed == ([[at(1)], [], [], []] if is_seed else [[], [], [at(1)], []])


def test_two_addresses_of_one_member_count_once():
    me = Gatherer(range(5))
    me.gathering.on_founded(3, None, {})
    for seed in (1, 2, 3):
        me.gathering.probe(at(seed))
    me.answer({1: 7, 2: 7, 3: 8})
    assert me.gathering.find_missing(view(0, 7)) == [at(3), at(4)]
    assert not me.works_in(0, 7)
    assert me.works_in(0, 7, 8)


def test_each_process_at_a_seed_is_asked_once_whether_it_elects():
    me = Gatherer((1, 2, 3, 4))
    me.gathering.identify_seeds(mine := view(0, 1, 2, 3, 7))
    assert me.answer({1: 1, 2: 9}, sender_elects_founder=True) == [at(1), at(2), at(3)]
    me.gathering.identify_seeds(mine)
    assert me.answer({2: 2}) == [at(2), at(3)]
    assert [me.gathering.founds_alone(at(seed)) for seed in (1, 2, 3)] == [False, True, False]


def test_many_voters_ask_no_seed_and_assume_that_it_founds_alone():
    me = Gatherer((1, 2, 99))
    me.gathering.identify_seeds(view(*range(17)))
    assert me.answer({}) == []
    assert [me.gathering.founds_alone(at(seed)) for seed in (1, 2, 99)] == [True, True, False]
    me.gathering.identify_seeds(view(0, 1, 2))
    me.answer({1: 1}, sender_elects_founder=True)
    assert [me.gathering.founds_alone(at(seed)) for seed in (1, 2)] == [False, True]


def test_a_waiting_cluster_ranks_as_new_and_tells_its_joiners():
    me = Gatherer()
    me.gathering.on_founded(2, None, {})
    me.embargo.wake(LATER)
    assert (me.embargo.recent, me.embargo.is_first, me.embargo.notice(LATER)) == (True, False, WAITING)
    assert me.works_in(0, 1)
    assert (me.embargo.recent, me.embargo.notice(LATER)) == (False, None)


def test_enough_seeds_do_not_end_the_embargo():
    me = Gatherer()
    me.gathering.on_founded(2, None, {})
    assert me.works_in(0, 1)
    assert (me.embargo.recent, me.context.decide_work(1.0)) == (True, Rule.EMBARGO)


@pytest.mark.parametrize(("expected", "needed"), [(1, 0), (2, 3), (5, 3)])
def test_a_restored_member_waits_again(expected, needed):
    me = Gatherer((), expected)
    me.gathering.on_restored()
    assert me.works_in(0, 1) is (needed == 0), "the seeds are not known yet"
    me.context.set_seeds(map(at, range(1, 6)))
    assert [me.works_in(*range(count + 1)) for count in range(4)] == [count >= needed for count in range(4)]


def test_the_wait_survives_a_restart_with_a_state_file():
    world, seeds = World(1), [at(number) for number in range(3)]
    for seed in seeds:
        world.add(seed, seeds=seeds, expected=2, durable=True)
    world.start()
    assert world.run_until(lambda: world.view_of(at(0)) is not None, 10.0)
    world.crash(seeds[1:])
    world.run(10.0)
    world.crash(at(0))
    world.start(at(0))
    world.run(10.0)
    (founder,) = world.live
    assert f"{at(1)}, {at(2)}" in str(founder.node.work_obstacle(founder.clock(world.now)))
    world.start(at(1))
    world.expect_agreement(20.0)
    world.run(0.01)  # for that seed's report
    assert founder.node.work_obstacle(founder.clock(world.now)) is None


def test_a_later_embargo_leaves_only_its_serial():
    me = Gatherer()
    me.embargo.restart(1.0)
    assert me.embargo.notice(LATER) == EmbargoNotice(2, 0.0)


@pytest.mark.parametrize(
    ("notice", "now", "forces"), [(WAITING, LATER, True), (None, LATER, False), (WAITING, 1.0, False)]
)
def test_a_quorum_can_be_forced_only_while_nothing_but_seeds_is_awaited(notice, now, forces):
    me = Gatherer(notice=notice)
    me.embargo.restart(0.0)
    me.context.now = now
    assert (Forcing(me.context, view(0), now).conclude() is not None) is forces


def test_a_member_never_settles_in_a_cluster_that_waits_for_seeds():
    world, seeds = World(1), [at(number) for number in range(3)]
    for number in range(6):
        world.add(at(number), seeds=seeds, expected=2 if number < 3 else 1)
    world.start()
    assert world.run_until(lambda: world.view_of(at(0)) is not None, 10.0)
    world.partition([seeds[1:], [at(number) for number in (0, 3, 4, 5)]])
    world.run(45.0)
    working = world.view_of(at(1)).cluster_id
    assert world.view_of(at(0)).size == 4
    world.heal()
    world.expect_agreement(30.0)
    assert world.view_of(at(0)).cluster_id == working


@pytest.mark.parametrize("expected", [1, 2])
def test_the_search_finds_a_seed_under_its_other_address(expected):
    me = Gatherer((0, 1), expected)
    me.context.install(mine := view(0, 7))
    Search(me.context).on_lookup((), 0.0)
    me.answer({1: 7})
    assert me.gathering.find_missing(mine) == []
