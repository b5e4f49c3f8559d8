"""Runs a block of locks on the library's thread, so that a hung application delays no other member."""

from __future__ import annotations

import asyncio
import json
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from contextvars import Context
from math import inf
from typing import TYPE_CHECKING

from rapid.errors import StateError
from rapid.locking.claims import Claims
from rapid.locking.grantor import Grantor, Views
from rapid.runtime.driver import uncancellable_future
from rapid.runtime.environment import current
from rapid.runtime.kept_items import Kept
from rapid.views.view import Evicted, OtherClusterFound, RejoinFailed, ViewChange, ViewGap
from rapid.views.work_status import SAMPLE, WorkStatus
from rapid.work.singleton import singleton

if TYPE_CHECKING:
    from rapid.cluster import Cluster
    from rapid.overlay.member import Endpoint
    from rapid.protocol.outputs import LeaseRenewed
    from rapid.runtime.feed import Changes
    from rapid.runtime.lease_client import LeaseClient

PREFIX = "rapid.locks:"
"""Begins the name of a block's singleton and of its service."""


class Service:
    """Starts at once. To its member it is a block without an offer: it keeps the lease, and owns no item."""

    offer = None

    def __init__(self, cluster: Cluster, name: str) -> None:
        client = cluster.lease_client
        self.client: LeaseClient = client
        self._cluster, self._name, self._views = cluster, name, Views(client, PREFIX + name)
        self.started: Future[None] = uncancellable_future()
        self._ended: Future[None] = uncancellable_future()
        self._context = Context()  # without the lease of the code that enters the block
        self._context.run(current.set, client.member.environment)
        self._thread = client.member.environment.library_loop()
        self._loop = self._thread.enter(self._end)
        self.claims: Claims = Claims(client, self._loop)
        self._loop.call_soon_threadsafe(self._start, context=self._context.copy())

    def retire(self) -> Future[None]:
        """Begin to end. The future is done when all holders have stopped."""
        if not self._ended.done():
            ending = StateError("the block of locks has ended")
            self._loop.call_soon_threadsafe(self.claims.stop, ending, context=self._context.copy())
        return self._ended

    def on_renewed(self, event: LeaseRenewed) -> None:
        self.claims.renew(event)

    def kept(self) -> Kept:
        return Kept("", 0, ())

    def status(self) -> WorkStatus:
        claims = self.claims.all.copy().values()
        held = tuple(claim.name for claim in claims if claim.tenure)
        return WorkStatus(
            "locks", self._name, len(claims), len(claims), len(held), held[:SAMPLE], 0, 0, False
        )

    def _start(self) -> None:
        self._main = self._loop.create_task(self._run())
        self._main.add_done_callback(lambda task: self._end(None if task.cancelled() else task.exception()))

    def _end(self, error: BaseException | None) -> None:
        self._thread.leave(self._end)
        for future in (self._ended, self.started):
            if not future.done():
                future.set_result(None) if error is None else future.set_exception(error)

    async def _run(self) -> None:
        client, claims, views = self.client, self.claims, self._views
        with ExitStack() as stack:
            try:
                stack.callback(client.member.calls.serve(views.name, claims.answer))
            except StateError:
                raise StateError(
                    f"this member is already in locks {self._name!r}; share that block"
                ) from None
            stack.callback(client.member.calls.serve(f"list:{views.name}", self._list))
            client.register(self)
            stack.callback(client.unregister, self)
            client.acquire(self)
            stack.callback(client.give_up, self)
            stack.callback((changes := client.changes()).close)
            stack.callback(asyncio.create_task(self._follow(changes)).cancel)
            try:
                # without state, so the singleton begins only when all earlier removals are safe
                async with singleton(
                    self._cluster,
                    lambda token: Grantor(views).run(token),
                    name=views.name,
                    exclusive=True,
                    cancel_tasks=True,
                ):
                    self.started.set_result(None)
                    await claims.changed.until(lambda: claims.end, inf)
            except Exception as error:
                claims.stop(StateError(f"the block of locks has failed: {error}"))
                raise
            finally:
                await claims.close()

    async def _follow(self, changes: Changes) -> None:
        with suppress(StateError):  # the member has failed, and has logged why
            async for change in changes:
                match change:
                    case ViewChange(view=view) | ViewGap(view=view):
                        self.claims.follow(view)
                        self._views.follow(change)
                        self.client.release(self, view.cluster_id, view.version)
                    case Evicted() | RejoinFailed() | OtherClusterFound(merging=True):
                        self.claims.follow(None)
        self.claims.stop(StateError("the member leaves, or is closed"))

    async def _list(self, sender: Endpoint, payload: bytes) -> bytes:
        now, claims = self.client.member.environment.clock(), self.claims.all.copy().values()
        rows = [
            (self._name, one.name, one.limit, one.token and str(one.token), now - one.since) for one in claims
        ]
        return json.dumps(rows).encode()
