"""Tasks that were started by exclusive work, but that the owner does not wait for when the work ends."""

import asyncio
from weakref import WeakSet

from rapid._features.work import steps
from rapid._features.work.steps import Step, Task
from rapid._features.work.watch import Owner, Watch

RESTART_PAUSE = 0.01
"""Seconds before a late task is cancelled. Without the pause, a callback that restarts it would spin."""


class Leftovers:
    """The tasks that outlive exclusive work. Each is either left to run, or cancelled until it ends.

    A task is *late* if the work's timers, sockets or threads create it after the work's functions have ended.
    """

    def __init__(self, guard: steps.StepGuard, owner: Owner) -> None:
        self._guard = guard
        self._owner = owner
        self._ending: dict[Task, Watch] = {}
        self._free: WeakSet[Task] = WeakSet()

    def __contains__(self, task: Task) -> bool:
        return task in self._ending or task in self._free

    @property
    def is_cancelling(self) -> bool:
        return bool(self._ending)

    def let_go(self, task: Task) -> None:
        """Let a task that outlives exclusive work run without lease checks, with the tasks that it starts."""
        self._free.add(task)

    def keep_cancelling(self, watch: Watch) -> None:
        self._ending[watch.task] = watch
        watch.task.add_done_callback(self._ending.pop)

    def add_late(self, task: Task, creator: Task | None, created_at: str, *, cancels: bool) -> None:
        """Handle a task that was created after the work ended: report it, and cancel it if ``cancels``.

        A task that clean-up code has created runs freely, and is not reported.
        """
        parent = None if creator is None else self._ending.get(creator)
        if self._guard.is_cancelling or (parent is not None and parent.steps_in_clean_up):
            self.let_go(task)
        elif cancels:
            self.keep_cancelling(Watch(task))
            self._owner.report_late_task(task, created_at)
        else:
            self.let_go(task)
            self._owner.report_stray(task, created_at)

    def admit(self, task: Task, step: Step) -> bool:
        """Return whether a leftover task's step may run now. Called with the task's context variables."""
        if (watch := self._ending.get(task)) is None:
            steps.drop_guard(self._guard)
        elif not watch.is_cancelled:
            watch.is_cancelled = True
            asyncio.get_running_loop().call_later(RESTART_PAUSE, step.retry)
            return False
        else:
            if not watch.is_cleaning_up:
                watch.swallowed += watch.has_heard
                watch.cancel()
            watch.has_heard = True
        return True
