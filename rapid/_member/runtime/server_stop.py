"""Hands off a member's work and vote while its web server is stopping, but still waits for requests.

A server ends the application's lifespan only after its last request, and an open stream outlasts any
supervisor's patience. So the member does not wait for the lifespan: it gives up whatever a kill would cost
the others. It stays in the cluster, because the last requests may still forward, call and lock through it.
"""

import asyncio
from contextlib import ExitStack, closing, suppress
from contextvars import copy_context
from typing import Any

from rapid._base.concurrency.tasks import create_held_task
from rapid._base.log import log
from rapid._member.process.servers import find_gunicorn_worker, is_listening, observe_stop_signals
from rapid._member.runtime.services.stop import Stop
from rapid._member.runtime.services.survey import LOCKS_PREFIX
from rapid.errors import StateError
from rapid.views.view import ViewChange, ViewGap
lazy from rapid._member.runtime.feed import Feed
lazy from rapid._member.runtime.member_run import MemberRun
lazy from rapid._member.runtime.services import Services

SERVERS_SHARE = 0.25
"""The fraction of ``stop_timeout`` for which the work stays. If all replicas stop together, the requests that
they have just accepted still find an owner."""
POLL = 0.5
"""Seconds between the checks of whether a gunicorn worker still listens."""


class ServerStop:
    """Follows the stop of the server that runs the current event loop, until the member has ended."""

    def __init__(self, services: Services, run: MemberRun, feed: Feed, *, is_durable: bool) -> None:
        self._services, self._run, self._feed, self._is_durable = services, run, feed, is_durable
        self._stop = services.shared(Stop)
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()  # a signal may interrupt code that runs under a lease
        self._asked = asyncio.Event()
        self._cleanup = ExitStack()
        self._cleanup.enter_context(observe_stop_signals(self._ask))
        self._cleanup.callback(create_held_task(self._step_down()).cancel)
        if (worker := find_gunicorn_worker()) is not None:
            self._cleanup.callback(create_held_task(self._watch_port(worker)).cancel)
        services.after_close(self._close)

    def _ask(self, _: object = None) -> None:
        self._stop.asked_at = min(self._stop.asked_at, self._stop.clock())
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self._asked.set, context=self._context)

    def _close(self) -> None:
        with suppress(RuntimeError):  # likewise
            self._loop.call_soon_threadsafe(self._cleanup.close, context=self._context)

    async def _watch_port(self, worker: Any) -> None:
        """Begin the stop when a worker closes its port. After ``--max-requests``, it gets no signal."""
        while is_listening(worker):  # noqa: ASYNC110 - gunicorn has no event for it
            await asyncio.sleep(POLL)
        self._ask()

    async def _step_down(self) -> None:
        await self._asked.wait()
        await asyncio.sleep(SERVERS_SHARE * self._stop.timeout)
        if self._feed.departs:
            return
        log.info("the member hands off its work and its vote before its server has stopped")
        for block in self._run.lease.blocks:
            # the last requests may need a lock, also if no other member stays to grant it
            if block.offer is not None and not block.offer.name.startswith(LOCKS_PREFIX):
                block.retire()
        if not self._is_durable:  # the state file would keep the update for the next process
            with suppress(StateError):  # the member has failed, and has logged why
                await self._give_up_vote()

    async def _give_up_vote(self) -> None:
        """Ask to become a non-voter, and again after each join or removal, since the last voter must stay."""
        asked_among = None
        with closing(self._services.changes()) as changes:
            async for change in changes:
                if isinstance(change, ViewChange | ViewGap) and not self._feed.departs:
                    members = {member.node_id for member in change.view.members}
                    if members != asked_among:
                        asked_among = members
                        self._run.update(None, False, {})  # refused if the member is alone
