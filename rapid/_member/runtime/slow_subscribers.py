"""Warns of a subscriber's call that is slow, or of many that add up, and lets ``watch`` catch up."""

from __future__ import annotations

from dataclasses import replace
from logging import WARNING

from rapid._base.log import log
from rapid._member.process.clock import clock
from rapid._member.runtime.feed import Feed, Reader
from rapid.views.view import Change, View, ViewChange, ViewGap

SLOW_CALL = 30.0
"""Seconds after which an awaited callback gets a warning, because all later calls wait for it."""
FAR_BEHIND = 30.0
"""Seconds that a change may wait for its calls without a warning."""
LONGEST_DELAY = 10.0
"""The same, if the calls have waited for returned futures."""
MERGE_AFTER = 3.0
"""Seconds that a view must have waited before ``watch`` may merge it with the later views."""


class Lag:
    """Warns, once for each cause, if the calls of one subscription fall far behind the changes."""

    def __init__(self, feed: Feed, reader: Reader) -> None:
        self._feed, self._reader = feed, reader
        self._newest, self._since = -1, 0.0
        """A change's number and a time at which it was the newest. All changes up to it are that old."""
        self._arrived_at = 0.0
        self._advised: set[str] = set()
        self._callback: object = None
        self.view: View | None = None
        """The view that :meth:`catch_up` has returned last."""

    def check(self, callback: object, *, by_futures: bool = False) -> None:
        """Warn if the change that ``callback`` is about to receive has waited too long."""
        self._callback = callback
        if by_futures and (seconds := clock() - self._arrived_at) >= LONGEST_DELAY:
            self._warn(seconds, "views come faster than the calls' futures end; start long work as a task")
        elif self._reader.taken > self._newest:
            self._newest, self._since = self._feed.published, clock()
        elif (seconds := clock() - self._since) > FAR_BEHIND:
            self._warn(seconds, "start long work as a task, or use cluster.views(newest_only=True)")

    def catch_up(self, change: Change, *, may_merge: bool) -> Change:
        """Return the change that was just taken; if it may and is late, as one with the next views."""
        if not isinstance(change, ViewChange | ViewGap):
            return change
        delay, before, self.view = self._reader.delay, self.view, change.view
        self._arrived_at = clock() - delay
        if before is None or not (may_merge and delay > MERGE_AFTER):
            return change
        first = change.view.since(before) if isinstance(change, ViewGap) else change
        joined, removed = dict.fromkeys(member.endpoint for member in first.joined), first.removed
        with self._feed.lock:
            while (later := self._reader.peek()) is not None:
                later = later.view.since(self.view) if isinstance(later, ViewGap) else later
                gone = later.removed if isinstance(later, ViewChange) else ()
                # a change reports its removals first, so the removal of its own joiner begins the next one
                if any(one.endpoint in joined for one in gone) or self._reader.take() is None:
                    break
                if isinstance(later, ViewChange):
                    self.view, removed = later.view, removed + later.removed
                    joined |= dict.fromkeys(member.endpoint for member in later.joined)
        if self.view is change.view:
            return change
        self._warn(delay, "watch reports the waiting views as one; to get each, await the future yourself")
        newest = {member.endpoint: member for member in self.view.members}
        return replace(self.view.since(before), joined=tuple(newest[at] for at in joined), removed=removed)

    def _warn(self, seconds: float, remedy: str) -> None:
        if remedy not in self._advised:
            self._advised.add(remedy)
            name, seconds = repr(self._callback), round(seconds, 1)
            log.report(
                WARNING, "a subscriber has fallen behind", callback=name, seconds=seconds, remedy=remedy
            )

    def on_slow_call(self, callback: object) -> None:
        """Warn that a callback has run for ``SLOW_CALL`` seconds, and do not count that delay as lag too."""
        self._newest = -1
        report_slow_call(
            callback, SLOW_CALL, "give it a timeout, or start long work with asyncio.create_task()"
        )


def report_slow_call(callback: object, seconds: float, remedy: str) -> None:
    """Warn that one call of a callback has delayed the later calls by ``seconds``."""
    log.report(
        WARNING,
        "a subscriber's callback delays all later calls",
        callback=repr(callback),
        seconds=seconds,
        remedy=remedy,
    )
