"""Hands off a member's work and vote while its web server is stopping, but still waits for requests.

A server ends the application's lifespan only after its last request, and an open stream outlasts any
supervisor's patience. So the member does not wait for the lifespan: it gives up whatever a kill would cost
the others. It stays in the cluster, because the last requests may still forward, call and lock through it.
Its port is closed, so it takes the mark of a sick member, which rings and pools of every release skip.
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
from rapid.overlay.member import NodeId
from rapid.protocol.lease.offers import select_offers
from rapid.views.view import View, ViewChange, ViewGap
lazy from rapid._member.runtime.feed import Feed
lazy from rapid._member.runtime.member_run import MemberRun
lazy from rapid._member.runtime.services import Services

SERVERS_SHARE = 0.25
"""The fraction of ``stop_timeout`` for which the work stays. If all replicas stop together, the requests that
they have just accepted still find an owner."""
STOPPING = "its server is stopping"
POLL = 0.5
"""Seconds between the checks of whether a gunicorn worker still listens."""


class ServerStop:
    """Follows the stop of a server until the member has ended.

    That is the gunicorn ``worker``, if given, and otherwise the server that runs the current event loop.
    """

    def __init__(
        self, services: Services, run: MemberRun, feed: Feed, worker: object, *, is_durable: bool
    ) -> None:
        self._services, self._run, self._feed, self._is_durable = services, run, feed, is_durable
        self._stop = services.shared(Stop)
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()  # a signal may interrupt code that runs under a lease
        self._asked = asyncio.Event()
        self._asked_among: set[NodeId] = set()
        self._may_withdraw, self._is_withdrawn = True, False
        self._cleanup = ExitStack()
        self._cleanup.enter_context(observe_stop_signals(self._ask))
        self._cleanup.callback(create_held_task(self._step_down()).cancel)
        if (worker := worker or find_gunicorn_worker()) is not None:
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
        """Begin the stop when a worker accepts no more. After ``--max-requests``, it gets no signal."""
        while is_listening(worker):  # noqa: ASYNC110 - gunicorn has no event for it
            await asyncio.sleep(POLL)
        self._ask()

    async def _step_down(self) -> None:
        await self._asked.wait()
        await asyncio.sleep(SERVERS_SHARE * self._stop.timeout)
        if self._feed.departs:
            return
        log.info("the member hands off its work and its vote before its server has stopped")
        for context in self._run.lease.contexts:
            # the last requests may need a lock, also if no other member stays to grant it
            if context.offer is not None and not context.offer.name.startswith(LOCKS_PREFIX):
                context.retire()
        # on a StateError, the member has failed, and has logged why
        with suppress(StateError), closing(self._services.changes()) as changes:
            async for change in changes:
                if isinstance(change, ViewChange | ViewGap):
                    self._follow(change.view)

    def _follow(self, view: View) -> None:
        """Give up the vote and the place in the rings, and try again after each join or removal.

        The last voter must stay, and so must the last member that can grant a lock.
        """
        if (members := {member.node_id for member in view.members}) != self._asked_among:
            self._asked_among, self._may_withdraw = members, True
            if not self._is_durable:  # the state file would keep the update for the next process
                self._run.update(None, False, {})  # refused if the member is alone, or is leaving
        is_needed = self._is_last_grantor(view)
        if is_needed and self._is_withdrawn:  # all have withdrawn together, and would otherwise do so again
            self._may_withdraw = False
        if (withdraws := self._may_withdraw and not is_needed) != self._is_withdrawn:
            self._is_withdrawn = withdraws
            self._run.withdraw(STOPPING if withdraws else None)

    def _is_last_grantor(self, view: View) -> bool:
        me = self._services.endpoint
        offers = (context.offer for context in self._run.lease.contexts if context.offer is not None)
        names = (offer.name for offer in offers if offer.name.startswith(LOCKS_PREFIX))
        others = [member for member in view.members if member.endpoint != me and not member.sick]

        def can_another_grant(name: str) -> bool:
            # a member without a vote activates its offer only when no voter's is active
            return any(
                offer.active or not member.votes
                for member in others
                for offer in select_offers(view.offers.get(member.endpoint, ()), "singleton", name)
            )

        return not all(map(can_another_grant, names))
