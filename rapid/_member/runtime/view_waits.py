"""Lets many tasks wait for views through one reader, so that a view wakes only the tasks that it matches."""

import asyncio
from collections.abc import Callable

from rapid._member.runtime.feed import Feed
from rapid._member.runtime.services.lease import copy_context_without_work
from rapid.views.view import View

type Predicate = Callable[[View], bool]


class ViewWaits:
    """The tasks that wait for one member's views. Those of one event loop share a reader of the feed."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._readers: dict[asyncio.AbstractEventLoop, _SharedReader] = {}

    async def wait_for_later_view(self, known: View, predicate: Predicate) -> View:
        """Return the first view after ``known`` for which a predicate holds; as :meth:`Feed.wait_for`."""
        loop = asyncio.get_running_loop()
        reader = self._readers.get(loop)
        if reader is None or reader.task.done():
            reader = self._readers[loop] = _SharedReader(self._feed)
        found: asyncio.Future[View] = loop.create_future()
        reader.waits[found] = known, predicate
        try:
            return await found
        finally:
            del reader.waits[found]
            if not reader.waits:
                reader.task.cancel()
                if self._readers.get(loop) is reader:
                    del self._readers[loop]


class _SharedReader:
    def __init__(self, feed: Feed) -> None:
        self.waits: dict[asyncio.Future[View], tuple[View, Predicate]] = {}
        loop = asyncio.get_running_loop()
        self.task = loop.create_task(self._read(feed), context=copy_context_without_work())

    async def _read(self, feed: Feed) -> None:
        await asyncio.sleep(0)  # an eager task would begin before the first wait is registered
        try:
            await feed.wait_for(self._offer)
        except Exception as error:
            for found in self.waits:
                if not found.done():
                    found.set_exception(error)

    def _offer(self, view: View) -> bool:
        for found, (known, predicate) in self.waits.items():
            if found.done() or (view.cluster_id == known.cluster_id and view.version <= known.version):
                continue
            try:
                if predicate(view):
                    found.set_result(view)
            except Exception as error:
                found.set_exception(error)
        return False
