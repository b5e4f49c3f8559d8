"""Delays each view change until the application's placement function has assigned the shards for it."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from math import inf
from typing import Any, Self

from rapid._base.concurrency.calling import attempt_apart
from rapid._features.work.assignment import Table
from rapid._features.work.job import Job, retry_pause
from rapid._features.work.steps import start_task
from rapid._member.process.clock import clock
from rapid.errors import SettingsError, StateError
from rapid.overlay.member import Endpoint
from rapid.views.hashing import RingKey
from rapid.views.view import Change, Evicted, OtherClusterFound, RejoinFailed, View, ViewChange, ViewGap
lazy from rapid import Changes
lazy from rapid._features.work.reporter import Reporter

BUFFER = 1024
"""The maximum number of views that wait for their placement; :class:`rapid.Changes` buffers as many."""

type Place[Key: RingKey] = Callable[[View], Awaitable[Mapping[Key, str | Endpoint | None]]]
"""Takes a view and returns the owner of each shard, waiting until the placement is known."""


class PlacedChanges[Key: RingKey]:
    """Iterates over membership changes, and delays each view until ``place`` has assigned the shards.

    The views keep their order. Other changes are returned at once, and the end of a membership drops the
    waiting views. An outdated view whose placement fails or hangs is returned with no owners, so that it
    never blocks a newer one. The next change is always requested ahead, so no other reader of the feed waits
    for a placement: the solver may be one of those readers.

    Args:
        changes: The reader of the feed.
        place: Returns the member of each item. It is cancelled when its view has become irrelevant.
        job: The context whose items are placed.
        reporter: Reports the errors of ``place``.
    """

    def __init__(self, changes: Changes, place: Place[Key], job: Job[Key], reporter: Reporter) -> None:
        self._changes = changes
        self._place = place
        self._job = job
        self._reporter = reporter
        self._views: deque[ViewChange | ViewGap] = deque()
        """The views that are not placed yet; the first one is being placed."""
        self._next: asyncio.Future[Change] | None = None
        self._placing: asyncio.Future[Table[Key] | None] | None = None
        self._give_up_at = inf
        """The time at which placing the first queued view is abandoned, if a newer view is waiting."""
        self._unplaced = 0
        """How many views at the head of the queue were abandoned. They are yielded with no owners."""
        self.table: Table[Key] = {}
        """The member of each item in the view that was returned last."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        loop = asyncio.get_running_loop()
        while True:
            if self._unplaced:
                self._unplaced -= 1
                self.table = dict.fromkeys(self.table)
                return self._views.popleft()
            if self._next is None:
                self._next = start_task(loop, self._changes.__anext__())
            if self._placing is None and self._views:
                self._placing = start_task(loop, self._place_view(self._views[0].view))
                self._give_up_at = clock() + self._job.hung_after
            waits: list[asyncio.Future[Any]] = [self._next, *filter(None, [self._placing])]
            is_outdated = len(self._views) > 1
            timeout = max(0.0, self._give_up_at - clock()) if is_outdated else None
            await asyncio.wait(waits, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            if self._next.done():
                done, self._next = self._next, None
                if not self._queue(change := done.result()):
                    return change
            elif self._placing is not None and self._placing.done():
                placed, self._placing = self._placing, None
                if (table := placed.result()) is not None:
                    self.table = table
                    return self._views.popleft()
                self._skip_outdated()
            elif is_outdated:
                if self._give_up_at > -inf:
                    self._reporter.placement_hung(self._views[0].view.version)
                self._skip_outdated()

    def _queue(self, change: Change) -> bool:
        """If a membership change has a view, queue it for the assignment of shards, and return True."""
        if isinstance(change, ViewGap | Evicted | RejoinFailed) or _merges(change):
            self._drop()
        if not isinstance(change, ViewChange | ViewGap):
            return False
        self._views.append(change)
        if len(self._views) > BUFFER:  # report a gap, as for any reader that falls behind
            missed = len(self._views) - 1
            self._drop()
            self._views.append(ViewGap(change.view, missed))
        return True

    def _skip_outdated(self) -> None:
        """Skip assigning shards in all queued views but the newest. Owning nothing in a view is safe."""
        self._cancel_placing()
        self._unplaced = len(self._views) - 1

    def close(self) -> None:
        """End the iteration. Idempotent."""
        self._drop()
        if self._next is not None:
            self._next.cancel()
        self._changes.close()

    def _drop(self) -> None:
        self._views.clear()
        self._unplaced = 0
        self._cancel_placing()

    def _cancel_placing(self) -> None:
        if self._placing is not None:
            self._placing.cancel()
            self._placing = None

    async def _place_view(self, view: View) -> Table[Key] | None:
        """Return each item's owner in a view, with retries; None if that fails and a newer view waits."""
        job, failures = self._job, 0
        eligible = view.offering(job.kind, job.name)
        if not eligible.members:
            return dict.fromkeys(self.table)
        while True:
            members, error = await attempt_apart(self._place, eligible)
            if error is None:
                break
            if isinstance(error, asyncio.CancelledError):
                error = StateError(f"{self._place!r} was cancelled by code outside this library")
            if job.retry is None or not isinstance(error, Exception):
                raise error
            failures += 1
            self._reporter.placement_failed(view.version, error)
            if len(self._views) > 1:
                return None
            self._give_up_at = -inf  # as soon as a newer view comes
            await asyncio.sleep(retry_pause(job.retry, failures))
        if not isinstance(members, Mapping):
            raise SettingsError(
                "names", f"it returned {members!r} for view {view.version}; expected a mapping"
            )
        named = {one: eligible.member(one) for one in set(members.values()) if one is not None}
        endpoints: dict[object, Endpoint] = {one: member.endpoint for one, member in named.items() if member}
        return {item: endpoints.get(one) for item, one in members.items()}


def _merges(change: Change) -> bool:
    return isinstance(change, OtherClusterFound) and change.merging
