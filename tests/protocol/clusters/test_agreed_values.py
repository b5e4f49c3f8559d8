"""Agreed values: compare-and-set in a view change, and who gets them."""

from random import Random

import pytest

from rapid.errors import ConfigurationError
from rapid.overlay.agreed_values import DELETION, NAMES_LIMIT, TOTAL_LIMIT, VALUE_LIMIT, AgreedValues, Value
from rapid.overlay.cut import Cut
from rapid.proto.codec import encode
from rapid.protocol.clearance.embargo import embargo_time
from rapid.settings import Settings
from rapid.simulation import World


def cluster(voters=3, fleet=0, seed=1, settings=None, **options):
    world = World(seed, settings)
    members = world.add_members(voters, **options)
    if fleet:
        members += world.add_members(fleet, votes=False)
    world.start()
    world.expect_agreement(30.0)
    world.run(2.0)
    return world, members


def write(world, member, name, data):
    expected = world.view_of(member).values.get(name)
    value = Value(name, 1 if expected is None else expected.revision + 1, data)
    world.call(world.processes_of(member)[-1], lambda node, now: node.write(value, expected, now))
    return value


def held(world, name):
    return {process.configuration.values.get(name) for process in world.live}


@pytest.mark.parametrize(("voters", "fleet"), [(1, 0), (3, 0), (25, 0), (1, 2), (7, 3)])
def test_a_write_reaches_all_members_in_one_view(voters, fleet):
    world, members = cluster(voters, fleet)
    version = world.view_of(members[0]).version
    value = write(world, members[-1], "a", b"1")
    world.run(1.0)
    assert held(world, "a") == {value}
    assert world.newest.version == version + 1


def test_of_racing_writes_one_wins_and_other_names_share_its_view():
    world, members = cluster(5)
    version = world.newest.version
    racing = {write(world, member, "a", str(member).encode()) for member in members}
    other = write(world, members[0], "b", b"")
    world.run(10.0)
    [winner] = held(world, "a")
    assert winner in racing
    assert held(world, "b") == {other}
    assert world.newest.version == version + 1
    assert not world.stats()["classic_rounds"]


def test_a_value_is_deleted_and_written_again():
    world, members = cluster()
    value = write(world, members[0], "a", b"1")
    world.run(1.0)
    world.call(world.live[0], lambda node, now: node.withdraw_write(value))
    deletion = Value("a", 2, b"", DELETION)
    assert world.newest.problem(Cut.of(writes=[deletion])) is None
    world.call(world.live[0], lambda node, now: node.write(deletion, value, now))
    world.run(2.0)
    assert held(world, "a") == {None}
    again = write(world, members[1], "a", b"2")
    world.run(2.0)
    assert held(world, "a") == {again}


def test_a_member_without_a_vote_repeats_a_lost_write():
    world, members = cluster(3, 1)
    world.isolate([members[-1]])
    value = write(world, members[-1], "a", b"1")
    world.run(0.3)
    world.heal()
    world.run(2.0)
    assert held(world, "a") == {value}


def test_a_withdrawn_write_is_not_offered():
    world, members = cluster()
    value = write(world, members[0], "a", b"1")
    world.processes_of(members[0])[-1].node.withdraw_write(value)
    world.run(5.0)
    assert held(world, "a") == {None}


def test_a_value_outlives_its_writer_and_only_a_joiner_is_sent_it_again():
    world, members = cluster()
    world.run(5.0)
    data = Random(1).randbytes(VALUE_LIMIT)
    value = write(world, members[1], "plan", data)
    world.run(5.0)
    carriers = []
    world.watch(lambda _, message: data[:64] in encode(message) and carriers.append(type(message).__name__))
    world.crash(members[1])
    world.expect_agreement(30.0)
    write(world, members[0], "tick", b"1")
    world.run(5.0)
    assert carriers == []
    world.start(world.add_members(1))
    world.expect_agreement(30.0)
    assert set(carriers) == {"Snapshot"}
    assert held(world, "plan") == {value}


def test_durable_voters_keep_values_through_a_power_loss():
    world, members = cluster(durable=True)
    value = write(world, members[0], "a", b"1")
    world.run(2.0)
    world.restart(members, after=1.0)
    world.run(20.0)
    assert held(world, "a") == {value}


def test_a_forced_cluster_keeps_values():
    world, members = cluster(5)
    value = write(world, members[0], "a", b"1")
    world.run(2.0)
    old = world.newest.cluster_id
    world.crash(members[2:], silent=True)
    world.run(30.0)
    world.force_new_cluster(members[1])
    world.expect_agreement(30.0)
    assert world.view_of(members[0]).cluster_id != old
    assert held(world, "a") == {value}


def test_constant_writes_delay_neither_removals_nor_joins():
    world, members = cluster(8, settings=Settings(batch_idle_window=0.3, join_idle_window=0.3))

    def keep_writing():
        write(world, members[0], "a", b"")
        world.after(0.02, keep_writing)

    keep_writing()
    world.crash(members[-2:], silent=True)
    world.expect_agreement(12.0)
    world.start(world.add_members(2))
    world.expect_agreement(5.0)
    assert world.newest.values.get("a").revision > 1


def test_a_cut_with_a_stale_write_is_refused():
    world, _ = cluster()
    first = Value("a", 1, b"1")
    written = world.newest.apply(Cut.of(writes=[first]))
    for parent, cut in (
        (written, Cut.of(writes=[Value("a", 1, b"2")])),
        (world.newest, Cut.of(writes=[first, Value("a", 1, b"2")])),
    ):
        with pytest.raises(ConfigurationError):
            parent.apply(cut)


def test_the_limits_hold_for_writes_that_fit_only_one_by_one():
    large = [Value(str(number), 1, bytes(VALUE_LIMIT)) for number in range(6)]
    full = AgreedValues(AgreedValues().select(large))
    assert full.size == TOTAL_LIMIT
    assert str(TOTAL_LIMIT) in full.problem(Value("more", 1, b"1"))
    assert full.problem(Value("0", 2, b"smaller")) is None
    assert str(VALUE_LIMIT) in AgreedValues().problem(Value("a", 1, bytes(VALUE_LIMIT + 1)))
    assert len(AgreedValues().select(Value(str(n), 1, b"") for n in range(NAMES_LIMIT + 1))) == NAMES_LIMIT


@pytest.mark.parametrize("silent", range(3))
def test_a_write_does_not_wait_out_the_fast_round_of_a_silent_voter(silent):
    """Voters grant no leases between their vote and the decision, so a long wait would stop all work."""
    world, members = cluster(3)
    world.call(world.processes_of(members[silent - 1])[-1], lambda node, now: node.use_lease(True, now))
    world.run(embargo_time(world.settings))
    world.crash(members[silent], silent=True)
    value = write(world, members[silent - 1], "a", b"1")
    world.run(0.5)
    assert held(world, "a") == {value}
