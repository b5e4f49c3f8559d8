"""What a guard knows of each task, and what it needs of the term or lock that it serves."""

from __future__ import annotations

import asyncio
import sys
from typing import Protocol

from rapid._features.work import greenlets, steps
from rapid._features.work.steps import Step, Task


class Owner(Protocol):
    """The term or lock whose work a guard watches."""

    @property
    def duration(self) -> float:
        """The seconds of a whole lease."""

    @property
    def margin(self) -> float:
        """The seconds that the work gets to end, when it learns too late that its lease is over."""

    @property
    def patience(self) -> float:
        """The most seconds for which the owner waits for cancelled work."""

    def lapse(self) -> None:
        """Call :meth:`Guard.stop` and cancel the work's functions, because the lease is over."""

    def report_overrun(self) -> None: ...

    def report_stray(self, task: Task, created_at: str) -> None:
        """Report a task that nothing has cancelled, and that runs after the work."""

    def report_survivor(self, task: Task, created_at: str, seconds: float) -> None:
        """Report a cancelled task for which the owner has waited so long in vain."""

    def report_late_task(self, task: Task, created_at: str) -> None:
        """Report a task that is cancelled because it was created after the work."""


class Watch:
    """What a guard knows of one task. The defaults are in the class, because each call makes a watch."""

    is_function: bool = False
    must_end: bool = False
    """Whether it ends with the work, even if no cancellation reaches it then."""
    created_at: str = "unknown"
    group: asyncio.TaskGroup | None = None
    function: Watch | None = None
    """The function that has created it directly."""
    requests: int = 0
    """The ``cancelling()`` of a function, as far as the guard has seen the requests."""
    stale_requests: int = 0
    """Those that it no longer handles. Before Python 3.13, a failed ``TaskGroup`` leaves one."""
    is_clean_up: bool = False
    """Whether a clean-up has created it, as for ``asyncio.shield()``."""
    handled_before: BaseException | None = None
    is_cancelled: bool = False
    is_ahead: bool = False
    """Whether the guard has cancelled it before its parent could, which must not interrupt its clean-up."""
    cancellations: int = 0
    """How often the guard has cancelled it."""
    has_heard: bool = False
    """Whether it has taken a step since it was last cancelled."""
    swallowed: int = 0
    """How many cancellations it was found to have swallowed."""
    held_step: Step | None = None

    def __init__(self, task: Task) -> None:
        self.task = task

    @property
    def is_cleaning_up(self) -> bool:
        # what looks like a clean-up after two swallowed cancellations is the pause of a retry loop
        return self.swallowed < 2 and (
            steps.is_cleaning_up(self.task.get_coro(), self.handled_before)
            or greenlets.is_cleaning_up(self.task)
        )

    @property
    def steps_in_clean_up(self) -> bool:
        """The same for a task that is in the middle of a step. Its clean-up may handle errors of its own."""
        error = sys.exception()
        is_handling = error is not None and error is not self.handled_before
        if is_handling and (self.has_heard or steps.is_cancellation(error, self.handled_before)):
            return True
        return greenlets.is_cleaning_up(self.task)  # what a greenlet awaits runs outside its handler

    def cancel(self) -> None:
        self.is_cancelled, self.has_heard = True, False
        self.cancellations += self.task.cancel()
