"""A :class:`rapid.messages` context that is entered at first use, for the Channels and Socket.IO adapters.

Those frameworks have no place for ``async with``.
"""

import asyncio
import atexit
import inspect
import logging
import os
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from math import inf
from multiprocessing.util import Finalize
from typing import Any

import rapid
from rapid import blocking, discovery
from rapid._base.arguments import require_bool
from rapid._base.callables import seems_async
from rapid._base.concurrency.futures import submit
from rapid._base.concurrency.threads import start_loop
from rapid._base.concurrency.waiting import wait_for_result
from rapid._base.log import flushed, log
from rapid._base.log_thread import FLUSH_TIMEOUT
from rapid._features.messaging.context import Handler
from rapid._member.process.clock import clock
from rapid._member.process.environment import environment
from rapid._member.runtime.services.process import is_forked
from rapid.blocking.member import unwrap
from rapid.errors import SettingsError
from rapid.integrations import AnyCluster
from rapid.integrations.topic_member import Outcome, TopicMember
from rapid.integrations.topic_relay import Relay

type GivenCluster = AnyCluster | Callable[[], AnyCluster]

WARNING_INTERVAL = 10.0
"""Seconds between two warnings of one kind."""
_EXIT_TIMEOUT = 10.0

_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""The adapters' event loop, by process id. A forked child must not close its parent's, so the entry stays."""


class Topic:
    """Joins a cluster at first use, and keeps a messages context open until :meth:`close` or process exit.

    Any thread, event loop or forked child may use a topic. The context runs on a thread that all adapters
    share, so it neither ends with a caller's loop nor waits for a caller that blocks. ``handle`` and
    ``missed`` run on that thread. On closing, the member leaves only if the topic started it.
    """

    def __init__(
        self,
        name: str,
        handle: Handler | None,
        missed: Callable[[], object],
        directory: str | os.PathLike[str] | None,
        cluster: GivenCluster | None,
        options: dict[str, Any],
        *,
        confirm: bool = True,
    ) -> None:
        require_bool("confirm", confirm)
        self._confirms = confirm
        self._name = name
        self._handle = handle
        self._missed = missed
        self._finder = _cluster_finder(directory, cluster, options)
        self._is_given = isinstance(cluster, rapid.Cluster | blocking.Cluster)
        self._metadata = dict(options.get("metadata") or {})
        self._by_process: dict[int, tuple[TopicMember, Relay | None]] = {}
        self._at_exit: tuple[int, object] | None = None
        self._warned: dict[bool, float] = {}

    async def listen(self) -> None:
        """Join the cluster and start receiving, unless already done. After a failure, call again."""
        member, _ = self._here()
        if not member.is_listening:
            await self._run(member.open(listens=True))

    async def prepare(self) -> None:
        """Join the cluster as a sender ahead of the first message, if there is a cluster to join."""
        member, relay = self._here()
        if relay is None:
            await self._run(member.open())

    async def send(self, payload: bytes) -> None:
        """Publish a message, and warn if nobody listens or, for a mere sender, a listener does not confirm.

        With ``confirm``, the process may exit as soon as this returns.
        """
        member, relay = self._here()
        outcome = await self._run((relay or member).send(payload))
        # A listening worker keeps resending, and the other listeners notice if it ends.
        if not outcome.has_listeners or (outcome.silent and not member.is_listening):
            await self._report(outcome)

    async def close(self) -> None:
        """Send the pending messages, and exit the messages context. Idempotent."""
        if os.getpid() in self._by_process:
            member, relay = self._here()
            await self._run((relay or member).close())

    def count(self, what: str) -> None:
        """Increment a counter of the member. Thread-safe."""
        self._here()[0].count(what)

    def _here(self) -> tuple[TopicMember, Relay | None]:
        if (found := self._by_process.get(pid := os.getpid())) is not None:
            return found
        member = TopicMember(
            self._name,
            self._find,
            self._handle,
            self._missed,
            is_given=self._is_given,
            metadata=self._metadata,
            confirms=self._confirms,
        )
        relay = Relay(self._name, self._find, self._metadata) if is_forked() else None
        # without a lock, which another thread might hold at a fork
        return self._by_process.setdefault(pid, (member, relay))

    def _find(self) -> rapid.Cluster:
        found = self._finder()
        cluster = unwrap(found) if isinstance(found, blocking.Cluster) else found
        if not isinstance(cluster, rapid.Cluster):
            raise SettingsError("cluster", f"it returned {found!r}; expected a rapid.Cluster")
        return cluster

    async def _run[Result](self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        if environment().is_virtual:  # virtual time has no threads
            return await coroutine

        async def run() -> Result:
            try:
                return await coroutine
            finally:
                self._register_exit()

        # Use empty context variables: the topic must not inherit the caller's lease, or asgiref's state.
        return await asyncio.wrap_future(Context().run(submit, run(), _find_loop()))

    def _register_exit(self) -> None:
        """Register the exit hook again for a new member, so that it runs before that member's own hooks."""
        member, relay = self._here()
        if (current := (os.getpid(), relay or member.peers)) != self._at_exit:
            self._at_exit = current
            atexit.unregister(self._exit)
            if current[1] is not None:
                atexit.register(self._exit)
                Finalize(None, self._exit, exitpriority=0)  # a child of Celery's billiard skips atexit

    def _exit(self) -> None:
        if os.getpid() in self._by_process and os.getpid() in _loops:
            member, relay = self._here()
            with suppress(TimeoutError):
                closed = submit((relay or member).close(), _find_loop())
                wait_for_result(closed, _EXIT_TIMEOUT)

    async def _report(self, outcome: Outcome) -> None:
        self.count("messages_unconfirmed")
        if (now := clock()) < self._warned.get(outcome.has_listeners, -inf) + WARNING_INTERVAL:
            return
        self._warned[outcome.has_listeners] = now
        context = f"messages({self._name!r})"
        if outcome.has_listeners:
            log.report(
                logging.WARNING, "a message was not confirmed in time", block=context, peer=outcome.silent[0]
            )
        else:
            reason = f"no worker listens in {outcome.where}"
            log.report(logging.WARNING, "a message has reached nobody", block=context, reason=reason)
        if (written := flushed()) is not None:  # the process may end without flushing its log
            await asyncio.wait([asyncio.wrap_future(written)], timeout=FLUSH_TIMEOUT)


def _find_loop() -> asyncio.AbstractEventLoop:
    """Return the adapters' loop of this process, and start its thread at the first use."""
    if (pid := os.getpid()) not in _loops:
        loop = start_loop("rapid adapters")
        if _loops.setdefault(pid, loop) is not loop:
            loop.call_soon_threadsafe(loop.stop)
    return _loops[pid]


def _cluster_finder(
    directory: str | os.PathLike[str] | None, cluster: GivenCluster | None, options: dict[str, Any]
) -> Callable[[], AnyCluster]:
    """Validate an adapter's arguments now, and return a function that provides its member later."""
    known = inspect.signature(rapid.Cluster).parameters
    if unknown := [name for name in options if name not in known]:
        raise SettingsError(
            unknown[0], "neither this adapter nor rapid.Cluster has such an option; remove it"
        )
    if cluster is not None:
        if directory is not None or options:
            raise SettingsError(
                "cluster", "cannot be combined with a directory or options; pass those to the Cluster"
            )
        if isinstance(cluster, rapid.Cluster | blocking.Cluster):
            return lambda: cluster
        if not callable(cluster) or seems_async(cluster):
            raise SettingsError(
                "cluster", f"expected a rapid.Cluster, or a plain function that returns one, got {cluster!r}"
            )
        return cluster
    if (directory is None) == ("seeds" not in options):
        raise SettingsError(
            "directory", "give exactly one of: a directory (for the workers of one host), seeds, or cluster"
        )
    if isinstance(directory, str) and "://" in directory:
        raise SettingsError(
            "directory", "got a URL, but this adapter uses no broker; give a path such as /run/chat"
        )
    options = {"listen": "127.0.0.1:0", **options}
    if directory is not None:
        options["seeds"] = discovery.directory(directory)
    rapid.Cluster(**options)
    return lambda: rapid.Cluster(**options)
