"""Lets many tasks wait for views through one reader. A thousand readers would each wake all others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from typing import Protocol

from rapid.runtime.services.lease import current
from rapid.views.view import View

Predicate = Callable[[View], bool]


class Views(Protocol):
    """The part of a :class:`rapid.Cluster` that a wait needs."""

    async def wait_for(self, *, predicate: Predicate) -> View: ...


_readers: dict[tuple[Views, asyncio.AbstractEventLoop], _SharedReader] = {}


async def wait_for_later_view(cluster: Views, known: View, predicate: Predicate) -> View:
    """Return the first view after ``known`` for which a predicate holds; as ``cluster.wait_for``."""
    key = cluster, asyncio.get_running_loop()
    reader = _readers.get(key)
    if reader is None or reader.task.done():
        reader = _readers[key] = _SharedReader(cluster)
    found: asyncio.Future[View] = key[1].create_future()
    reader.waits[found] = known, predicate
    try:
        return await found
    finally:
        del reader.waits[found]
        if not reader.waits:
            reader.task.cancel()
            if _readers.get(key) is reader:
                del _readers[key]


class _SharedReader:
    def __init__(self, cluster: Views) -> None:
        self.waits: dict[asyncio.Future[View], tuple[View, Predicate]] = {}
        context = copy_context()
        context.run(current.set, None)  # it outlasts the lease of the first task that waits
        loop = asyncio.get_running_loop()
        self.task = loop.create_task(self._read(cluster), context=context)

    async def _read(self, cluster: Views) -> None:
        await asyncio.sleep(0)  # an eager task would begin before the first wait is registered
        try:
            await cluster.wait_for(predicate=self._offer)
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
