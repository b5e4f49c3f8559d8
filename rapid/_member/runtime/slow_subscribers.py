"""Warns of a subscriber's call that is slow, and of many calls that add up to a long delay."""

from __future__ import annotations

from logging import WARNING

from rapid._base.log import log
from rapid._member.runtime.feed import Feed, Reader
from rapid._member.runtime.services.clock import clock

SLOW_CALL = 30.0
"""Seconds after which an awaited callback gets a warning, because all later calls wait for it."""
FAR_BEHIND = 30.0
"""Seconds that a change may wait for its calls without a warning."""


class Lag:
    """Warns once if the calls of one subscription fall far behind the changes."""

    def __init__(self, feed: Feed, reader: Reader) -> None:
        self._feed, self._reader = feed, reader
        self._newest, self._since = -1, 0.0
        """A change's number and a time at which it was the newest. All changes up to it are that old."""
        self._has_warned = False

    def check(self, callback: object) -> None:
        """Warn if the change that ``callback`` is about to receive has waited for over ``FAR_BEHIND``."""
        if self._reader.taken > self._newest:
            self._newest, self._since = self._feed.published, clock()
        elif not self._has_warned and (seconds := clock() - self._since) > FAR_BEHIND:
            self._has_warned = True
            log.report(
                WARNING,
                "a subscriber has fallen behind",
                callback=repr(callback),
                seconds=round(seconds, 1),
                remedy="start long work as a task, or use cluster.views(newest_only=True)",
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
