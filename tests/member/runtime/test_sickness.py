"""A member that checks itself."""

import asyncio
import itertools
import threading
from contextlib import AsyncExitStack

import pytest

import rapid
from rapid._member.runtime.sickness import REASON_LIMIT, ROOM
from rapid.integrations import health
from rapid.overlay.member import METADATA_LIMIT
from rapid.testing import virtual
from tests.support.waiting import wait_until

BOUND = 2 * 2.0 + 1
"""Two intervals and a second."""


class Service:
    def __init__(self, answer=True):
        self.answer, self.calls = answer, 0

    async def check(self):
        self.calls += 1
        if isinstance(self.answer, BaseException):
            raise self.answer
        return await asyncio.Event().wait() if self.answer == "hangs" else self.answer


def sick_in(view):
    return {member.endpoint for member in view.members if member.sick}


async def agree(members, *sick, within=BOUND):
    expected = {one.endpoint for one in sick}
    async with asyncio.timeout(within):
        for member in members:
            await member.wait_for(predicate=lambda view: sick_in(view) == expected)


async def run_shards(stack, members):
    """Return the member that runs each of 12 shards, and a list of the shards that ever ran twice."""
    running, twice = {}, []
    for member in members:

        async def run(shard, token, member=member):
            twice.extend([shard] if shard in running else [])
            running[shard] = member
            try:
                await asyncio.Event().wait()
            finally:
                del running[shard]

        # this ring does not skip sick members by itself
        block = rapid.shards(
            member, range(12), run, name="", ring=lambda view: rapid.HashRing(view.members), even=True
        )
        await stack.enter_async_context(block)
    await asyncio.sleep(10)
    return running, twice


@pytest.mark.slow
@pytest.mark.parametrize("answer", [False, "hangs"])
@virtual
async def test_eight_clients_skip_a_sick_backend_until_it_recovers(network, answer):
    service, role = Service(), {"role": "backend"}
    others = await network.start(2, metadata=role)
    clients = [await network.add(votes=False) for _ in range(8)]
    backend = await network.add(self_check=service.check, metadata=role)
    service.answer = answer  # just after a check, which is the worst moment
    await agree(clients, backend)
    for view in (client.view for client in clients):
        assert set(view.ring(role="backend").members) == {one.me for one in others}
        assert backend.me not in {view.leader(role="backend", name=str(name)) for name in range(30)}
        assert backend.me in view.voters
    assert (health.ready(backend)[0], health.live(backend)[0]) == (503, 200)
    service.answer = True
    await agree([*clients, backend])
    assert backend.status.is_ready
    assert backend.me.metadata == role


@pytest.mark.slow
@virtual
async def test_work_leaves_sick_members_and_all_may_be_sick_without_losing_the_quorum(network):
    services = [Service() for _ in range(3)]
    members = [await network.add(self_check=service.check) for service in services]
    async with AsyncExitStack() as stack:
        running, twice = await run_shards(stack, members)
        for well in ([1, 2], [0, 1, 2], [], [0]):
            for at, service in enumerate(services):
                service.answer = at in well
            await asyncio.sleep(BOUND + 2)
            assert set(running.values()) == {members[at] for at in well}
            assert len(running) == (12 if well else 0)
            assert {one.status.state for one in members} == {rapid.MemberState.HEALTHY}
            assert len((await members[0].update(metadata={"well": str(well)}, timeout=1)).voters) == 3
    assert not twice


@virtual
async def test_a_sick_member_keeps_its_lock_while_the_grantor_moves(network):
    services = [Service(), Service()]
    members = [await network.add(self_check=service.check) for service in services]
    async with rapid.locks(members[0]) as mine, rapid.locks(members[1]) as theirs:
        async with mine.hold("row"):
            for sick in ([0], [1], [0, 1], []):
                for at, service in enumerate(services):
                    service.answer = at not in sick
                with pytest.raises(rapid.WaitTimeout):
                    async with theirs.hold("row", timeout=10):
                        pass
                assert len(sick_in(members[0].view)) == len(sick)
        services[1].answer = False
        await agree(members, members[1])
        async with theirs.hold("row", timeout=10):
            assert members[1].status.sick


@pytest.mark.parametrize("others", [0, 2])
@virtual
async def test_a_member_starts_sick_until_its_first_pass(network, others):
    for _ in range(others):
        await network.add()
    service, seen = Service(False), []
    member = await network.add(self_check=service.check)
    assert member.me.sick
    assert member.view.leader() != member.me
    member.subscribe(seen.append)
    service.answer = True
    await asyncio.sleep(2.5)
    assert [[one.sick for one in change.updated] for change in seen] == [[], [None]]


@pytest.mark.parametrize(
    "answer", [OSError("disk\nfull \ud800" + "ü" * 999), asyncio.CancelledError(), None, 1]
)
@virtual
async def test_any_failure_gives_a_short_reason_that_fits_beside_the_metadata(network, answer):
    service = Service()
    member = await network.add(self_check=service.check, metadata={"a": "x" * (METADATA_LIMIT - ROOM - 1)})
    other = await network.add()
    service.answer = answer
    await agree([other], member)
    reason = other.view.member(member.endpoint).sick
    assert type(answer).__name__ in reason
    assert reason.isprintable()
    assert len(reason.encode()) <= REASON_LIMIT
    assert member.status.sick == reason
    with pytest.raises(rapid.MetadataError):
        await member.update(metadata={"a": "x" * (METADATA_LIMIT - ROOM)})


@pytest.mark.parametrize(("failures", "views"), [(1, range(8, 17)), (2, [0])])
@virtual
async def test_a_flapping_check_causes_few_views(network, failures, views):
    answers = itertools.cycle([True, False])
    check = rapid.SelfCheck(lambda: next(answers), interval="100ms", failures=failures, passes=1)
    member = await network.add(self_check=check)
    await asyncio.sleep(90)
    assert member.view.version - 1 in views


@virtual
async def test_updates_neither_drop_nor_keep_the_mark(network):
    service = Service(False)
    member = await network.add(self_check=service.check)
    await member.update(metadata={"zone": "a"})
    copied = member.me
    assert copied.sick
    service.answer = True
    await agree([member])
    await member.update(metadata=copied.metadata)
    assert member.me.metadata == {"zone": "a"}


@pytest.mark.first_case
@pytest.mark.parametrize("passes_later", [False, True])
@pytest.mark.parametrize("passes", [False, True])
@virtual
async def test_a_restart_from_a_state_file_shows_the_present_health(network, tmp_path, passes, passes_later):
    first, _ = await network.start(2)
    service, seen = Service(passes), []
    member = await network.add(self_check=service.check, state=tmp_path / "state")
    await asyncio.sleep(1)
    first.subscribe(lambda change: seen.append(not sick_in(change.view)))
    service.answer = passes_later
    member = await network.restart(member)
    await asyncio.sleep(BOUND)
    assert [well for well, _ in itertools.groupby(seen)] == list(dict.fromkeys([passes, passes_later]))
    assert member.status.is_ready is passes_later


@virtual
async def test_a_member_that_fell_sick_while_cut_off_returns_sick_and_its_checks_end_with_it(network):
    first, _ = await network.start(2)
    service = Service()
    member = await network.add(self_check=service.check)
    network.isolate(member)
    service.answer = False
    await first.wait_for(predicate=lambda view: view.size == 2, timeout=30)
    network.heal()
    assert sick_in(await first.wait_for(3, timeout=60)) == {member.endpoint}
    await member.close()
    calls = service.calls
    await asyncio.sleep(BOUND)
    assert service.calls == calls


def test_a_plain_function_that_hangs_takes_one_thread():
    released, threads = threading.Event(), []

    def check():
        threads.append(threading.current_thread())
        return released.wait(60)

    with rapid.blocking.Cluster("127.0.0.1:0", self_check=rapid.SelfCheck(check, interval=0.1)) as member:
        wait_until(lambda: threads and member.stats["self_checks_failed"] > 3)
        assert (len(threads), member.view.leader()) == (1, None)
        released.set()
        member.wait_for(predicate=lambda view: not sick_in(view), timeout=60)


async def test_a_blocked_event_loop_fails_the_check():
    async with rapid.Cluster(
        "127.0.0.1:0", self_check=rapid.SelfCheck(Service().check, interval=0.1)
    ) as member:
        await agree([member], within=60)
        wait_until(lambda: member.me.sick)  # blocks the loop
        await agree([member], within=60)


@pytest.mark.parametrize(
    ("field", "value"),
    [("interval", 0), ("interval", "soon"), ("timeout", -1), ("failures", 0), ("passes", 1.5)],
)
def test_bad_timing_is_refused(field, value):
    with pytest.raises(rapid.SettingsError) as caught:
        rapid.SelfCheck(bool, **{field: value})
    assert caught.value.field == field


@pytest.mark.parametrize("check", ["/health", True, lambda member: True])
def test_a_check_that_cannot_be_called_is_refused(check):
    with pytest.raises(rapid.SettingsError) as caught:
        rapid.Cluster("127.0.0.1:0", self_check=check)
    assert caught.value.field == "self_check"
