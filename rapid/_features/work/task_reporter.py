"""Counts and logs the tasks that outlive exclusive work."""

from logging import WARNING
from math import inf

from rapid._base.log import BoundLog
from rapid._features.work.steps import Task, find_position
lazy from rapid._member.runtime.services import Services

SURVIVOR_INTERVAL = 10.0
"""The minimum seconds between two warnings about cancelled tasks that are stuck at the same line."""
PROCESS_WIDE = (
    "start a task that serves the whole process outside the work, or with asyncio.create_task(coroutine,"
    " context=contextvars.Context()); open a shared client or pool in the same way"
)


class TaskReporter:
    """Reports tasks that outlive one context's exclusive work, even when logging is not configured."""

    def __init__(self, services: Services, context: str) -> None:
        self._services = services
        self._context = context
        self._has_strays = self._has_late_tasks = False
        self._cancelled_from: set[str] = set()
        self._survived_at: dict[str, float] = {}

    def strayed(self, item: object, task: Task, created_at: str) -> None:
        """Count a task that runs without the lease of the work that started it, and warn of the first."""
        self._services.count("exclusive_stray_tasks")
        if not self._has_strays:
            self._has_strays = True
            self._about(item, task).report(
                WARNING,
                "a task outlives the exclusive work that created it, and runs without a lease",
                created_at=created_at,
                remedy=f"await the task, or pass cancel_tasks=True; {PROCESS_WIDE}",
            )

    def cancelled(self, item: object, task: Task, created_at: str) -> None:
        """Warn, once for each line that starts them, of tasks that are cancelled because their work ends."""
        if created_at not in self._cancelled_from:
            self._cancelled_from.add(created_at)
            self._about(item, task).report(
                WARNING,
                "a task is cancelled with the exclusive work that started it",
                created_at=created_at,
                remedy=f"end the work's own tasks in a TaskGroup or in `finally`; {PROCESS_WIDE}",
            )

    def survived(self, item: object, task: Task, created_at: str, seconds: float, advice: str = "") -> None:
        """Count a cancelled task that has not ended in time, and log a rate-limited warning."""
        self._services.count("exclusive_stray_tasks")
        position, now = find_position(task), task.get_loop().time()
        if now >= self._survived_at.get(position, -inf) + SURVIVOR_INTERVAL:
            self._survived_at[position] = now
            self._about(item, task).report(
                WARNING,
                "a cancelled task of exclusive work has not ended in time",
                created_at=created_at,
                waits_at=position,
                seconds=round(seconds, 3),
                remedy="let CancelledError propagate, and give the clean-up a timeout" + advice,
            )

    def delayed(self, item: object, task: Task, seconds: float, remedy: str) -> None:
        """Warn that the clean-up of a cancelled task delays the release of a lock."""
        self._about(item, task).report(
            WARNING,
            "the clean-up of a cancelled task delays the release of a lock",
            waits_at=find_position(task),
            seconds=round(seconds, 3),
            remedy=remedy,
        )

    def came_late(self, item: object, task: Task, created_at: str) -> None:
        """Warn, once, of a task that is cancelled because it was created after its work had ended."""
        if not self._has_late_tasks:
            self._has_late_tasks = True
            self._about(item, task).report(
                WARNING,
                "a task was created after its exclusive work had ended, and is cancelled",
                created_at=created_at,
                remedy=f"stop the work's timers, schedulers and servers in `finally`; {PROCESS_WIDE}",
            )

    def _about(self, item: object, task: Task) -> BoundLog:
        return BoundLog(block=self._context, item=str(item), task=repr(task))
