"""A guard's record of each task, and the interface of the term or lock body that owns the guard."""

import asyncio
import sys
from typing import Protocol

from rapid._features.work import greenlets, steps
from rapid._features.work.steps import Step, Task


class Owner(Protocol):
    """The interface of exclusive work (an item's term or a lock's body) to the code enforcing its lease."""

    @property
    def duration(self) -> float:
        """The lease duration in seconds."""

    @property
    def margin(self) -> float:
        """The seconds that work gets to end if it is cancelled after its lease has already expired."""

    @property
    def cancellation_timeout(self) -> float:
        """The maximum time in seconds to wait for cancelled work to end."""

    def lapse(self) -> None:
        """Call :meth:`Guard.stop` and cancel the work's functions, because the lease is over."""

    def report_overrun(self) -> None: ...

    def report_stray(self, task: Task, created_at: str) -> None:
        """Report a background task that was never cancelled, and still runs after the work has ended."""

    def report_survivor(self, task: Task, created_at: str, seconds: float) -> None:
        """Report a task that is still running although it was cancelled and awaited for ``seconds``."""

    def report_cancelled(self, task: Task, created_at: str) -> None:
        """Report a background task that the work has left running, and that is cancelled with it."""

    def report_late_task(self, task: Task, created_at: str) -> None:
        """Report a task that is cancelled because it was created after the work had ended."""


class Watch:
    """The state of one task that runs under a lease: who created it, and how far its cancellation has got.

    Class-level defaults keep it cheap, since each call creates one.
    """

    is_function: bool = False
    must_end: bool = False
    """Whether the guard cancels the task when the work ends, if nothing else does."""
    created_at: str = "unknown"
    group: asyncio.TaskGroup | None = None
    function: Watch | None = None
    """The record of the application's function that has directly created this task, if any."""
    requests: int = 0
    """The last known value of ``task.cancelling()``. A higher one reveals an unseen ``cancel()``."""
    stale_requests: int = 0
    """Cancellation requests that the task has swallowed without calling ``uncancel()``."""
    is_clean_up: bool = False
    """Whether clean-up code has created the task, as with ``asyncio.shield()``."""
    handled_before: BaseException | None = None
    is_cancelled: bool = False
    is_limited: bool = False
    is_ahead: bool = False
    """Whether the guard cancelled the task before its parent did. The parent must not cancel it again."""
    cancellations: int = 0
    """How often the guard has cancelled the task."""
    has_heard: bool = False
    """Whether the task has run a step since it was last cancelled, and so has received the cancellation."""
    swallowed: int = 0
    """How many cancellations the task has swallowed."""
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
        """Whether the currently running task is cleaning up, even if it now handles another error."""
        error = sys.exception()
        is_handling = error is not None and error is not self.handled_before
        if is_handling and (self.has_heard or steps.is_cancellation(error, self.handled_before)):
            return True
        return greenlets.is_cleaning_up(self.task)  # what a greenlet awaits runs outside its handler

    def cancel(self) -> None:
        self.is_cancelled, self.has_heard = True, False
        self.cancellations += self.task.cancel()
