"""What the record of a schedule protects against: other rules, wrong clocks and other clusters."""

import asyncio
import json
from datetime import timedelta
from pathlib import Path

import pytest

import rapid
from rapid._member.runtime.services import services_of
from rapid._member.ticks import record as schedule_record
from rapid._member.ticks.record import SPANS, Progress
from rapid._member.ticks.rules import SECOND, PeriodicTicks
from rapid.overlay import agreed_values
from rapid.testing import virtual
from tests.features.scheduling.scheduled import Runs, count, logged

MONTH = 30 * 86400


def set_time(network, member, hour, minute=0, second=0, days=0):
    now = network.wall_clock(member)
    network.jump(member, now.replace(hour=hour, minute=minute, second=second) + timedelta(days) - now)


# rules


@pytest.mark.parametrize("change", [{"cron": "0 6 * * *"}, {"timezone": "America/New_York"}])
@virtual
async def test_a_changed_rule_begins_at_its_next_tick(network, change):
    runs = Runs(network, cron="0 3 * * *", max_lateness="12h")
    [member] = await network.start(1)
    set_time(network, member, 2, 59, 50, days=1)
    async with runs.create(member):
        await runs.more(1)
    set_time(network, member, 11)
    async with runs.create(member, **change):
        await asyncio.sleep(5)
        assert len(runs.ticks) == 1
        set_time(network, member, 9, days=1)
        await runs.more(1)
    assert runs.steps[0] > 86400
    assert not member.stats["ticks_missed"]


@virtual
async def test_another_spelling_of_the_rule_still_catches_up(network):
    runs = Runs(network, cron="0 0 * * *", max_lateness="12h")
    [member] = await network.start(1)
    async with runs.create(member):
        await network.until(lambda: member.view.agreed_values.get("schedule/job"))
    set_time(network, member, 5, days=1)
    async with runs.create(member, cron="@daily  # at night", timezone="utc"):
        await runs.more(1, timeout=10)


# clocks


@pytest.mark.parametrize("seconds", [MONTH, -MONTH, 20, -20])
@virtual
async def test_an_owner_with_a_wrong_clock_follows_its_peers(network, seconds):
    runs = Runs(network, every=2)
    members = await runs.start(3)
    network.jump(runs.owner, seconds)
    await asyncio.sleep(20)
    assert set(runs.steps) == {2}
    assert abs(runs.ticks[-1] - network.wall_clock().timestamp()) < 3
    assert not count(members, "ticks_missed")
    assert logged(network, "this member's clock is wrong, and schedules follow its peers")


@pytest.mark.parametrize("seconds", [MONTH, 90])
@virtual
async def test_a_record_in_the_future_neither_stops_the_schedule_nor_repeats_a_tick(network, seconds):
    runs = Runs(network, every=2, max_lateness=5)
    [member] = await runs.start(1)
    network.jump(member, seconds)
    await runs.more(5)
    ahead = runs.ticks[-1]
    network.jump(member, -seconds)
    await runs.more(3, timeout=10)
    assert abs(runs.ticks[-1] - network.wall_clock().timestamp()) < 3
    network.jump(member, ahead - runs.ticks[-1] - 12)
    await network.until(lambda: runs.ticks[-1] > ahead)
    runs.assert_once()


@virtual
async def test_a_clock_that_is_set_back_repeats_nothing_until_a_reset(network):
    runs = Runs(network, every=2)
    [member] = await runs.start(1)
    await runs.more(40)
    network.jump(member, -60)
    await asyncio.sleep(20)
    runs.assert_once()
    assert logged(network, "a schedule waits for this member's clock")
    assert "in the future" in (await member.schedules())[0].problem
    await member.reset_schedule("job")
    await runs.more(2, timeout=6)


def test_closed_spans_only_grow_however_many_there_are():
    ticks, record, started = PeriodicTicks(1), Progress(0), [5, 6, 900, 20, 70, 71, 300, 10, 5000]
    for tick in started:
        record = record.start(ticks, tick * SECOND, "claim", unfinished=False)
    assert len(record.spans) == SPANS
    assert all(record.find_open(ticks, tick * SECOND - 1) > tick * SECOND for tick in started)
    assert record.count_open(ticks, 899 * SECOND, 5001 * SECOND) == 4100


def test_a_tick_after_the_position_is_not_ahead_once_another_cluster_has_reserved_it():
    ticks, record = PeriodicTicks(1), Progress(7 * SECOND).close((15 * SECOND, 21 * SECOND))
    assert [tick for tick in (6, 7, 8, 15, 21, 22) if record.is_ahead(ticks, tick * SECOND)] == [8, 22]


# clusters


async def start_with_one_seed(network, runs):
    seed = network.address()
    members = [
        await network.add(at, seeds=[seed], app=runs.app)
        for at in (seed, network.address(), network.address())
    ]
    await runs.more(1)
    return members


@pytest.mark.parametrize(("hanging", "other_ends"), [(1, False), (2, False), (2, True)])
@virtual
async def test_the_cluster_that_wins_repeats_no_tick_of_the_other(network, hanging, other_ends):
    runs = Runs(network, every=1)
    members = await start_with_one_seed(network, runs)
    await asyncio.sleep(0.5)
    network.suspend(*members[-hanging:])
    await network.crash(members[0])
    members.append(await network.restart(members[0]))
    await network.until(lambda: len(runs.clusters) - runs.clusters.count(runs.clusters[0]) > 3, timeout=60)
    if other_ends:
        await network.crash(members[-1])
    network.resume(*members[1:3])
    await asyncio.sleep(25)
    runs.assert_once()
    assert (runs.clusters[-1] == runs.clusters[0]) == (hanging == 2)
    assert count(members, "ticks_missed") >= runs.skipped > 0


@virtual
async def test_a_forced_cluster_does_not_catch_up(network):
    runs = Runs(network, every=1)
    members = await runs.start(3)
    network.partition(members[2])
    await asyncio.sleep(20)
    await network.crash(*members[:2], silent=True)
    await members[2].force_new_cluster()
    await runs.more(5)
    runs.assert_once()
    assert members[2].stats["ticks_missed"] >= 20


@virtual
async def test_a_member_brings_the_record_into_a_new_cluster(network):
    runs = Runs(network, every=1)
    members = await start_with_one_seed(network, runs)
    await network.crash(*members[:2])
    members += await asyncio.gather(*map(network.restart, members[:2]))
    await network.until(lambda: runs.clusters[-1] != runs.clusters[0], timeout=60)
    await asyncio.sleep(20)
    runs.assert_once()
    assert count(members, "ticks_missed") >= runs.skipped > 0


@pytest.mark.first_case
@pytest.mark.parametrize("absence", ["suspension", "partition", "restart"])
@virtual
async def test_a_cluster_without_a_rival_catches_up_after_an_absence(network, absence):
    runs = Runs(network, every=5)
    members = await runs.start(3, durable=absence == "restart")
    await asyncio.sleep(1)
    if absence == "suspension":
        network.suspend(*members)
        await asyncio.sleep(20)
        network.resume(*members)
    elif absence == "partition":
        network.partition(*members)
        await asyncio.sleep(20)
        network.heal()
    else:
        await network.crash(*members)
        await asyncio.sleep(20)
        await asyncio.gather(*map(network.restart, members))
    await runs.more(7)
    runs.assert_complete()


@pytest.mark.first_case
@pytest.mark.parametrize(
    "case",
    [test_the_cluster_that_wins_repeats_no_tick_of_the_other, test_a_forced_cluster_does_not_catch_up],
)
def test_the_planted_bug_of_ignoring_gaps_is_found(case, monkeypatch):
    monkeypatch.setattr(schedule_record, "may_be_outdated", lambda *_: False)
    arguments = () if case is test_a_forced_cluster_does_not_catch_up else (2, True)
    with pytest.raises(AssertionError, match="a tick ran twice"):
        rapid.testing.VirtualNetwork(seed=0).run(lambda network: case.__wrapped__(network, *arguments))


# versions of the record


@virtual
async def test_a_record_of_0_2_0_continues_and_that_release_reads_the_next_one(network):
    runs = Runs(network, every=10)
    [member] = await network.start(1)
    last = (int(network.wall_clock().timestamp()) // 10 - 3) * 10
    old = {"tick": last * SECOND, "claim": "c0ffee", "unfinished": False}
    await services_of(member).compare_and_set("schedule/job", None, json.dumps(old).encode())
    async with runs.create(member):
        await runs.more(4)
    assert runs.ticks[:4] == [last + 10, last + 20, last + 30, last + 40]
    stored = json.loads(member.view.agreed_values.get("schedule/job").data)
    assert {key: type(stored[key]) for key in old} == {"tick": int, "claim": str, "unfinished": bool}
    assert stored["tick"] == runs.ticks[-1] * SECOND


@virtual
async def test_a_record_that_0_2_0_has_left_in_the_future_does_not_stop_the_schedule(network):
    runs = Runs(network, every=2)
    [member] = await network.start(1)
    old = {"tick": (int(network.wall_clock().timestamp()) + MONTH) * SECOND, "claim": "", "unfinished": False}
    await services_of(member).compare_and_set("schedule/job", None, json.dumps(old).encode())
    async with runs.create(member):
        await runs.more(3, timeout=15)


def test_a_record_of_version_2_opens_whole():
    data = (Path(__file__).parent / "schedule-record-2.json").read_bytes().strip()
    record = Progress.decode(data)
    assert record.encode() == data
    assert (record.version, record.rule, len(record.spans)) == (2, "0 3 * * * Europe/Berlin", 2)
    assert Progress.decode(data[:-1] + b',"later":1}') == record


# the operator


@virtual
async def test_deleting_a_record_frees_its_place(network, monkeypatch):
    monkeypatch.setattr(agreed_values, "NAMES_LIMIT", 2)
    owner, operator, _ = await network.start(3)
    old, kept, new = (Runs(network, name, every=2) for name in ("old", "kept", "new"))
    async with kept.create(owner):
        async with old.create(owner):
            await old.more(1)
        async with new.create(owner):
            await asyncio.sleep(5)
            assert not new.ticks
            listed = [(one.name, one.rule, one.members, one.problem) for one in await operator.schedules()]
            assert listed == [("kept", "every 2 s", 1, None), ("old", "every 2 s", 0, "no member runs it")]
            with pytest.raises(rapid.SettingsError, match="did you mean 'old'"):
                await operator.delete_schedule("olde")
            await operator.delete_schedule("old")
            await new.more(1)
            assert [one.name for one in await operator.schedules()] == ["kept", "new"]
    kept.assert_complete()


@pytest.mark.first_case
@pytest.mark.parametrize("action", ["reset_schedule", "delete_schedule"])
@virtual
async def test_a_running_schedule_goes_on_after_an_operator_has_changed_its_record(network, action):
    runs = Runs(network, every=1)
    members = await runs.start(3)
    for member in members:
        await getattr(member, action)("job")
        await runs.more(3, timeout=10)
    runs.assert_once()


@virtual
async def test_a_damaged_record_is_listed_and_can_be_reset(network):
    runs = Runs(network, every=1)
    [member] = await network.start(1)
    await services_of(member).compare_and_set("schedule/job", None, b"{}")
    async with runs.create(member):
        assert "damaged" in (await member.schedules())[0].problem
        await member.reset_schedule("job")
        await runs.more(2)
