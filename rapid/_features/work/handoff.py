"""A planned hand-off: finish the calls, drain, stop, save, and pass the item to its next owner."""

import asyncio
from collections.abc import Callable, Collection
from math import inf
from typing import Any

from rapid._features.work.calls import check_bytes
from rapid._member.process.clock import clock
from rapid._member.runtime.services.calls import find_caller
from rapid._member.runtime.services.stop import POLL, Stop
from rapid.errors import LeaseLost
from rapid.views.hashing import RingKey
lazy from rapid._features.work.reporter import Reporter
lazy from rapid._features.work.state import ContextState
lazy from rapid._features.work.term import Term
lazy from rapid._features.work.transfer import Transfers


class HandOff[Key: RingKey]:
    """Hands off the items that a view has moved to another member: drains, saves and sends each one."""

    def __init__(self, context: ContextState[Key], reporter: Reporter, transfers: Transfers[Key]) -> None:
        self._context = context
        self._reporter = reporter
        self._transfers = transfers

    async def run(self, term: Term[Key], deadline: float) -> None:
        """Hand off one item. Its running calls must finish by the deadline; ``drain`` has its own time."""
        job = self._context.job
        if term.started and term.restored:
            if not await self._finish_calls(term, deadline, hurries=True):
                self._reporter.drain_cut(term.item, timed_out=clock() >= deadline, calls=True)
                term.cancel(term.calls)
            if term.started and job.drain is not None and (job.handle is not None or not term.returned):
                term.draining = True
                draining = term.spawn(self._drain(term, job.drain))
                if job.outlasts_moves and term.loss is not None:
                    await self._wait_while_staying(term, draining)
                    term.loss.limit = min(term.loss.limit, clock() + job.lease + job.handoff)
                deadline = clock() + job.handoff_timeout
                drained = await self._wait(term, [draining], deadline)
                if not (drained and await self._finish_calls(term, deadline)):
                    self._reporter.drain_cut(term.item, timed_out=clock() >= deadline)
        term.interrupt()
        if tasks := term.unfinished():
            await asyncio.wait(tasks)
        if term.restored and job.save is not None:
            await self._save(term, job.save)
            term.save_ended = True
        await term.wait_until_finished()
        problem = await self._transfers.send(term)
        if problem is not None and term.saved is not None:
            self._reporter.state_lost(term.item, problem)
        term.saved = None

    async def _wait_while_staying(self, term: Term[Key], task: asyncio.Task[None]) -> None:
        """Wait for a task as long as the lease lasts, until the context exits or the member is sick."""
        context = self._context
        task.add_done_callback(lambda _: context.changed.fire())
        while context.stays and not task.done() and (end := term.lease_end() - context.margin) > clock():
            await context.changed.until(lambda: task.done() or not context.stays, end)

    async def _finish_calls(self, term: Term[Key], deadline: float, *, hurries: bool = False) -> bool:
        """Wait for an item's running calls, and new nested ones; return whether all finished in time.

        An exit waits only for clients and callers in the view, and if it ``hurries``, only within its budget.
        A thread gets that time even without its caller, because it would run on beside the next owner.
        """
        context, began = self._context, clock()
        leaving = context.services.shared(Stop).leaving_handlers
        while calls := [call for call in term.calls if not term.tasks[call] and call not in leaving]:
            end = min(deadline, term.lease_end() - context.margin)
            if hurries:
                budget = min(max(began, context.exit_began) + context.budget.call_time, context.exit_deadline)
                end = min(end, budget + context.job.overtime)
            view = context.services.require_view()
            is_wanted = context.exit_began == inf or any(
                find_caller(view, term.callers[call]) for call in calls
            )
            if not (is_wanted or context.job.handles_on_threads) or (left := end - clock()) <= 0:
                return False
            await asyncio.wait(calls, timeout=min(left, POLL))
        return term.started

    async def _wait(self, term: Term[Key], tasks: Collection[asyncio.Task[Any]], deadline: float) -> bool:
        """Wait for tasks, and return whether all finished, uncancelled, within the deadline and the lease."""
        pending = set(tasks)
        while pending:
            left = min(deadline, term.lease_end() - self._context.margin) - clock()
            if left <= 0:
                return False
            _, pending = await asyncio.wait(pending, timeout=left)
        return not any(task.cancelled() for task in tasks)

    async def _drain(self, term: Term[Key], drain: Callable[..., Any]) -> None:
        try:
            await term.call(drain, term.token)
        except LeaseLost:
            raise asyncio.CancelledError from None
        except Exception as error:
            self._reporter.drain_failed(term.item, error)

    async def _save(self, term: Term[Key], save: Callable[..., Any]) -> None:
        """Call the application's ``save`` and store the result in ``term.saved``, or report the failure."""
        context, loss = self._context, term.loss
        assert loss is not None, "the item was lost"

        async def call() -> None:
            try:
                state = await term.call(save)
                term.saved = None if state is None else check_bytes("the saved state", state)
            except Exception as error:
                self._reporter.save_failed(term.item, error)

        def has_lease() -> bool:
            return term.lease.remaining > context.margin

        while not (has_lease() or context.is_cut_off):
            # a late renewal is worth the wait, but blocked work may need an operator
            deadline = (
                context.exit_deadline + context.job.overtime if context.services.is_work_blocked else inf
            )
            if (left := min(loss.limit, deadline) - clock()) <= 0:
                break
            await context.changed.wait(left)
        if not has_lease() or not await self._wait(term, [term.spawn(call())], inf):
            term.interrupt()
            self._reporter.state_lost(term.item, "the lease or handoff_timeout expired before save finished")
            if tasks := term.unfinished():
                await asyncio.wait(tasks)
