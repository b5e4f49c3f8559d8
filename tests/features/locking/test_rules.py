"""Each rule of docs/internals/lock-proof.md has a story, which passes, and fails with a bug planted in that
rule.
"""

import asyncio
import itertools
import json
from dataclasses import replace

import pytest

import rapid
from rapid._features.locking import claims, grantor, route, service, table
from rapid._features.locking.offer import LockOffer
from rapid._features.work.guard import Guard
from rapid._features.work.supervisor import Supervisor
from rapid._member.runtime import member_run
from rapid._member.runtime.services import relay, services_of
from rapid.protocol.membership import Membership
from rapid.testing import VirtualNetwork
from tests.features.locking.stage import Stage
from tests.virtual.worlds.bodies import sleeps


async def a_lock_survives_its_grantor(stage, patch):
    first, a, b, _ = await stage.start(4)
    holder, waiter = await stage.acquire(b), stage.request(a)
    await stage.network.crash(first)
    await stage.acquire(a, "other", within=4)
    await asyncio.sleep(1)
    stage.check()
    assert holder.holds
    await stage.finish(holder)
    await stage.granted(waiter, within=0.1)


async def a_removed_holder_still_has_its_lease(stage, patch):
    _, a, b = await stage.start(3)
    holder, waiter = await stage.acquire(b), stage.request(a)
    stage.network.partition(b)
    await stage.network.until(lambda: a.view.size == 2)
    assert holder.holds
    await stage.granted(waiter)
    await asyncio.sleep(1)
    stage.check()
    assert isinstance(holder.error, rapid.LeaseLost)


async def a_holder_is_removed_before_the_next_grantor_begins(stage, patch):
    first, a, b, *_ = await stage.start(5)
    await stage.acquire(b)
    await stage.network.crash(first)
    waiter = stage.request(a)
    await asyncio.sleep(24)  # the holder has renewed its lease in the new view
    stage.network.partition(b)
    await stage.network.until(lambda: a.view.size == 3)
    assert stage.grantor() is not a
    await stage.granted(waiter)
    await asyncio.sleep(1)


async def a_grant_of_the_former_grantor_arrives_late(stage, patch):
    arrives, answer = asyncio.Event(), claims.Claims.answer
    first = late = None

    async def delayed(self, sender, payload):
        if (
            late
            and (sender, self._member_lease) == (first.endpoint, services_of(late).lease)
            and json.loads(payload)[3]
        ):
            await arrives.wait()
        return await answer(self, sender, payload)

    patch.setattr(claims.Claims, "answer", delayed)
    first, a, b = await stage.start(3)
    late = b
    slow = stage.request(b)
    await asyncio.sleep(0.1)
    quick = stage.request(a)
    stage.exits[first].set()
    await stage.granted(quick)
    arrives.set()
    await asyncio.sleep(1)
    stage.check()
    await stage.finish(quick)
    await stage.granted(slow, within=0.1)


async def the_next_grantor_does_not_know_a_joiner(stage, patch):
    """The grantor is slow to stop after a view has replaced it, and its successor is slow to see the next."""
    first, a, b = await stage.start(3)
    catch_up, enter, follow, missed = asyncio.Event(), Supervisor._enter_view, grantor.Views.follow, []

    async def enter_late(self, view, **options):
        if self._member_lease is services_of(first).lease or (
            self._member_lease is services_of(a).lease and view.size > 3
        ):
            while not catch_up.is_set():  # noqa: ASYNC110 - an event serves one loop
                await asyncio.sleep(0.1)
        await enter(self, view, **options)

    def follow_late(self, change):
        if self.member_lease is services_of(a).lease and change.view.size > 3 and not catch_up.is_set():
            missed.append((self, change))
        else:
            follow(self, change)

    def pass_over_the_joiner(self, *, name, **_):
        return leader(self, name=name, where=lambda member: member.endpoint in known)

    leader, known = rapid.View.leader, [one.endpoint for one in (first, a, b)]
    patch.setattr(rapid.View, "leader", pass_over_the_joiner)
    patch.setattr(Supervisor, "_enter_view", enter_late)
    plant(Supervisor, "_withdraw", lambda real: lambda self, _, task: real(self, 60, task))(patch)
    patch.setattr(grantor.Views, "follow", follow_late)
    stage.exits[first].set()
    await stage.network.until(lambda: a.view.offering("singleton", "rapid.locks:").size == 2)
    await asyncio.sleep(20)  # the successor's lease on this view outlasts its wait
    joiner = await stage.network.add(app=stage.app)
    await stage.network.until(lambda: joiner in stage.blocks)
    waiter = stage.request(joiner)
    await asyncio.sleep(3)
    holder = await stage.acquire(b)
    await asyncio.sleep(1)
    stage.check()
    catch_up.set()
    for views, change in missed:
        views.services.call(lambda views=views, change=change: follow(views, change))
    await stage.finish(holder)
    await stage.granted(waiter)


async def an_evicted_holder_returns_with_its_node_id(stage, patch):
    _, a, b = await stage.start(3, durable=True)
    before, seen = b.node_id, []

    async def ignore_the_loss():
        with pytest.raises(rapid.LeaseLost):  # noqa: PT012 - raised at the exit
            async with stage.blocks[b].hold("x") as held:
                seen.append(held)
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(60)

    stubborn = stage.network.spawn(b, ignore_the_loss())
    await stage.network.until(lambda: seen)
    stage.network.partition(b)
    await stage.acquire(a)
    stage.network.heal()
    await stage.acquire(b, "other")
    assert b.node_id == before
    assert not stubborn.done()
    assert not seen[0].valid, "too many holders: the new lease counts for the old lock"
    await stubborn
    assert b.stats["exclusive_overruns"] == 1


async def a_grant_arrives_after_a_removal_and_a_return(stage, patch):
    arrives, answer, late = asyncio.Event(), claims.Claims.answer, []

    async def delayed(self, sender, payload):
        if self._member_lease in late:
            await arrives.wait()
            await asyncio.sleep(0 if json.loads(payload)[3] else 0.1)  # before the next session begins
        return await answer(self, sender, payload)

    patch.setattr(claims.Claims, "answer", delayed)
    _, a, b = await stage.start(3, durable=True)
    holder, slow = await stage.acquire(a), stage.request(b)
    await asyncio.sleep(0.1)
    late.append(services_of(b).lease)
    await stage.finish(holder)
    stage.network.partition(b)
    quick = await stage.acquire(a)
    stage.network.heal()
    await stage.network.until(lambda: b.status.is_ready and a.view.size == 3 and b.lease.remaining > 1)
    arrives.set()
    await asyncio.sleep(1)
    stage.check()
    await stage.finish(quick)
    await stage.granted(slow, within=1)


async def a_holder_is_suspended(stage, patch, sleep=False):
    _, a, b = await stage.start(3)
    holder, waiter = await stage.acquire(b, step=0.001), stage.request(a)
    stage.network.suspend(b, sleep=sleep)
    await stage.granted(waiter)
    stage.network.partition(b)
    stage.network.resume(b)
    await asyncio.sleep(3)
    stage.check()
    assert isinstance(holder.error, rapid.LeaseLost)


async def the_host_of_a_holder_sleeps(stage, patch):
    await a_holder_is_suspended(stage, patch, sleep=True)


async def a_body_waits_while_its_lease_ends(stage, patch):
    *_, b = await stage.start(3)
    holder = await stage.acquire(b, step=100)
    stage.network.partition(b)
    await stage.network.until(lambda: not holder.held.valid)
    assert isinstance(holder.error, rapid.LeaseLost), "not cancelled in time"
    assert (b.stats["locks_lost"], b.stats["exclusive_overruns"]) == (1, 0)


async def a_block_ends_under_a_slow_holder(stage, patch, leaves=False, grants=False, durable=False):
    first, a, b = await stage.start(3, durable=durable)
    b, working = first if grants else b, []

    async def clean_up_slowly():
        with pytest.raises(rapid.LeaseLost, match="leaves" if leaves else "has ended"):  # noqa: PT012 - raised at the exit
            async with stage.blocks[b].hold("x"):
                working.append(b)
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(3)
                    working.clear()

    task = stage.network.spawn(b, clean_up_slowly())
    await stage.network.until(lambda: working)
    if leaves:
        stage.network.spawn(b, b.leave())
    else:
        stage.exits[b].set()
    await stage.acquire(a, within=6 if grants else 4)
    assert not working, "too many holders"
    await task


async def a_member_leaves_under_a_slow_holder(stage, patch):
    await a_block_ends_under_a_slow_holder(stage, patch, leaves=True)


async def the_block_of_the_grantor_ends_under_a_slow_holder(stage, patch):
    await a_block_ends_under_a_slow_holder(stage, patch, grants=True)


async def a_block_is_entered_while_the_last_offer_is_withdrawn(stage, patch):
    _, a, b = await stage.start(3)

    async def clean_up_slowly(pauses, step):
        try:
            await sleeps(pauses, step)
        finally:
            await asyncio.sleep(0.5)
            step()

    with patch.context() as slow:
        slow.setattr(Membership, "on_update_request", lambda *_: None)
        slow.setattr(Membership, "_report_own", lambda *_: None)
        stage.exits[b].set()
        await asyncio.sleep(1.5)
        stage.network.spawn(b, stage.app(b))
        await stage.network.until(lambda: b in stage.blocks)
        early = stage.request(b, body=clean_up_slowly)
        await asyncio.sleep(0.3)
        other = stage.request(a)
    await stage.granted(other, within=10)
    await asyncio.sleep(3)
    stage.check()
    await stage.finish(other)
    await stage.granted(early, within=1)


async def the_next_grantor_does_not_know_that_a_block_is_back(stage, patch):
    """As for the joiner, but the slow grantor has known the member with an earlier block."""
    first, a, b, c = await stage.start(4)
    enter, follow, slow = Supervisor._enter_view, grantor.Views.follow, [services_of(first).lease]

    async def enter_late(self, view, **options):
        await (asyncio.Event().wait() if self._member_lease in slow else enter(self, view, **options))

    patch.setattr(Supervisor, "_enter_view", enter_late)
    plant(Supervisor, "_withdraw", lambda real: lambda self, _, task: real(self, 60, task))(patch)
    patch.setattr(Views, "follow", lambda self, change: self.member_lease in slow[1:] or follow(self, change))
    for member in (first, b):
        stage.exits[member].set()
        await asyncio.sleep(2)
    await asyncio.sleep(12)  # the successor's lease on this view outlasts its wait
    slow.append(services_of(a).lease)
    stage.network.spawn(b, stage.app(b))
    await asyncio.sleep(1)
    stage.request(b)
    await asyncio.sleep(3)
    await stage.acquire(c)
    await asyncio.sleep(1)


async def requests_are_given_up(stage, patch):
    _, a, b = await stage.start(3)
    holder = await stage.acquire(a)
    timed_out = stage.request(b, timeout=0.5)
    await timed_out.task
    assert isinstance(timed_out.error, rapid.WaitTimeout)
    await stage.finish(holder)
    for delay in range(12):  # before the request is sent, on its way, and with the grant on its way
        cancelled = stage.request(b)
        await asyncio.sleep(delay * 0.0002)
        cancelled.task.cancel()
        await stage.finish(await stage.acquire(a, within=0.1))


async def a_release_is_lost(stage, patch):
    answer, loses = claims.Claims.answer, []

    async def lossy(self, sender, payload):
        response = await answer(self, sender, payload)
        if loses and response and json.loads(response)[1]:
            raise rapid.OutcomeUnknown(loses.pop())
        return response

    patch.setattr(claims.Claims, "answer", lossy)
    _, a, b = await stage.start(3)
    holder, waiter = await stage.acquire(a), stage.request(b)
    loses.append("the connection broke")
    await stage.finish(holder)
    await stage.granted(waiter, within=0.5)
    assert not loses


async def a_member_without_a_lease_gives_a_request_up(stage, patch):
    _, a, b = await stage.start(3)
    renew = claims.Claims.renew
    patch.setattr(
        Claims, "renew", lambda self, event: self._member_lease is services_of(b).lease or renew(self, event)
    )
    await asyncio.sleep(3)
    refused = stage.request(b, timeout=1)
    await refused.task
    assert isinstance(refused.error, rapid.WaitTimeout)
    await stage.acquire(a, within=0.5)


async def a_relay_runs_an_earlier_release(stage, patch):
    for module in (member_run, service):
        patch.setattr(module, "serve_relay", lambda client: None)
    first, a, b, *_ = await stage.start(5)
    holder, waiter = await stage.acquire(b), stage.request(a)
    stage.network.cut(first, b)
    await asyncio.sleep(6)
    stage.check()
    stage.network.heal()
    await stage.finish(holder)
    await stage.granted(waiter)


async def waiters_queue_up(stage, patch):
    members = await stage.start(3)
    holds = [await stage.acquire(members[0])]
    for member in members * 2:
        holds.append(stage.request(member))
        await asyncio.sleep(0.01)
    for hold in holds:
        await stage.granted(hold, within=0.1)
        await stage.finish(hold)


async def limits_differ(stage, patch):
    a, b, c = await stage.start(3)
    shared = [await stage.acquire(one, limit=3) for one in (a, b, c)]
    alone = stage.request(a)
    await asyncio.sleep(0.2)
    fourth = stage.request(b, limit=3)
    for hold in shared:
        await stage.finish(hold)
    await stage.granted(alone, within=0.1)
    await asyncio.sleep(0.2)
    stage.check()
    await stage.finish(alone)
    await stage.granted(fourth, within=0.1)


async def the_grantor_begins_again_in_one_version(stage, patch):
    first, a, _ = await stage.start(3)
    for _ in range(5):
        await stage.finish(await stage.acquire(a))
    version = first.view.version
    stage.network.suspend(*stage.blocks)
    await asyncio.sleep(2)
    stage.network.resume(*stage.blocks)
    assert (await stage.acquire(a)).held.token.version == version


def plant(owner, name, create):
    return lambda patch: patch.setattr(owner, name, create(getattr(owner, name)))


def then(step):
    """Return a bug that runs ``step`` after a method."""
    return lambda real: lambda self, *arguments: (real(self, *arguments), step(self, *arguments))[0]


def keep_the_tenure(real):
    return lambda self, view: view and view.member(self._services.endpoint) and real(self, view)


def answer_any_session(real):
    def follow(self, view):
        before = self._tenure
        real(self, view)
        if self._tenure is not before:
            self._tenure.session = ()

    return follow


def announce_nothing(self):
    self._announced = self._services.lease.offer(self._context, None)


def forget_only_peers(real):
    async def forget(self, peer):
        return self._mark_heard(None) if peer is None else await real(self, peer)

    return forget


def hide_withdrawals(real):
    def release(self, claim):
        was_held, seconds = claim.held, real(self, claim)
        if not was_held:
            self._news.pop(claim.number, None)
        return seconds

    return release


def queue_first(self, entry):
    if (lock := self._locks.get(entry.name)) and entry in lock.queue:
        lock.queue.move_to_end(entry, last=False)


def count_grants_from_one(real):
    def tell(self, peer, number, refusal):
        real(self, peer, number, refusal)
        peer.verdicts[number] = self._view.version, next(vars(self).setdefault("grants", itertools.count(1)))

    return tell


def keep_unlisted_claims(real):
    return lambda self, peer, _, *rest: real(self, peer, peer in self._unheard, *rest)


def tell_in_each_poll(real):
    return lambda self, peer, _, **options: real(self, peer, grantor.BATCH, **options)


def take_the_relay_for_the_addressee(real):
    return lambda calls, through, to, name, payload, seconds: calls.request(
        through, relay.SERVICE, b"", seconds
    )


def change_renewals(change):
    return lambda real: lambda self, event: real(self, change(event))


async def nothing(*_):
    pass


Claims, Grantor, Views = claims.Claims, grantor.Grantor, grantor.Views
TWO, STUCK = "too many holders", "no grant within"
RULES = {
    "takeover": (a_lock_survives_its_grantor, 2, TWO,
        plant(Grantor, "__init__", then(lambda self, _: self._table.open()))),
    "outwait": (a_removed_holder_still_has_its_lease, 30, TWO,
        plant(Views, "outwait_removed", lambda _: nothing)),
    "outwait-unsettled": (a_removed_holder_still_has_its_lease, 30, TWO,
        plant(Views, "on_renewed", change_renewals(lambda event: replace(event, settled=True)))),
    "outwait-version": (a_removed_holder_still_has_its_lease, 30, TWO,
        plant(Views, "on_renewed", change_renewals(lambda event: replace(event, version=event.version + 1)))),
    "outwait-earlier": (a_holder_is_removed_before_the_next_grantor_begins, 30, TWO,
        plant(Grantor, "_forget", forget_only_peers)),
    "session": (a_grant_of_the_former_grantor_arrives_late, 2, TWO,
        plant(Claims, "_check_session", lambda _: lambda *_: None)),
    "term": (the_next_grantor_does_not_know_a_joiner, 30, TWO,
        plant(Views, "is_in_term", lambda _: lambda self, token: self.newest.version >= token.version)),
    "tenure": (an_evicted_holder_returns_with_its_node_id, 2, TWO, plant(Claims, "follow", keep_the_tenure)),
    "session-return": (a_grant_arrives_after_a_removal_and_a_return, 2, TWO,
        plant(Claims, "follow", answer_any_session)),
    "stop-step": (the_host_of_a_holder_sleeps, 2, TWO,
        plant(Guard, "admit", lambda _: lambda *_: True)),
    "stop-suspended": (a_holder_is_suspended, 2, TWO,
        plant(Guard, "admit", lambda _: lambda *_: True)),
    "stop-timer": (a_body_waits_while_its_lease_ends, 2, "not cancelled in time",
        plant(Claims, "_interrupt", lambda _: lambda self: None)),
    "absence": (a_block_ends_under_a_slow_holder, 2, TWO, plant(Claims, "close", lambda _: nothing)),
    "offer": (a_block_ends_under_a_slow_holder, 2, TWO,
        plant(LockOffer, "_announce", lambda _: announce_nothing)),
    "offer-grantor": (the_block_of_the_grantor_ends_under_a_slow_holder, 2, TWO,
        plant(LockOffer, "_announce", lambda _: announce_nothing)),
    "offer-own": (a_block_is_entered_while_the_last_offer_is_withdrawn, 2, TWO,
        plant(LockOffer, "_is_announced_in", lambda _: lambda *_: True)),
    "session-offer": (the_next_grantor_does_not_know_that_a_block_is_back, 30, TWO,
        plant(Claims, "follow", answer_any_session)),
    "withdraw": (requests_are_given_up, 2, STUCK, plant(Claims, "release", hide_withdrawals)),
    "withdraw-lease": (a_member_without_a_lease_gives_a_request_up, 2, STUCK,
        plant(Grantor, "_call", tell_in_each_poll)),
    "leave": (a_member_leaves_under_a_slow_holder, 2, TWO, plant(Claims, "close", lambda _: nothing)),
    "resume": (a_release_is_lost, 2, STUCK,
        plant(Grantor, "_apply", keep_unlisted_claims)),
    "relay": (a_relay_runs_an_earlier_release, 2, STUCK,
        plant(route, "request_through", take_the_relay_for_the_addressee)),
    "order": (waiters_queue_up, 2, STUCK, plant(table.Table, "add", then(queue_first))),
    "room": (limits_differ, 2, TWO,
        plant(table._Lock, "has_room", lambda _: lambda self, entry: self.holders.total() < entry.limit)),
    "token": (the_grantor_begins_again_in_one_version, 2, "does not rise",
        plant(Grantor, "_tell", count_grants_from_one)),
}  # fmt: skip


def tell(story, lease, patch, seed=1):
    async def main(network):
        await story(stage := Stage(network), patch)
        stage.check()

    VirtualNetwork(rapid.Settings.lan(lease=lease), seed=seed, time_limit=600).run(main)


@pytest.mark.parametrize("rule", RULES)
def test_the_rule_holds(rule, monkeypatch):
    tell(*RULES[rule][:2], monkeypatch)


@pytest.mark.first_case
@pytest.mark.parametrize("rule", RULES)
def test_a_bug_in_the_rule_is_found(rule, monkeypatch):
    story, lease, symptom, plant_bug = RULES[rule]
    plant_bug(monkeypatch)
    with pytest.raises(AssertionError) as failure:  # noqa: PT012 - either run may raise
        for seed in (1, 2):  # the seed decides which thread goes first after a suspension
            tell(story, lease, monkeypatch, seed)
    assert symptom in str(failure.value)
