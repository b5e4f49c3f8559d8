"""The library's own subscriptions, which need no task and so outlast a shutdown that cancels all tasks."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from logging import WARNING

from rapid._base.log import log
from rapid._member.runtime.feed import Feed, Reader
from rapid.errors import StateError
from rapid.views.view import Change

__all__ = ["Inline"]


@dataclass(frozen=True)
class Inline:
    """Marks a plain, quick callback that needs no task: ``cluster.subscribe(Inline(callback))``."""

    callback: Callable[[Change], None]

    def __call__(self, change: Change) -> None:
        self.callback(change)


class InlineSubscription:
    """Passes each change to an :class:`Inline` from a callback of one event loop."""

    def __init__(self, feed: Feed, callback: Inline) -> None:
        self._feed = feed
        self._reader = Reader(feed)
        self._callback = callback
        self._ended = False

    def begin(self) -> None:
        """Start delivering changes on the running event loop."""
        self._loop, self._context = asyncio.get_running_loop(), copy_context()
        with self._feed.lock:
            if not self._ended:
                self._feed.listeners.append(self._check_loop)
                self._wake()

    def end(self) -> None:
        """Stop: the callback is not called anymore. Thread-safe and idempotent."""
        self._ended = True
        self._reader.close()
        with self._feed.lock, suppress(ValueError):  # it has not begun, or has ended before
            self._feed.listeners.remove(self._check_loop)

    def _check_loop(self, _: Change) -> None:
        """End and warn at the first change that finds the loop closed.

        Waking cannot tell: a loop drops its queued calls when it closes, and then nothing wakes this again.
        """
        if self._loop.is_closed():
            self.end()
            if not (self._feed.closed or self._feed.departs):
                log.report(WARNING, "a subscription was cancelled while its member runs")

    def _wake(self) -> None:
        if not self._ended:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._deliver, context=self._context)

    def _deliver(self) -> None:
        while (change := self._take()) is not None:
            try:
                self._callback(change)
            except Exception as error:
                self._feed.callback_failed(self._callback.callback, error)

    def _take(self) -> Change | None:
        """Return the next change, or else arrange to be woken for it."""
        try:
            with self._feed.lock:
                if (change := self._reader.take()) is not None:
                    return change
                if not self._reader.ended:
                    self._reader.call_when_woken(self._wake)
                    return None
        except StateError as error:
            log.error("a subscription has ended", reason=str(error))
        self.end()
        return None
