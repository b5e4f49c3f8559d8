"""Starts and stops the items of one context as the views move them between members.

Each item must run on at most one member. Starting and stopping items whenever a view arrives would be simple,
but members receive a view at different times, and a member that is cut off receives none. Two owners would
overlap. Always waiting for the old lease to expire would be safe, but would pause an item for a whole lease
duration at each planned move.

The supervisor therefore keeps one :class:`Term` for each item that this member owns, and applies these rules:

- A term starts only when ``Ownership`` says that no former owner can still be working.
- All terms are interrupted shortly before the lease expires, and resume after a renewal.
- The terms of items that have moved away end, with a hand-off if the job needs one. Only then does the member
  *release* the view, which lets the new owners start without waiting for the lease.
- An exiting context first deactivates its offer, and normally keeps working until a view moves its items.

docs/internals/ownership.md states the rules exactly, and proves them.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Collection, Coroutine
from concurrent.futures import Future
from itertools import islice
from math import inf
from typing import Any

from rapid._base.concurrency.futures import uncancellable_future
from rapid._base.concurrency.tasks import shield_from_anyio
from rapid._base.log import log
from rapid._features.work.assignment import Assignment, item_id
from rapid._features.work.handlers import Handlers
from rapid._features.work.handoff import HandOff
from rapid._features.work.holders import Holders
from rapid._features.work.job import ABANDON_AFTER
from rapid._features.work.placed_changes import Place, PlacedChanges
from rapid._features.work.reporter import Reporter
from rapid._features.work.state import END_BEFORE, ContextState
from rapid._features.work.steps import intercept_steps, start_task
from rapid._features.work.term import End, Term
from rapid._features.work.transfer import Reply, Transfers
from rapid._member.process.clock import clock
from rapid._member.runtime.services.kept_items import Kept
from rapid._member.runtime.services.lease_rules import GOES_ON, Loss, Offer
from rapid.errors import MetadataError
from rapid.views.hashing import RingKey
from rapid.views.view import (
    Evicted,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    RejoinFailed,
    View,
    ViewChange,
    ViewGap,
)
from rapid.views.work_status import SAMPLE, WorkStatus
lazy from rapid import Changes
lazy from rapid._features.work.job import Job
lazy from rapid._member.runtime.services import Services
lazy from rapid._member.runtime.services.lease_rules import LeaseRenewed
lazy from rapid.overlay.member import Endpoint

STARTS_AT_ONCE = 500
"""How many items are started, handed off or stopped in one iteration of the event loop."""
_CANCELLED = (
    "the hand-off was cancelled; at a shutdown, cancel the task that is in the context only once, and await"
    " it before you cancel other tasks or return from main"
)


class Supervisor[Key: RingKey]:
    """Runs one context of shards or a singleton, from :meth:`enter` to :meth:`exit`, on one event loop.

    Args:
        services: The member.
        job: The functions and options of the context.
        assignment: The owners of the items, or the function that places them.
        offer: The context's offer; None if the context owns no items.
    """

    def __init__(
        self,
        services: Services,
        job: Job[Key],
        assignment: Assignment[Key] | Place[Key],
        offer: Offer | None,
    ) -> None:
        self.state = state = ContextState(services, self, job, offer)
        self._member_lease = services.lease
        self._job = job
        self.assignment = assignment
        self._reporter = Reporter(state)
        self._transfers = Transfers(state, self._receive)
        self._handoff = HandOff(state, self._reporter, self._transfers)
        self._holders = Holders(state, self._advance)
        self._terms: dict[Key, Term[Key]] = {}
        self._ending: dict[Term[Key], None] = {}
        """The unfinished terms of items that have moved away. No view is released until they have ended."""
        self._last_ending: dict[bytes, Term[Key]] = {}
        self._just_lost: list[Term[Key]] = []
        self._starting: deque[Key] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._helpers: dict[asyncio.Task[None], None] = {}
        self._retiring: asyncio.Future[float] = state.loop.create_future()
        """Resolves when the exit begins, with the seconds to wait for a view that moves the items away."""
        self._leaves = False
        self._shared_budget = self.state.budget
        self._retired: Future[None] = uncancellable_future()
        self.ended: Future[None] = uncancellable_future()
        """Done when all functions have ended, and the context is unregistered from the member."""
        self.is_abandoned = False
        """Whether :meth:`exit` was cancelled, and so may return while the work still cleans up."""
        self._failure: BaseException | None = None
        self._body = asyncio.current_task()
        """The task that entered the context, until it exits."""
        self._earlier_cancellations = 0 if self._body is None else self._body.cancelling()

    def enter(self) -> None:
        """Announce the offer and begin to follow the views."""
        state, member_lease, assignment = self.state, self._member_lease, self.assignment
        if self.offer is not None and self._job.is_guarded:
            # patch the loop now, so that its self-test has finished when the work begins
            intercept_steps(state.loop, state.services)
        handlers = Handlers(state, self._reporter, self._terms, self._last_ending)
        self._served = [self._transfers.serve(), handlers.serve()]
        self._changes: Changes | PlacedChanges[Key] = state.services.changes(first=True)
        if not isinstance(assignment, Assignment):
            self._changes = PlacedChanges(self._changes, assignment, self._job, self._reporter)
        member_lease.register_context(self)
        if state.needs_lease:
            member_lease.acquire(self)
        if self.offer is not None:
            state.announce().add_done_callback(self._check_announcement)
        self._reporter.start()
        self._main = state.main = start_task(state.loop, self._run())

    async def exit(self, error: BaseException | None) -> None:
        """Hand off all items, wait until their functions have ended, and raise the context's failure."""
        body, self._body = self._body, None
        interrupted = isinstance(error, asyncio.CancelledError)
        if self._failure is not None and body is not None and body.uncancel() > self._earlier_cancellations:
            interrupted = False  # the application has cancelled it as well
        if self.state.program_goes_on and not self.ended.done():
            self.state.budget = self._shared_budget  # now the outer contexts wait for this one
            self.state.budget.begin_exit()
        self._begin_retiring(hurry=error is not None)
        try:
            with shield_from_anyio(error):
                await asyncio.wait([self._main])
        except asyncio.CancelledError:
            self._member_lease.hurried = error is not None
            self.is_abandoned = True
            self._main.cancel()
            await asyncio.wait([self._main])
            raise
        if not self._main.cancelled():
            self._main.result()
        if self._failure is not None:
            if error is None or interrupted:
                raise self._failure from self._failure.__cause__
            log.error("a singleton failed while its block did", exc_info=self._failure)

    def _fail(self, error: BaseException) -> None:
        """Cancel the body of the ``async with``, and make its exit raise the error. The first error wins."""
        if self._failure is None:
            self._failure = error
            if self._body is not None:
                self._body.cancel()
            self._begin_retiring()

    def _check_announcement(self, announced: Future[View]) -> None:
        if isinstance(error := announced.exception(), MetadataError):
            self.state.call_soon(self._fail, MetadataError(f"no room to announce {self._job}: {error}"))

    # for the member, on any thread

    @property
    def offer(self) -> Offer | None:
        """The context's offer; None if it owns no items."""
        return self.state.offer

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        return self.state.loop

    def on_renewed(self, event: LeaseRenewed) -> None:
        """Apply a lease renewal, and schedule the start of the items that were waiting for it."""
        self.state.renew(event)
        self.state.call_soon(self._advance)

    def kept(self) -> Kept:
        """Return the items that have moved away but are still stopping here, with the last applied view."""
        with self.state.lock:
            (cluster_id, version), ending = self.state.ownership.followed, self._ending.copy()
        return Kept(str(cluster_id), version, [item_id(term.item) for term in ending])

    def retire(self) -> Future[None]:
        """Hand off all items because the member is leaving. Return a future that is done afterwards."""
        self._leaves = True
        if not self.state.call_soon(self._begin_retiring):
            self._set_retired()
        return self._retired

    def step_down(self) -> None:
        """Give up the items that would lose state in a kill, or that can move without a cut."""
        if self.offer is None:
            return
        if self._job.save is not None or self._job.steps_down:
            self.state.call_soon(self._retire_early)
        elif self._job.outlasts_moves:
            self.state.call_soon(self.state.decline, self._job.name)

    def cancel_work(self) -> None:
        """Cancel the running functions, including ``drain``. ``save`` continues while the lease lasts."""

        def interrupt() -> None:
            self.state.is_exit_overdue, self.state.exit_deadline = True, -inf
            self.state.changed.fire()
            for term in (*self._terms.values(), *self._ending):
                if term.started:
                    term.interrupt()

        self.state.call_soon(interrupt)

    def report_lost_state(self, reason: str) -> None:
        """Log that the items' state ends here."""
        for term in (*self._terms.copy().values(), *self._ending.copy()):
            if term.has_state:
                self._reporter.state_lost(term.item, reason)

    def running(self) -> list[Term[Key]]:
        """Return the terms of the items whose work is running, including items that are being handed off."""
        if self.state.services.environment.is_dead:
            return []
        return [term for term in (*self._terms.copy().values(), *self._ending.copy()) if term.running]

    def list_owned(self) -> list[str]:
        return [str(item) for item in self.state.owned.values()]

    def status(self) -> WorkStatus:
        state, running, now = self.state, self.running(), self.state.clock()
        return WorkStatus(
            kind=self._job.kind,
            name=self._job.name,
            items=len(state.table),
            owned=len(state.owned),
            running=len(running),
            sample=tuple(str(term.item) for term in islice(running, SAMPLE)),
            unassigned=list(state.table.values()).count(None),
            failing=sum(term.failing_until > now for term in self._terms.copy().values()),
            hung=state.hung or state.job_hangs,
        )

    # the start of terms

    async def _follow(self) -> None:
        """Start and stop items as membership changes arrive.

        The member's other readers of changes receive each change only after this loop has handled it.
        """
        state = self.state
        async for change in self._changes:
            match change:
                case ViewChange(view=view):
                    await self._enter_view(view, skipped=False)
                case ViewGap(view=view):
                    state.paused = False  # if the quorum is still lost, another QuorumLost follows
                    await self._enter_view(view, skipped=True)
                case QuorumLost() if self._job.stop_on_quorum_lost:
                    state.paused = True
                    state.changed.fire()
                    for term in self._terms.values():
                        term.returned = False
                    await _stop(self._terms.values())
                case QuorumRestored():
                    state.paused = False
                    self._advance()
                case Evicted() | RejoinFailed() | OtherClusterFound(merging=True):
                    state.view = None
                    state.lose_all(self._mark_lost)
                    await self._end_at_once(self._just_lost)

    async def _enter_view(self, view: View, *, skipped: bool) -> None:
        if isinstance(self._changes, PlacedChanges):
            table = self._changes.table
        else:
            assert isinstance(self.assignment, Assignment), "only a placing function wraps the changes"
            table, shares, self.state.differing = self.assignment.assign(view)
            if (share := shares.get(self.state.services.endpoint)) is not None:
                self.state.announce_share(share)
        self.state.follow(view, table, self._mark_lost, skipped=skipped)
        loss = self.state.ownership.loss
        if (loss.cluster_id, loss.last + 1) == (view.cluster_id, view.version):
            for term in self._just_lost:
                term.heir = view, table.get(term.item)
        self._transfers.on_view(view)
        self._advance()
        self._release()
        await self._end(self._just_lost)

    def _advance(self) -> None:
        """Start the items that may run now, or interrupt all items if the lease is about to expire."""
        state, terms = self.state, self._terms
        state.changed.fire()
        if self._timer is not None:
            self._timer.cancel()
        if state.view is None:
            return
        if state.renewal is not None:
            state.margin = END_BEFORE * self._member_lease.durations.held
        with state.lock:
            now, ownership = clock(), state.ownership
            free, due, cutoff = ownership.free(now), ownership.due(now), ownership.until - state.margin
        if now >= cutoff:
            for term in terms.values():
                if term.started:
                    term.lapse()
        else:
            due = min(due, cutoff, self._holders.ask(now))
            was_idle = not self._starting
            self._starting = deque(item for item in free if item not in terms or not terms[item].started)
            if was_idle:
                self._start_some()
        if due < inf:
            self._timer = state.loop.call_later(due - now, self._advance)

    @property
    def _may_start(self) -> bool:
        return self.state.has_lease and not self.state.paused and not self._retiring.done()

    def _start_some(self) -> None:
        if not self._may_start:
            self._starting.clear()
        for _ in range(min(STARTS_AT_ONCE, len(self._starting))):
            item = self._starting.popleft()
            term = self._terms.get(item) or self._create_term(item, None)
            if not term.started:
                term.start()
        if self._starting:
            self.state.loop.call_soon(self._start_some)

    def _receive(
        self, sender: Endpoint, cluster_id: str, version: int, item: Key, saved: bytes | None
    ) -> Reply:
        """Accept or refuse an item that its last owner hands off, and start the item if possible."""
        source = sender, cluster_id, version
        if (term := self._terms.get(item)) is not None:
            return Reply.ACCEPTED if term.source == source else Reply.NEVER  # the sender repeats a request
        with self.state.lock:
            if not self.state.ownership.receive(cluster_id, version, item):
                return Reply.OTHER_VIEW
        term = self._create_term(item, saved)
        term.source = source
        if self._may_start:
            term.start()
        return Reply.ACCEPTED

    def _create_term(self, item: Key, saved: bytes | None) -> Term[Key]:
        previous = self._last_ending.get(item_id(item)) if self._last_ending else None
        if previous is not None and previous.started and self._job.outlasts_moves:
            # asking for its unfinished tasks would start the timeout for their end
            earlier: list[End] = [self._spawn(self.state.changed.until(lambda: previous.closed, inf))]
        else:
            earlier = [] if previous is None else previous.unfinished()
        term = self._terms[item] = Term(self.state, self._reporter, self._fail, item, saved, earlier)
        return term

    # the end of terms

    def _mark_lost(self, items: list[Key], loss: Loss) -> None:
        """Mark this member's ownership of items that have moved away as ending, and queue them for stopping.

        ``loss`` says how long this member may still keep the items.
        """
        self._starting.clear()
        self._just_lost = [self._terms.pop(item) for item in items if item in self._terms]
        for term in self._just_lost:
            term.lose(loss)
            self._ending[term] = None
            self._last_ending[item_id(term.item)] = term

    async def _end(self, terms: list[Term[Key]]) -> None:
        """Stop the work on items that have moved away. Each hand-off continues in the background."""
        state = self.state
        if self._job.handoff:
            if terms:
                self._spawn(self._start_handoffs(terms, clock() + self._job.handoff_timeout))
            return
        if terms and state.needs_lease and not state.stopped:
            # no next owner begins before all members have installed the view, so work on until then
            deadline = clock() + GOES_ON * (terms[0].lease.remaining - state.margin)
            await state.changed.until(lambda: state.renewal and state.renewal.installed, deadline)
        await self._interrupt_in_turns(terms)
        await self._end_at_once(terms)

    async def _interrupt_in_turns(self, terms: list[Term[Key]]) -> None:
        """Cancel the work on many items in batches, one per event loop iteration, so that other tasks run.

        The caller cancels the last batch. Other tasks may be slow, so this returns early when the lease is
        about to expire.
        """
        for end in range(STARTS_AT_ONCE, len(terms), STARTS_AT_ONCE):
            began = clock()
            for term in terms[end - STARTS_AT_ONCE : end]:
                term.interrupt()
            await asyncio.sleep(0)
            if terms[-1].lease.remaining < self.state.margin + clock() - began:
                return

    async def _end_at_once(self, terms: list[Term[Key]]) -> None:
        await _stop(terms)
        async for term in _in_turns(terms):
            if term.finish():
                self._spawn(self._close_when_done(term))
            else:
                self._close(term)

    async def _start_handoffs(self, terms: list[Term[Key]], deadline: float) -> None:
        async for term in _in_turns(terms):
            self._spawn(self._hand_off(term, deadline))

    async def _hand_off(self, term: Term[Key], deadline: float) -> None:
        await self._handoff.run(term, deadline)
        await self._close_when_done(term)

    async def _close_when_done(self, term: Term[Key]) -> None:
        await term.wait_until_finished()
        self._close(term)

    def _close(self, term: Term[Key]) -> None:
        if term in self._ending:
            term.close()
            del self._ending[term]
            if self._last_ending.get(name := item_id(term.item)) is term:
                del self._last_ending[name]
            self._release()

    def _release(self) -> None:
        """Once all work on moved items has ended, tell the member's lease, so that new owners may start."""
        if not self._ending:
            self.state.changed.fire()
            if self.state.needs_lease and (view := self.state.view) is not None:
                self._member_lease.release(self, view.cluster_id, view.version)

    def _spawn(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[None]:
        task = start_task(self.state.loop, coroutine, self.state.variables.copy())
        self._helpers[task] = None
        task.add_done_callback(self._on_helper_ended)
        return task

    def _on_helper_ended(self, task: asyncio.Task[None]) -> None:
        del self._helpers[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._fail(error)

    # the end of the context

    def _retire_early(self) -> None:
        """Hand off the items while the program goes on."""
        if not self._retiring.done():
            self._leaves = True
            # the other contexts are not about to exit, so they must not defer calls
            self.state.budget = self._shared_budget.split_off()
            self._begin_retiring()
            self.state.program_goes_on = True

    def _begin_retiring(self, hurry: bool = False) -> None:
        state, settings = self.state, self.state.services.settings
        state.program_goes_on = False
        state.changed.fire()
        if not self._retiring.done():
            state.exit_began, state.exit_deadline = state.clock(), state.budget.begin_exit()
            waits_long = self._job.save is not None or not hurry
            self._retiring.set_result(settings.leave_timeout if waits_long else settings.exit_timeout / 2)

    async def _run(self) -> None:
        """Apply view changes until the context exits; then withdraw the offer and stop all items."""
        state = self.state
        following = start_task(state.loop, self._follow())
        following.add_done_callback(self._on_changes_ended)
        try:
            seconds = await asyncio.shield(self._retiring)
            moved = self._failure is None and await self._withdraw(seconds, following)
            state.stopped = True
            state.lose_all(self._mark_lost)
            await self._end(self._just_lost)
            if self._job.handoff:
                loss = state.ownership.loss
                limit = min(loss.limit, loss.until + self._job.handoff)
                await state.changed.until(lambda: not self._ending, limit + state.margin)
            elif moved:
                # a departure right now would make the next owners wait for one more view
                deadline = min(clock() + GOES_ON * self._member_lease.durations.held, state.exit_deadline)
                await state.changed.until(lambda: state.renewal and state.renewal.settled, deadline)
        except asyncio.CancelledError:
            self.report_lost_state(_CANCELLED)
            raise
        finally:
            await self._shut_down(following)

    def _on_changes_ended(self, following: asyncio.Task[None]) -> None:
        if not following.cancelled() and (error := following.exception()) is not None:
            self._fail(error)
        self._begin_retiring()
        self.state.changed.fire()

    async def _withdraw(self, seconds: float, following: asyncio.Task[None]) -> bool:
        """Deactivate the offer, and keep working until a view moves the items. Return whether one did."""
        state = self.state
        if state.offer is None or following.done():
            return False
        state.offer = state.offer._replace(active=False)
        # without items the withdrawal can wait, unless other contexts of a leaving member depend on it
        has_other_offers = (
            self._leaves and sum(context.offer is not None for context in self._member_lease.contexts) > 1
        )
        if not (state.needs_lease and (state.owned or self._ending or has_other_offers)):
            return False
        announced = state.announce()
        if self._member_lease.has_many_contexts and self._job.save is None and not self._leaves:
            return False  # contexts exit one after the other, and each would wait for a view of its own
        announced.add_done_callback(lambda _: state.call_soon(state.changed.fire))

        def agreed() -> bool:
            if not announced.done() or announced.exception() is not None or state.view is None:
                return False
            return state.view.version >= announced.result().version

        def cannot_agree() -> bool:
            refused = announced.done() and announced.exception() is not None
            # state is worth waiting for the lease to come back
            expired = not state.has_lease and self._job.save is None
            return refused or expired or state.is_cut_off or following.done()

        if not await state.changed.until(lambda: agreed() or cannot_agree(), clock() + seconds):
            log.info("exclusive work ends before others continue it", reason="the others have not agreed")
        return agreed()

    async def _shut_down(self, following: asyncio.Task[None]) -> None:
        """Cancel whatever still runs, and wait until it has ended."""
        self.state.stopped, self.state.view = True, None
        for task in (following, *self._helpers):
            task.cancel()
        self._holders.stop()
        for stop_serving in self._served:
            stop_serving()
        self.state.lose_all(self._mark_lost)
        self._advance()
        try:
            await _stop(self._ending)
        finally:
            self._give_up_lease()
            # other readers of the changes go on, and the member may leave, even if a function overruns
            self._changes.close()
            self._set_retired()
        while late := [task for term in self._ending for task in term.finish()]:
            # the guard limits the wait for exclusive work
            _, hung = await asyncio.wait(late, timeout=ABANDON_AFTER if self._job.abandons_run else None)
            if hung:
                for term in self._ending:
                    for task in term.tasks:
                        term.report_survivor(task, repr(self._job.run), 2 * self._job.grace + ABANDON_AFTER)
                return

    def _give_up_lease(self, _: object = None) -> None:
        """Give up the lease and the offer as soon as all of the application's functions have ended."""
        for term in tuple(self._ending):
            if late := term.finish():
                late[0].add_done_callback(self._give_up_lease)
                return
            self._close(term)
        if self.state.needs_lease:
            self._member_lease.give_up(self, self.state.last_owned)
        elif self.offer is not None:
            self.state.announce()  # only now, since without a lease the next owner does not wait
        self._reporter.stop()
        self._member_lease.unregister_context(self)
        self.state.budget.end_exit()
        self.ended.set_result(None)

    def _set_retired(self) -> None:
        with self.state.lock:
            if not self._retired.done():
                self._retired.set_result(None)


async def _in_turns[Key: RingKey](terms: list[Term[Key]]) -> AsyncIterator[Term[Key]]:
    """Yield the terms, and let the event loop take a turn after each batch."""
    for number, term in enumerate(terms, 1):
        yield term
        if number % STARTS_AT_ONCE == 0:
            await asyncio.sleep(0)


async def _stop(terms: Collection[Term[Any]]) -> None:
    """Cancel the work on items, and wait until it has ended or its time to end has run out."""
    grace = max([term.interrupt() for term in terms], default=0.0)
    if tasks := [task for term in terms for task in term.tasks]:
        await asyncio.wait(tasks, timeout=grace)
