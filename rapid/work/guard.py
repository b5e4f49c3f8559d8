"""Keeps work from going on without its lease: the functions of shards and singletons, and locks' bodies.

The rule is that **without the lease, a task of the work may only clean up**. A timer cannot enforce it: a
process that was stopped continues where it was, before any timer. So the lease is checked before each step.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any, Protocol

from rapid.runtime.services.lease import Lease
from rapid.work import steps
from rapid.work.steps import Result, Step, Task, guards

CANCELLATION_TURNS = 8
"""Turns of the event loop in which a cancellation reaches a task from its parent."""
REPEATED_AT_ONCE = 3
SHORTEST_PAUSE = 0.01
LONGEST_PAUSE = 1.0
"""Seconds between the further cancellations of a task that swallows them all. Each gives it a step."""


class Work(Protocol):
    """The work that a guard watches."""

    @property
    def duration(self) -> float:
        """The seconds of a whole lease."""

    @property
    def margin(self) -> float:
        """The seconds that the work gets to end, when it learns too late that its lease is over."""

    def lapse(self) -> None:
        """Cancel the work's functions and call :meth:`Guard.stop`, because the lease is over."""

    def report_overrun(self) -> None: ...

    def report_stray(self, task: Task, created_at: str) -> None: ...


class Watch:
    """What a guard knows of one task. The defaults are in the class, because each call makes a watch."""

    is_function: bool = False
    """Whether it runs a function of the work. Any other task may serve the whole process."""
    must_end: bool = False
    """Whether it ends with the lease although nobody may wait for it."""
    parent: Task | None = None
    created_at: str = "unknown"
    is_clean_up: bool = False
    """Whether a clean-up has created it, as for ``asyncio.shield()``."""
    handled_before: BaseException | None = None
    requests: int = 0
    """Its ``cancelling()`` from before the work was stopped."""
    is_cancelled: bool = False
    cancellations: int = 0
    """How often the guard has cancelled it."""
    has_heard: bool = False
    """Whether it has taken a step since it was last cancelled."""
    swallowed: int = 0
    """How many cancellations it was found to have swallowed."""
    may_step: bool = False
    held_step: Step | None = None
    is_reported: bool = False

    def __init__(self, task: Task) -> None:
        self.task = task

    @property
    def is_cleaning_up(self) -> bool:
        # what looks like a clean-up after two swallowed cancellations is the pause of a retry loop
        return self.swallowed < 2 and steps.is_cleaning_up(self.task.get_coro(), self.handled_before)

    @property
    def steps_in_clean_up(self) -> bool:
        """The same for a task that is in the middle of a step. Its clean-up may handle errors of its own."""
        error = sys.exception()
        is_handling = error is not None and error is not self.handled_before
        return is_handling and (self.has_heard or steps.is_cancellation(error, self.handled_before))


class Guard:
    """Watches the functions that run under one lease, and all tasks that they start.

    Once the lease is over, a function that is not cleaning up is cancelled before each step, and again
    whenever it swallows that. The steps of other tasks are held until the functions have ended, for one lease
    at most. A task that the work waits for gets the cancellation meanwhile, and is then treated like a
    function. Any other one is a *stray*, like the sender of a client library, and goes on.

    Args:
        lease: The lease. A renewal does not revive a guard that has seen its end.
        work: Takes the reports.
        cancel_tasks: Whether to cancel strays.

    Raises:
        StateError: The running event loop cannot be guarded.
    """

    # in the class, because each lock makes a guard
    is_over = False
    """Whether the rule is in force."""
    is_replaced = False
    """Whether the work starts anew under another guard, so that no renewal counts for this one."""
    _is_stopped = _is_closed = _is_holding = _has_overrun = _insists = False
    _is_active = True
    _functions = _turns = 0
    _deadline: asyncio.TimerHandle | None = None
    _hold_limit: asyncio.TimerHandle | None = None

    def __init__(self, lease: Lease, work: Work, *, cancel_tasks: bool) -> None:
        self._lease = lease
        self._work = work
        self._cancel_tasks = cancel_tasks
        self._loop = asyncio.get_running_loop()
        steps.intercept_steps(self._loop)
        self._watches: dict[Task, Watch] = {}

    @property
    def has_lease(self) -> bool:
        return not self._is_closed and self._lease.valid

    # for the work

    def enter(self, task: Task) -> Watch:
        """Guard the present task as a function, until :meth:`leave`."""
        watch = self._watches[task] = Watch(task)
        watch.is_function, watch.handled_before = True, sys.exception()
        self._functions += 1
        guards.set((*guards.get(), self))
        return watch

    def leave(self, watch: Watch) -> None:
        # not by a token: locks may be released in any order, and a dropped coroutine ends in any context
        found = guards.get()
        guards.set(() if found == (self,) else tuple(guard for guard in found if guard is not self))
        if self._watches.pop(watch.task, None):
            self._functions -= 1
        if self._is_holding and not self._loop.is_closed():
            self._release_soon()

    def cancel(self, watch: Watch) -> None:
        watch.is_cancelled, watch.has_heard = True, False
        watch.cancellations += watch.task.cancel()

    def stop(self, *, insists: bool = False) -> None:
        """Take note that the functions were cancelled. They have until the end of the lease.

        With ``insists``, a renewal gives more time to a clean-up, but not to a swallowed cancellation.
        """
        self._is_stopped = True
        self._insists |= insists
        for watch in self._watches.values():
            watch.is_cancelled |= watch.is_function
        if self._deadline is None and self._watches:
            seconds = self._lease.remaining or self._work.margin
            self._deadline = self._loop.call_later(seconds, self._check_deadline)

    def end_tasks(self) -> list[Task]:
        """Cancel the tasks that must end with the work, whose functions have ended, and return them."""
        if not self._watches:
            return []
        tasks = [task for task, watch in self._watches.items() if watch.must_end and not task.done()]
        if tasks:
            self.stop()
            self._enforce()
        return tasks

    def close(self, *, watch_strays: bool = True) -> None:
        """End the lease, after all functions have ended."""
        self._is_closed = self._is_stopped = True
        self._is_active = watch_strays or self.is_over or self._cancel_tasks
        if self._deadline is not None:
            self._deadline.cancel()
        if self._is_active:
            self._enforce()
        else:
            self._watches.clear()

    def report_overrun(self) -> None:
        """Report once that the work has gone on without its lease."""
        if not (self._has_overrun or self.has_lease):
            self._has_overrun = True
            self._work.report_overrun()

    # around each step

    def watches(self, task: Task, *, is_being_created: bool) -> bool:
        if not self._is_active or task.get_loop() is not self._loop:  # a context may travel to another loop
            return False
        if task not in self._watches:
            creator = asyncio.current_task(self._loop) if is_being_created else None
            if creator is task:
                return True  # it has started eagerly, and its creator is about to show it
            watch = self._watches[task] = Watch(task)
            watch.must_end, watch.parent = self._cancel_tasks, creator
            if is_being_created:
                watch.created_at = steps.find_creator()
            if creator is not None and (parent := self._watches.get(creator)) is not None:
                watch.is_clean_up = parent.is_clean_up or (self._is_stopped and parent.steps_in_clean_up)
        return True

    def admit(self, task: Task, step: Step) -> bool:
        if not self.is_over:
            if self._lease.valid:
                return True
            self._lapse()
        if not self.watches(task, is_being_created=False):
            return True
        watch = self._watches[task]
        if watch.may_step or (watch.is_clean_up and self._functions):
            return True
        if not (watch.is_function or watch.has_heard) and self._is_holding:
            self._hold(watch, step)
            return False
        if (watch.is_function or watch.has_heard or watch.must_end) and not watch.is_cleaning_up:
            # asyncio throws the error instead of the step. Timeouts and task groups need a real cancellation
            self.cancel(watch)
        return True

    def review(self, task: Task) -> None:
        if (watch := self._watches.get(task)) is None:
            return
        watch.may_step, requests = False, task.cancelling()
        watch.requests = min(watch.requests, requests) if self._is_stopped else requests
        was_told, watch.has_heard = watch.has_heard, watch.is_cancelled or requests > watch.requests
        if task.done():
            del self._watches[task]
            self._functions -= watch.is_function
        if self.is_over:
            self._review_without_lease(watch, was_told=was_told)
        elif not self._lease.valid:  # the step has outlasted the lease
            self._lapse()
            self.report_overrun()

    def review_first_step(self) -> None:
        """Do the same after the step that has called :meth:`enter`, which has not passed the guard."""
        if self._functions and not (self.is_over or self._lease.valid):
            self._lapse()
            self.report_overrun()

    # without the lease

    def _review_without_lease(self, watch: Watch, *, was_told: bool) -> None:
        if self._is_holding:
            self._release_soon()
        if not watch.has_heard:
            if not (watch.is_reported or (watch.is_clean_up and self._functions) or self.has_lease):
                watch.is_reported = True
                self._work.report_stray(watch.task, watch.created_at)
        elif not watch.task.done():
            self._repeat_if_swallowed(watch)
        elif not (was_told or watch.task.cancelled()):  # it has finished its job instead of the cancellation
            self.report_overrun()

    def _lapse(self) -> None:
        self.is_over = self._is_holding = True
        self._work.lapse()
        self._release_soon()
        self._repeat_all()

    def _enforce(self) -> None:
        """Put the rule into force, also for the tasks that have no step due."""
        if not self.is_over:
            self.is_over, self._is_holding = True, bool(self._watches)
            self._repeat_all()
        if self._watches:
            self._release_soon()

    def _check_deadline(self) -> None:
        left = self._lease.remaining
        if not (left or self.is_over):
            self._lapse()
        elif self.is_replaced:
            self._enforce()
        elif self._insists and not self.is_over:
            self._repeat_all()
        if not left:
            # one turn later, because a busy loop may not have delivered the cancellation yet
            self._loop.call_soon(self._check_overrun)
        elif self._functions or not self.is_over:  # the lease was renewed
            self._deadline = self._loop.call_later(max(left, 0.001), self._check_deadline)

    def _check_overrun(self) -> None:
        if any(one.is_function or one.must_end for one in self._watches.values() if one.is_cancelled):
            self.report_overrun()

    def _repeat_all(self) -> None:
        for watch in tuple(self._watches.values()):
            self._repeat_if_swallowed(watch)

    def _repeat_if_swallowed(self, watch: Watch) -> None:
        if not watch.has_heard or watch.task.done() or watch.is_cleaning_up:
            return
        watch.swallowed += 1
        self.report_overrun()
        if (excess := watch.swallowed - REPEATED_AT_ONCE) <= 0:
            # at once, because wait_for() of Python 3.11 drops any cancellation that comes with its result
            self.cancel(watch)
        else:
            seconds = min(SHORTEST_PAUSE * 2 ** min(excess, 16), LONGEST_PAUSE)
            self._loop.call_later(seconds, self._repeat_later, watch, watch.cancellations)

    def _repeat_later(self, watch: Watch, cancellations: int) -> None:
        is_same = self._watches.get(watch.task) is watch and watch.cancellations == cancellations
        if is_same and not watch.is_cleaning_up:
            self.cancel(watch)

    # the tasks that the functions have started

    def _hold(self, watch: Watch, step: Step) -> None:
        watch.held_step = step
        self._release_soon()
        if self._hold_limit is None:  # the clean-up of a function may need this task
            self._hold_limit = self._loop.call_later(self._work.duration, self._end_hold)

    def _release_soon(self) -> None:
        if not self._turns:
            self._turns = CANCELLATION_TURNS
            self._loop.call_soon(self._count_turn)

    def _count_turn(self) -> None:
        self._turns -= 1
        if self._turns:
            self._loop.call_soon(self._count_turn)
        elif self._release_cancelled():
            self._release_soon()
        elif not self._functions:
            self._end_hold()

    def _release_cancelled(self) -> bool:
        """Let the cancelled tasks clean up, and return whether there were any.

        Parents go first. A task's own timeout may have cancelled it, and would turn that into an error that
        the task handles, unless its parent's cancellation has arrived as well.
        """
        due = {watch.task: watch for watch in self._watches.values() if self._is_due(watch)}
        for watch in due.values():
            if not self._has_ancestor_among(watch, due):
                if self._is_owed_a_cancellation(watch):
                    self.cancel(watch)
                watch.is_cancelled |= watch.must_end
                self._release(watch)
        return bool(due)

    def _is_owed_a_cancellation(self, watch: Watch) -> bool:
        if watch.is_cleaning_up:
            return False
        if watch.task.cancelling() <= watch.requests:
            return True
        # The one on its way may be its own timeout. While no step is due, a further one would pass on to
        # what the task awaits, and interrupt the clean-up there.
        return watch.held_step is not None and (watch.must_end or steps.is_cancelled_by_anyio(watch.task))

    def _is_due(self, watch: Watch) -> bool:
        if watch.is_function or (watch.is_clean_up and self._functions) or watch.task.done():
            return False
        if watch.must_end and not watch.is_cancelled:
            return True
        if watch.held_step is None:
            return False
        task = watch.task
        if watch.is_cancelled or task.cancelling() > watch.requests or steps.is_cancelled_by_anyio(task):
            return True
        # a function that has not ended may wait for a task that it has cancelled earlier
        return bool(self._functions and task.cancelling())

    def _has_ancestor_among(self, watch: Watch, tasks: dict[Task, Watch]) -> bool:
        ancestor: Watch | None = watch
        while ancestor is not None and ancestor.parent is not None:
            if ancestor.parent in tasks:
                return True
            ancestor = self._watches.get(ancestor.parent)
        return False

    def _end_hold(self) -> None:
        self._is_holding = False
        if self._hold_limit is not None:
            self._hold_limit.cancel()
        for watch in self._watches.values():
            self._release(watch)

    def _release(self, watch: Watch) -> None:
        if (step := watch.held_step) is not None:
            watch.held_step, watch.may_step = None, True
            step.retry()


def create_guarded_task(
    coroutine: Coroutine[Any, Any, Result], group: asyncio.TaskGroup | None = None
) -> asyncio.Task[Result]:
    """Create a task that ends with the lease of the present context, as all do under ``cancel_tasks``."""
    guard = guards.get()[-1]
    assert isinstance(guard, Guard), "the context is that of exclusive work"
    task = (group or asyncio).create_task(coroutine)
    if watch := guard._watches.get(task):
        watch.must_end = True
    return task
