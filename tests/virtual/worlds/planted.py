"""Planted bugs in the real work layer. Each must break the promise that it is listed with."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

import rapid
from rapid._features.scheduling import context as schedule
from rapid._features.work import guard
from rapid._features.work.handoff import HandOff
from rapid._features.work.supervisor import Supervisor
from rapid._features.work.transfer import Transfers
from rapid._features.work.watch import Watch
from rapid._member.runtime.announcer import Announcer
from rapid._member.transport.calls import Calls
from rapid.protocol.lease import own_lease, ownership
from rapid.protocol.lease.drift import at_least
from tests.virtual.worlds.bodies import swallows, works_in_a_callback


def before(plant, owner, name, action):
    """Make an async method await ``action`` with its arguments first."""
    real = getattr(owner, name)

    async def method(*arguments):
        await action(*arguments)
        return await real(*arguments)

    plant.setattr(owner, name, method)


def hand_off_time_is_ignored(plant):
    """Extend: a new owner waits for one lease only."""
    plant.setattr(ownership, "at_least_there", lambda seconds: 0.0)


def hands_off_while_it_works(plant):
    """Hand-off: the item is passed on before its work has ended."""
    before(plant, HandOff, "run", lambda handoff, term, _: handoff._transfers.send(term))


def sickness_is_not_announced(plant):
    """A member that fails its self-check keeps its work."""
    plant.setattr(Announcer, "set_sick", lambda *_: None)


def kept_items_are_denied(plant):
    """Begin: a member that still drains an item tells its next owner that it keeps none."""
    real = Supervisor.kept
    plant.setattr(Supervisor, "kept", lambda supervisor: real(supervisor)._replace(items=[]))


def a_cancellation_is_sent_once(plant):
    plant.setattr(Watch, "is_cleaning_up", property(lambda watch: watch.has_heard))


def tasks_of_callbacks_are_not_seen(plant):
    real = guard.Guard.watches

    def watches(self, task, context, *, is_being_created):
        is_known = task in self._work or task in self._others
        is_seen = is_known or (is_being_created and asyncio.current_task() is not None)
        return is_seen and real(self, task, context, is_being_created=is_being_created)

    plant.setattr(guard.Guard, "watches", watches)


def state_is_dropped(plant):
    async def drop(transfers, term):
        term.saved = None

    before(plant, Transfers, "send", drop)


def an_earlier_state_is_sent(plant):
    first = {}

    async def replace(transfers, term):
        term.saved = first.setdefault(term.item, term.saved)

    before(plant, Transfers, "send", replace)


def transfers_dawdle(plant):
    before(plant, Transfers, "send", lambda *_: asyncio.sleep(2))


def last_calls_are_cancelled(plant):
    plant.setattr(HandOff, "_finish_calls", lambda *_, **__: asyncio.sleep(0, True))


def an_unknown_outcome_counts_as_a_refusal(plant):
    real = Calls.request_uncopied

    async def request(*arguments):
        try:
            return await real(*arguments)
        except rapid.OutcomeUnknown as error:
            raise rapid.NotExecuted(str(error)) from None

    plant.setattr(Calls, "request_uncopied", request)


def failover_takes_two_leases(plant):
    for module in (ownership, own_lease):
        plant.setattr(module, "at_least", lambda seconds: 2 * at_least(seconds))


def ticks_of_another_cluster_are_caught_up(plant):
    real = schedule.adopt
    plant.setattr(schedule, "adopt", lambda record, *rest: real(record, *rest[:-1], record.position))
    plant.setattr(schedule.schedule, "_carry_over", lambda self: asyncio.sleep(0))


def missed_ticks_are_not_reported(plant):
    plant.setattr(schedule.schedule, "_report_missed", lambda *_: None)


class Planted(NamedTuple):
    bug: Callable
    promise: str
    episodes: list[str]
    suits: Callable = lambda plan: True
    """Chooses the plans in which the bug can show, which costs nothing."""


def has_long_drain(plan):
    return any((work.drain or 0) > 2 * plan.lease for work in plan.works)


def has_slow_calls(plan):
    return plan.works[0].handle > 0.1


def has_body(body):
    return lambda plan: any(work.body is body for work in plan.works)


PLANTED = [
    Planted(a_cancellation_is_sent_once, "one owner", ["cut_off"], has_body(swallows)),
    Planted(tasks_of_callbacks_are_not_seen, "one owner", ["cut_off"], has_body(works_in_a_callback)),
    Planted(hand_off_time_is_ignored, "one owner", ["end_the_slowest"], has_long_drain),
    Planted(kept_items_are_denied, "one owner", ["end_the_slowest"], has_long_drain),
    Planted(hands_off_while_it_works, "one owner", ["re_enter"], lambda plan: plan.works[0].drain),
    Planted(sickness_is_not_announced, "sick members rest", ["fall_sick"], lambda plan: plan.checks),
    Planted(state_is_dropped, "state arrives", ["replace"]),
    Planted(an_earlier_state_is_sent, "stale state", ["re_enter", "re_enter"]),
    Planted(transfers_dawdle, "calls wait briefly", ["replace"], lambda plan: not plan.works[0].drain),
    Planted(last_calls_are_cancelled, "calls are served", ["flicker"] * 3, has_slow_calls),
    Planted(an_unknown_outcome_counts_as_a_refusal, "not executed", ["replace"] * 3, has_slow_calls),
    Planted(an_unknown_outcome_counts_as_a_refusal, "call runs once", ["cut_off", "crash"], has_slow_calls),
    Planted(failover_takes_two_leases, "failover", ["crash", "crash"]),
    Planted(
        ticks_of_another_cluster_are_caught_up,
        "tick runs once",
        ["restart_the_seed_unseen"],
        lambda plan: plan.schedules and plan.seeds == 1 and not (plan.durable or plan.drift),
    ),
    Planted(
        missed_ticks_are_not_reported,
        "every tick",
        ["lose_the_quorum"] * 2,
        lambda plan: any(one.max_lateness < 10 and one.every == 2 for one in plan.schedules),
    ),
]
