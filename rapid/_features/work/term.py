"""One term: the time for which the views give an item to this member, and the functions that run in it."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Generic, Self

from rapid._base.concurrency.tasks import is_being_closed, is_cancelled
from rapid._features.work.guard import Guard
from rapid._features.work.job import MAX_RETRY_FACTOR, PATIENCE, retry_pause
from rapid._features.work.origin import Origin, find_origin
from rapid._features.work.steps import Result, Task, start_task
from rapid._member.runtime.services.clock import clock
from rapid._member.runtime.services.lease import Lease, current
from rapid.errors import LeaseLost, StateError
from rapid.views.hashing import Key

if TYPE_CHECKING:
    from rapid._features.work.reporter import Reporter
    from rapid._features.work.state import BlockState
    from rapid._member.runtime.services.lease_rules import Loss
    from rapid.overlay.member import Endpoint
    from rapid.views.token import FencingToken
    from rapid.views.view import View

End = asyncio.Future[Any]
"""Done when a task is, or when its guard has given up on it."""


class Term(Generic[Key]):
    """Calls ``restore`` once, then ``run`` until it returns; after an error again, after a pause.

    A lapse of the lease interrupts a term but does not end it: no other member can have worked on the item,
    so its state stays valid.
    """

    def __init__(
        self,
        block: BlockState[Key],
        reporter: Reporter,
        fail: Callable[[Exception], None],
        item: Key,
        saved: bytes | None,
        earlier: list[End],
    ) -> None:
        self.block = block
        self.reporter = reporter
        self._fail = fail
        """Ends the block with an error."""
        self.item = item
        self.saved = saved
        """The state from the previous owner until ``restore`` has taken it, and later that from ``save``."""
        self.lease = _TermLease(self)
        self.token: FencingToken = block.token
        self.loss: Loss | None = None
        """The lease on the item, once a view has taken it away."""
        self.tasks: dict[Task, bool] = {}
        """The tasks that run or await the application's functions, and whether each needs no cancellation."""
        self.calls: dict[Task, Origin] = {}
        """Those of ``tasks`` that run the handler, each with the origin of its call."""
        self.heir: tuple[View, Endpoint | None] | None = None
        """The view that has taken the item away, if it follows directly, and the item's owner in it."""
        self.source: object = None
        """Identifies the hand-off with which the term began, if any."""
        self.started = False
        """Whether the term was started and not interrupted since."""
        self.restored = False
        self.save_ended = False
        self.serving = False
        """Whether the handler takes calls."""
        self.horizon = -1
        """Once the item is lost, the newest origin of the nested calls that the handler still takes."""
        self.draining = False
        self.in_run = False
        self.returned = False
        self.failing_until = -inf
        self.closed = False
        self._earlier = earlier
        """The unfinished tasks of the item's previous term on this member."""
        self._guard: Guard | None = None
        self._guarded: dict[Task, Guard] = {}
        """Those of ``tasks`` that are in a function of the application, each with its guard."""
        self._overdue: asyncio.TimerHandle | None = None

    @property
    def running(self) -> bool:
        """Whether ``run`` runs or, in a block without it, the handler takes calls."""
        return self.serving if self.block.job.run is None else self.in_run

    @property
    def has_state(self) -> bool:
        """Whether the term has state that no hand-off has passed on, or reported as lost."""
        is_unsaved = self.restored and self.block.job.save is not None and not self.save_ended
        return is_unsaved or self.saved is not None

    def lease_end(self) -> float:
        """Return when the lease on the item ends. Thread-safe."""
        with self.block.lock:
            if self.closed:
                return -inf
            return self.block.ownership.until if self.loss is None else self.loss.until

    def unfinished(self) -> list[End]:
        """Return the ends of the tasks that still work on the item, including those of earlier terms."""
        guarded = self._guarded
        ends = [guarded[task].expect_end(task) if task in guarded else task for task in self.tasks]
        return [end for end in (*self._earlier, *ends) if not end.done()]

    def finish(self) -> list[End]:
        """Return the ends of the tasks that must end before another member may begin.

        Once the functions have ended, these are their tasks under ``cancel_tasks``, which this cancels.
        """
        return self.unfinished() or ([] if self._guard is None else self._guard.end_tasks())

    async def wait_until_finished(self) -> None:
        """Wait for all that :meth:`finish` returns. Any task that goes on afterwards is a stray."""
        await _wait_for_all(self.finish)
        if self._guard is not None:
            self._guard.close()

    def start(self) -> None:
        """Start or resume the work, once earlier functions have ended."""
        if (guard := self._guard) is not None:
            guard.is_replaced, self._guard = True, None
            if not guard.is_closed:
                self.tasks[self.spawn(_retire(guard))] = True
        self.started, self.token = True, self.block.token
        self.spawn(self._work([end for end in (*self._earlier, *self.tasks) if not end.done()]))

    def spawn(self, coroutine: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Run a coroutine as a task that :meth:`interrupt` cancels."""
        task = start_task(self.block.loop, coroutine, self.block.context.copy())
        self.tasks[task] = False
        task.add_done_callback(self.tasks.pop)
        return task

    async def call(
        self, function: Callable[..., Awaitable[Result]], *arguments: object, origin: Origin | None = None
    ) -> Result:
        """Call a function of the application with the item, under the lease. A handler has an ``origin``."""
        if not self.block.job.exclusive:
            return await _invoke(function, self.item, *arguments)
        current.set(self.lease)
        find_origin.set(self._find_own_origin if origin is None else lambda: origin)
        task = asyncio.current_task()
        assert task is not None, "each function has a task"
        if self._guard is None or self._guard.is_over:
            self._guard = Guard(self.lease, self, cancel_tasks=self.block.job.cancel_tasks)
        guard = self._guarded[task] = self._guard
        watch = guard.enter(task)
        self.block.loop.call_soon(guard.review_first_step)
        try:
            if not self.lease.valid:
                await asyncio.sleep(0)  # the guard cancels the next step
            result = await _invoke(function, self.item, *arguments)
            if not self.lease.valid:
                guard.report_overrun()
                if origin is not None:  # a response would vouch for state that the next owner lacks
                    raise LeaseLost("the lease has ended before the handler finished")
            return result
        finally:
            guard.leave(watch)
            del self._guarded[task]
            origin = None  # no move waits for the tasks that the handler has left behind

    def lose(self, loss: Loss) -> None:
        """Take no further calls, except nested ones that the running calls may wait for."""
        if self.serving:
            self.horizon = max([loss.last, *(origin.version for origin in self.calls.values())])
        self.loss, self.serving = loss, False

    def takes_nested(self, origin: Origin) -> bool:
        """Return whether the handler of a lost item still takes a nested call."""
        is_due = self.started and origin.version <= self.horizon and (origin.drains or not self.draining)
        return is_due and self.lease.remaining > self.block.margin

    def _find_own_origin(self) -> Origin | None:
        """Return the origin of the calls of ``run`` and ``drain``, for which only a hand-off waits."""
        if self.loss is None or self.closed:
            return None
        return Origin(max(self.horizon, self.loss.last), drains=True)

    def interrupt(self) -> float:
        """Cancel all functions, and return the seconds that they have to end."""
        self.started = self.serving = False
        block = self.block
        if (guard := self._guard) is not None:
            guard.stop(insists=True)  # a hand-off would wait for the whole extension
            if guard.has_tasks:  # gather() ends before its tasks do
                self.tasks[self.spawn(_wait_for_all(guard.expect_work))] = True
        for task in [task for task, cancelled in self.tasks.items() if not cancelled]:
            self.tasks[task] = True
            task.cancel()
        if block.job.exclusive:
            # after a long stop of the process, each function ends with the next step that it would take
            return self.lease.remaining or block.margin
        if self.tasks and self._overdue is None:
            # one turn later, because a busy loop may not have delivered the cancellation yet
            check = partial(block.loop.call_soon, self._check_grace, tuple(self.tasks))
            self._overdue = block.loop.call_later(block.job.grace, check)
        return block.job.grace

    def lapse(self) -> None:
        """Interrupt the work because its lease is ending. The next renewal resumes the term."""
        if self.started and self.loss is None and not self.block.client.runs_out:
            self.reporter.lapsed()
        self.interrupt()

    def close(self) -> None:
        """End the lease, after all functions have ended. Threads that they left behind see that."""
        self.closed = True
        if self._guard is not None:
            self._guard.close()
        if self._overdue is not None:
            self._overdue.cancel()

    # for the guard

    @property
    def duration(self) -> float:
        return self.block.ownership.duration

    @property
    def margin(self) -> float:
        return self.block.margin

    @property
    def patience(self) -> float:
        return max(self.block.job.lease, self.block.job.handoff) + PATIENCE

    def report_overrun(self) -> None:
        self.reporter.overran(self.item)

    def report_stray(self, task: Task, created_at: str) -> None:
        self.reporter.tasks.strayed(self.item, task, created_at)

    def report_survivor(self, task: Task, created_at: str, seconds: float) -> None:
        self.reporter.tasks.survived(self.item, task, created_at, seconds)

    def report_late_task(self, task: Task, created_at: str) -> None:
        self.reporter.tasks.came_late(self.item, task, created_at)

    def _check_grace(self, tasks: tuple[Task, ...]) -> None:
        """Report a singleton without a lease, and so without a guard, that outlasts its grace."""
        if any(not task.done() for task in tasks):
            self.report_overrun()
        self._overdue = None

    async def _work(self, earlier: list[End]) -> None:
        if earlier:
            await asyncio.wait(earlier)
        self._earlier = []
        await self._keep_trying()

    async def _keep_trying(self, failures: int = 0, retry_at: float = -inf) -> None:
        """Make attempts until one succeeds.

        After a cancellation from outside they go on in a new task, since a shutdown may await this one.
        """
        block, task = self.block, asyncio.current_task()
        assert task is not None, "a term spawns this"
        while True:
            if failures:
                try:
                    await asyncio.sleep(retry_at - clock())
                except asyncio.CancelledError:
                    self._replace(task, failures, retry_at)
                    raise
                if self.loss is None:
                    self.token = block.token
            began = clock()
            if self.loss is not None or (failure := await self._attempt(task)) is None:
                return
            retry = block.job.retry
            block.services.count("work_failures")
            if retry is None:
                self._fail(failure)
                return
            if self.tasks[task]:
                self.reporter.failed_at_end(self.item, failure)
                return
            failures = 1 if clock() - began > MAX_RETRY_FACTOR * retry else failures + 1
            retry_at = clock() + retry_pause(retry, failures)
            self.failing_until = retry_at + retry
            self.reporter.failed(self.item, failure, failures)
            if failures == block.job.move_after:
                self.reporter.declined(self.item, moves=block.decline(self.item))
            if task.cancelling():
                self._replace(task, failures, retry_at)
                return

    def _replace(self, task: Task, failures: int, retry_at: float) -> None:
        if not self._is_stopped(task):
            self.spawn(self._keep_trying(failures, retry_at))

    def _is_stopped(self, task: Task) -> bool:
        """Return whether the library or a shutdown has cancelled a task, and not just its function."""
        return self.tasks[task] or self.block.main is None or is_cancelled(self.block.main)

    async def _attempt(self, task: Task) -> Exception | None:
        """Call ``restore`` if it is due, then ``run``. Return the error, if any."""
        job = self.block.job
        try:
            if not self.restored and job.restore is not None:
                await self.call(job.restore, self.saved)
            self.restored, self.saved = True, None
            if self.loss is not None or self.tasks[task]:
                return None
            self.serving = True
            self.block.ready.fire()
            if job.run is not None and not self.returned:
                self.in_run = True
                await self.call(job.run, self.token)
                self.returned = not self.tasks[task]
        except Exception as error:
            if not (job.exclusive and isinstance(error, LeaseLost)):
                return error
            if not self.tasks[task]:
                self.tasks[task] = True
                self.lapse()
        except BaseException as error:
            cancelled = isinstance(error, asyncio.CancelledError)
            if is_being_closed(error, task) or (cancelled and self._is_stopped(task)):
                raise
            what = "was cancelled by code outside this library" if cancelled else f"raised {error!r}"
            failure = StateError(f"{job.run if self.restored else job.restore!r} {what}")
            failure.__cause__ = error
            return failure
        finally:
            self.in_run = False
        return None


async def _wait_for_all(list_ends: Callable[[], list[End]]) -> None:
    while ends := list_ends():
        await asyncio.wait(ends)


async def _retire(guard: Guard) -> None:
    await _wait_for_all(guard.expect_work)
    await _wait_for_all(guard.end_tasks)
    guard.close()


async def _invoke(function: Callable[..., Awaitable[Result]], *arguments: object) -> Result:
    result = function(*arguments)
    if not inspect.isawaitable(result):
        raise TypeError(
            f"{function!r} returned {type(result).__name__}, which cannot be awaited: define it with `async"
            " def`, or use rapid.blocking"
        )
    return await result


class _TermLease(Lease):
    """The lease that ``cluster.lease`` gives to the functions of a term."""

    def __init__(self, term: Term[Any]) -> None:
        super().__init__(term.lease_end, term.block.client)
        self._term = term

    @property
    def token(self) -> FencingToken:
        return self._term.token

    def __enter__(self) -> Self:
        return self  # the block keeps it renewed

    async def _wait_for_change(self) -> None:
        await self._term.block.changed.wait()
