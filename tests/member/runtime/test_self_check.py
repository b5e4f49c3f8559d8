"""A member tells the truth about itself: in its status, its errors, its log, and on standard error."""

import asyncio
import logging
from dataclasses import replace

import pytest

import rapid
from rapid import MemberState
from rapid._base.log import Log
from rapid._features.locking.grantor import Views
from rapid._member.runtime.services.survey import find_grantor
from rapid.integrations import health
from rapid.protocol.outputs import LeaseRenewed
from rapid.testing import VirtualNetwork
from tests.support.internals import driver_of


@pytest.fixture
def printed(monkeypatch):
    """The events that a program without a logging configuration prints, as ``(member, event, fields)``."""
    lines, report = [], Log.report

    def record(self, level, event, **fields):
        lines.append((fields.get("local"), event, fields))
        report(self, level, event, **fields)

    monkeypatch.setattr(Log, "report", record)
    return lines


def printed_by(printed, member):
    address = member if isinstance(member, str) else str(member.endpoint)
    return [(event, str(fields["reason"])) for local, event, fields in printed if local == address]


def logged(network, event):
    return [entry for entry in network.events if entry.event == event]


async def start_with_locks(network, count=3, **options):
    blocks = {}

    async def app(cluster):
        async with rapid.locks(cluster) as blocks[cluster.endpoint]:
            await asyncio.Event().wait()

    members = [await network.add(app=app, **options) for _ in range(count)]
    await asyncio.sleep(15)

    async def take(member):
        async def hold():
            try:
                async with blocks[member.endpoint].hold("free", timeout=3):
                    return "granted"
            except rapid.WaitTimeout as error:
                return str(error)

        return await network.spawn(member, hold())

    return members, take


def grantor_among(members):
    [grantor] = [m for m in members if any(w.kind == "singleton" and w.running for w in m.work)]
    return grantor


@pytest.fixture
def without_relays(monkeypatch):
    """No member relays the grantor's calls around a broken link."""
    monkeypatch.setattr(Views, "list_relays", lambda *_: [])


@pytest.mark.slow
@pytest.mark.usefixtures("without_relays")
def test_a_broken_link_shows_on_both_ends_until_it_is_repaired(printed):
    async def main(network):
        members, take = await start_with_locks(network, 2)
        third = await network.add()
        await asyncio.sleep(5)
        grantor = grantor_among(members)
        [starved] = (member for member in members if member is not grantor)
        network.cut(grantor, starved)
        await asyncio.sleep(40)
        for _ in range(30):  # without flickering
            assert grantor.status.unreachable == (starved.endpoint,)
            assert starved.status.unreachable == (grantor.endpoint,)
            assert (grantor.status.is_ready, starved.status.is_ready, third.status.is_ready) == (
                True,
                False,
                True,
            )
            await asyncio.sleep(3)
        assert third.status.unreachable == ()
        status, body = health.ready(starved)[0], health.problems(starved.status)
        assert (status, body["work_blocked"], body["unreachable"]) == (503, True, [str(grantor.endpoint)])
        assert f"the grantor, {grantor.endpoint}," in await take(starved)
        assert [entry.level for entry in logged(network, "a member cannot be reached")] == [
            logging.WARNING
        ] * 2
        assert [event for event, _ in printed_by(printed, starved)] == ["this member's work is blocked"]

        network.heal()
        await network.until(lambda: starved.status.is_ready, timeout=15)
        await network.until(lambda: not any(member.status.unreachable for member in members), timeout=15)
        assert (starved.status.reason, await take(starved)) == (None, "granted")

    VirtualNetwork().run(main)


@pytest.mark.slow
@pytest.mark.usefixtures("without_relays")
def test_a_new_grantor_that_cannot_reach_a_member_says_that_nobody_gets_a_lock():
    async def main(network):
        members, take = await start_with_locks(network, 3)
        for _ in range(2):  # they keep the quorum
            await network.add()
        await asyncio.sleep(5)
        members.remove(first := grantor_among(members))
        rest = replace(first.view, members=tuple(member.me for member in members))
        heir = next(member for member in members if member.endpoint == find_grantor(rest, ""))
        hidden = next(member for member in members if member is not heir)
        network.cut(heir, hidden)
        await network.crash(first)
        await asyncio.sleep(60)
        assert not heir.status.is_ready
        assert f"must first reach {hidden.endpoint}" in await take(heir)
        network.heal()
        await network.until(lambda: heir.status.is_ready, timeout=20)
        assert await take(heir) == "granted"

    VirtualNetwork().run(main)


@pytest.mark.slow
@pytest.mark.parametrize("silent", [True, False])
def test_a_failover_makes_no_survivor_unready_and_prints_nothing(printed, silent):
    async def main(network):
        members, take = await start_with_locks(network, 4)
        await network.crash(grantor := grantor_among(members), silent=silent)
        members.remove(grantor)
        for _ in range(120):
            assert all(member.status.is_ready and not member.status.unreachable for member in members)
            await asyncio.sleep(0.5)
        assert await take(members[0]) == "granted"
        assert not [line for member in members for line in printed_by(printed, member)]

    VirtualNetwork().run(main)


@pytest.mark.slow
@pytest.mark.parametrize("voters", [1, 3])
def test_a_long_hand_off_or_owning_nothing_makes_no_member_unready(voters):
    async def app(cluster):
        async def drain(*_):
            await asyncio.sleep(80)

        async def run(*_):
            await asyncio.Event().wait()

        async with rapid.shards(cluster, 3, run, name="", drain=drain, handoff_timeout=90):
            await run()

    async def main(network):
        members = [await network.add(app=app)]
        await asyncio.sleep(40)
        members += [await network.add(app=app, votes=number < voters) for number in range(1, 5)]
        for _ in range(60):
            assert all(member.status.is_ready for member in members)
            await asyncio.sleep(2)
        assert not logged(network, "this member's work is blocked")

    VirtualNetwork().run(main)


def test_a_member_that_gets_no_lease_is_not_ready(monkeypatch):
    async def main(network):
        [member], _ = await start_with_locks(network, 1)
        driver = driver_of(member)
        happened = driver._happened
        monkeypatch.setattr(
            driver, "_happened", lambda event: isinstance(event, LeaseRenewed) or happened(event)
        )
        await asyncio.sleep(7.5 * network.settings.lease)
        assert member.status.is_ready
        await asyncio.sleep(5 * network.settings.lease)
        assert (member.status.is_ready, "no lease" in member.status.reason) == (False, True)
        monkeypatch.undo()
        await network.until(lambda: member.status.is_ready, timeout=10)

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_a_lost_quorum_is_printed_once_and_named_in_each_error(printed):
    async def main(network):
        (a, b, c), take = await start_with_locks(network)
        network.partition([a], [b, c])
        await asyncio.sleep(120)
        [(event, reason)] = printed_by(printed, a)
        assert event == "quorum lost"
        assert f"{b.endpoint} (timed out), {c.endpoint} (timed out)" in reason
        assert "lost its quorum" in await take(a)
        for wait in (a.wait_for(4, timeout=1), a.update(metadata={"a": "b"}, timeout=1)):
            with pytest.raises(rapid.WaitTimeout, match=f"lost its quorum.*{b.endpoint}"):
                await wait
        with pytest.raises(rapid.LeaveTimeout, match="lost its quorum"):
            await a.leave()

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_a_member_is_ready_as_soon_as_its_quorum_is_back():
    async def main(network):
        members, _ = await start_with_locks(network)
        network.partition(*([member] for member in members))
        await asyncio.sleep(120)
        network.heal()
        await asyncio.sleep(60)
        assert all(member.status.is_ready and member.status.reason is None for member in members)
        assert not logged(network, "this member's work is blocked")

    VirtualNetwork().run(main)


@pytest.mark.parametrize("way", ["restart", "force"])
def test_a_new_cluster_leaves_no_trace_of_the_lost_quorum(way):
    async def main(network):
        seeds = [network.address(), network.address()]
        survivor, other = [await network.add(address, seeds=seeds) for address in seeds]
        await asyncio.sleep(30)
        await network.crash(other)
        await network.until(lambda: survivor.status.missing_voters and survivor.status.unreachable)
        await (survivor.force_new_cluster() if way == "force" else network.restart(other))
        await network.until(lambda: survivor.status.state is MemberState.HEALTHY)
        await asyncio.sleep(3)
        assert survivor.status == rapid.MemberStatus(MemberState.HEALTHY, survivor.view)

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_an_outranked_member_is_ready_only_if_it_has_no_exclusive_work(printed):
    async def app(cluster):
        async with rapid.shards(cluster, 4, lambda *_: asyncio.Event().wait(), name=""):
            await asyncio.Event().wait()

    async def main(network):
        one, two = [network.address() for _ in range(3)], [network.address() for _ in range(2)]
        network.partition(one, two)
        winners = [await network.add(address, seeds=one, app=app) for address in one]
        worker = await network.add(two[0], seeds=[*two, one[0]], app=app)
        idle = await network.add(two[1], seeds=[*two, one[0]])
        await asyncio.sleep(60)
        network.heal()
        await asyncio.sleep(120)
        assert worker.status.outranked_by == idle.status.outranked_by == winners[0].view.cluster_id
        assert [member.status.is_ready for member in (worker, idle, *winners)] == [False, *[True] * 4]
        assert len([event for event, _ in printed_by(printed, worker) if "cluster" in event]) == 1
        await network.crash(*winners)
        await network.until(lambda: worker.status.is_ready, timeout=60)

    VirtualNetwork().run(main)


@pytest.mark.parametrize(
    ("fault", "cause"),
    [("suspend", "this process did not run for 20 s"), ("partition", "the network failed")],
)
def test_an_eviction_is_printed_with_its_likely_cause(printed, fault, cause):
    async def main(network):
        victim, *others = await network.start(4)
        await asyncio.sleep(5)
        network.suspend(victim) if fault == "suspend" else network.partition([victim], others)
        await asyncio.sleep(20)
        network.resume(victim) if fault == "suspend" else network.heal()
        await network.until(lambda: "evicted" in dict(printed_by(printed, victim)))
        assert cause in dict(printed_by(printed, victim))["evicted"].replace("21 s", "20 s")
        await network.until(lambda: victim.status.is_ready)
        assert victim.status.reason is None

    VirtualNetwork().run(main)


def test_a_join_that_takes_five_seconds_prints_one_line_and_sets_the_reason(printed):
    async def main(network):
        address, nobody = network.address(), network.address()
        joiner = rapid.Cluster(address, seeds=[nobody])
        joining = asyncio.create_task(joiner.start())
        await asyncio.sleep(4.9)
        assert not printed
        await asyncio.sleep(0.2)
        [(event, reason)] = printed_by(printed, address)
        assert (event, joiner.status.reason) == ("joining takes long", reason)
        assert f"{nobody}: connection refused" in reason
        with pytest.raises(rapid.JoinError):
            await joining
        assert len(printed) == 1

    VirtualNetwork().run(main)


def test_a_restart_from_a_state_file_prints_a_lost_quorum_only_if_it_lasts(printed):
    async def main(network):
        members = [await network.add(durable=True) for _ in range(3)]
        await asyncio.sleep(5)
        await network.crash(*members)
        members = await asyncio.gather(*map(network.restart, members))
        await asyncio.sleep(30)
        assert not printed
        await network.crash(*members)
        alone = await network.restart(members[0])
        await asyncio.sleep(60)
        [(event, reason)] = printed_by(printed, alone)
        assert (event, "2 of 3 voters" in reason) == ("quorum lost", True)

    VirtualNetwork().run(main)


@pytest.mark.parametrize("reason", ["left", "silent", "refused", "unhealthy"])
def test_a_removal_carries_its_reason_on_every_member(reason):
    async def main(network):
        sick = set()

        async def check(member):
            return member.endpoint not in sick

        victim, *others = await network.start(5, health_check=check)
        await asyncio.sleep(5)
        readers = [member.changes() for member in others]
        if reason == "left":
            await victim.leave()
        elif reason == "unhealthy":
            sick.add(victim.endpoint)
        else:
            await network.crash(victim, silent=reason == "silent")
        for reader in readers:
            change = await anext(change async for change in reader if change.removed)
            assert [(gone.endpoint, gone.reason) for gone in change.removed] == [(victim.endpoint, reason)]
        assert logged(network, "view changed")[-1].fields["reasons"] == [reason] * (reason != "left")

    VirtualNetwork().run(main)


def test_refused_joiners_are_logged_once_a_minute_and_never_flood_the_log():
    async def join(network, address, **options):
        with pytest.raises(rapid.JoinError):
            await network.add(address, seeds=[network.members[0].endpoint], **options)

    async def main(network):
        await network.add(cluster_name="production")
        address = network.address()
        for _ in range(3):
            await join(network, address, cluster_name="staging")
        [entry] = logged(network, "a joiner was refused")
        assert (entry.fields["endpoint"], "'staging'" in entry.fields["reason"]) == (address, True)
        for _ in range(15):
            await join(network, network.address(), cluster_name="staging")
        assert len(logged(network, "a joiner was refused")) == 10
        await asyncio.sleep(60)
        await join(network, address, cluster_name="staging")
        assert len(logged(network, "a joiner was refused")) == 11

    VirtualNetwork().run(main)
