"""Warns of a subscriber's call that is slow, or of many that add up, and lets ``watch`` catch up."""

from __future__ import annotations

from dataclasses import replace
from logging import WARNING

from rapid._base.log import log
from rapid._member.runtime.feed import Feed, Reader
from rapid._member.runtime.services.clock import clock
from rapid.views.view import Change, View, ViewChange, ViewGap

SLOW_CALL = 30.0
"""Seconds after which an awaited callback gets a warning, because all later calls wait for it."""
FAR_BEHIND = 30.0
"""Seconds that a change may wait for its calls without a warning."""
MERGE_AFTER = 3.0
"""Seconds that a view must have waited before ``watch`` may merge it with the later views."""


class Lag:
    """Warns once if the calls of one subscription fall far behind the changes."""

    def __init__(self, feed: Feed, reader: Reader) -> None:
        self._feed, self._reader = feed, reader
        self._newest, self._since = -1, 0.0
        """A change's number and a time at which it was the newest. All changes up to it are that old."""
        self._has_warned = False
        self._callback: object = None
        self.view: View | None = None
        """The view that :meth:`catch_up` has returned last."""

    def check(self, callback: object) -> None:
        """Warn if the change that ``callback`` is about to receive has waited for over ``FAR_BEHIND``."""
        self._callback = callback
        if self._reader.taken > self._newest:
            self._newest, self._since = self._feed.published, clock()
        elif (seconds := clock() - self._since) > FAR_BEHIND:
            self._warn(seconds, "start long work as a task, or use cluster.views(newest_only=True)")

    def catch_up(self, change: Change, *, may_merge: bool) -> Change:
        """Return the change that was just taken; if it may and is late, as one with all waiting views."""
        if not isinstance(change, ViewChange | ViewGap):
            return change
        with self._feed.lock:
            delay = self._reader.delay
            waiting = iter(self._reader.take, None) if may_merge and delay > MERGE_AFTER else ()
            views = [one for one in (change, *waiting) if isinstance(one, ViewChange | ViewGap)]
        before, self.view = self.view, views[-1].view
        if before is None or len(views) == 1:
            return views[-1]
        self._warn(delay, "watch reports the waiting views as one; to get each, await the future yourself")
        merged = self.view.since(before)
        causes = {gone.node_id: gone for one in views if isinstance(one, ViewChange) for gone in one.removed}
        return replace(merged, removed=tuple(causes.get(gone.node_id, gone) for gone in merged.removed))

    def _warn(self, seconds: float, remedy: str) -> None:
        if not self._has_warned:
            self._has_warned, name, seconds = True, repr(self._callback), round(seconds, 1)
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
