"""Passes changes to callbacks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from rapid.concurrency.tasks import is_own_end
from rapid.errors import StateError
from rapid.log import log
from rapid.runtime.feed import Feed
from rapid.views.differences import Call
from rapid.views.view import Change

Callback = Callable[[Change], Awaitable[None] | None]


class Subscription:
    """Makes the calls that ``list_calls`` returns for each change, one at a time, on one event loop.

    A callback's result is awaited if ``is_awaited`` holds for it.
    """

    def __init__(
        self, feed: Feed, list_calls: Callable[[Change], Iterable[Call]], is_awaited: Callable[[object], bool]
    ) -> None:
        self._feed = feed
        self._changes = feed.reader()
        self._list_calls = list_calls
        self._is_awaited = is_awaited
        self._task: asyncio.Task[None] | None = None
        self._ended = False

    def begin(self) -> None:
        if not self._ended:
            self._task = asyncio.get_running_loop().create_task(self._run())

    def end(self) -> None:
        """Stop: no callback is called anymore. Thread-safe and idempotent."""
        self._ended = True
        self._changes.close()

    async def _run(self) -> None:
        try:
            async for change in self._changes:
                for callback, argument in self._list_calls(change):
                    if self._ended or not await self._call(callback, argument):
                        return
        except StateError as error:
            log.error("a subscription has ended", reason=str(error))

    async def _call(self, callback: Callable[[Any], object], argument: object) -> bool:
        """Call the callback. Return False when the task was cancelled, even if the callback hid that."""
        task = asyncio.current_task()
        try:
            result: Any = callback(argument)
            if self._is_awaited(result):
                await result
        except BaseException as error:
            if is_own_end(error, task):
                raise
            self._feed.callback_failed(callback, error)
        return task is None or not task.cancelling()
