"""All blocks together keep their promises under the test kit's random faults, which find planted bugs."""

import pytest

import rapid
from rapid._features.locking.body import Body
from rapid._features.messaging.inbox import Inbox
from rapid._features.work.guard import Guard
from rapid._features.work.leftovers import Leftovers
from rapid._features.work.steps import guards
from rapid._features.work.task_reporter import TaskReporter
from rapid.protocol.lease import ownership
from tests.support.markers import slow_except, verify_except
from tests.virtual.worlds import planted
from tests.virtual.worlds.crossed.run import run_seed


@pytest.mark.parametrize("seed", slow_except([*range(4), 305], 2))  # in 305, a member can open no connections
def test_a_crossed_world_keeps_all_promises(seed) -> None:
    outcome = run_seed(seed)
    hint = f"python -m tests.virtual.worlds --crossed --timeline --seeds {seed}"
    assert not outcome.violations, f"{outcome}\nto shrink it: {hint}"


def old_leases_are_not_waited_for(plant):
    plant.setattr(ownership, "at_least", lambda seconds: 0.0)
    plant.setattr(ownership, "at_least_there", lambda seconds: 0.0)


def any_cancellation_is_the_works(plant):
    plant.setattr(Guard, "_is_in_cancelled_group", lambda _, watch: watch.task.cancelling())


def only_functions_are_waited_for(plant):
    plant.setattr(Guard, "list_work", lambda _: [])


def late_tasks_are_let_go(plant):
    plant.setattr(Leftovers, "keep_cancelling", lambda leftovers, watch: leftovers.let_go(watch.task))


def strays_are_not_counted(plant):
    plant.setattr(TaskReporter, "strayed", lambda *_: None)


def survivors_are_waited_for(plant):
    plant.setattr(Guard, "_spare", lambda *_: None)


def clean_ups_are_waited_for_without_end(plant):
    plant.setattr(Guard, "give_up", lambda *_: None)


def a_lost_lock_has_the_next_request(plant):
    plant.setattr(Guard, "_is_late", lambda guard, _: guard._has_late_tasks)


async def end_all_tasks(*_):
    guards.get()[-1].end_all_tasks()


def a_release_ends_all_tasks(plant):
    planted.before(plant, Body, "__aexit__", end_all_tasks)


def a_planned_move_ends_the_tasks_of_ticks(plant):
    planted.before(plant, rapid.schedule, "_drain", end_all_tasks)


def gaps_are_not_told(plant):
    plant.setattr(Inbox, "_add_gap", lambda *_: None)


PLANTED = [
    (old_leases_are_not_waited_for, "one owner"),
    (gaps_are_not_told, "messages"),
    (any_cancellation_is_the_works, "bystanders"),
    (only_functions_are_waited_for, "one owner"),
    (late_tasks_are_let_go, "one owner"),
    (strays_are_not_counted, "strays are counted"),
    (survivors_are_waited_for, "locks are released"),
    (clean_ups_are_waited_for_without_end, "locks are released"),
    (a_lost_lock_has_the_next_request, "bystanders"),
    (a_release_ends_all_tasks, "bystanders"),
    (a_planned_move_ends_the_tasks_of_ticks, "bystanders"),
    (planted.an_earlier_state_is_sent, "stale state"),
    (planted.an_unknown_outcome_counts_as_a_refusal, "not executed"),
]
FOUND_SOON = old_leases_are_not_waited_for, only_functions_are_waited_for


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "promise"), verify_except(PLANTED, *FOUND_SOON))
def test_a_planted_bug_breaks_its_promise(bug, promise) -> None:
    for seed in (78, *range(59)):  # few worlds lose the response of a call that has run, as 78 does
        with pytest.MonkeyPatch.context() as plant:
            bug(plant)
            if promise in run_seed(seed).promises:
                return
    raise AssertionError(f"{bug.__name__} survived 60 worlds")
