"""A block of messages that begins at its first use, for frameworks that have no place for ``async with``."""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

import rapid
from rapid import blocking, discovery
from rapid.errors import SettingsError, StateError
from rapid.integrations import AnyCluster
from rapid.messaging.block import Handler

GivenCluster = AnyCluster | Callable[[], AnyCluster]


class Topic:
    """Joins a cluster when it is first needed, and stays in a block until :meth:`close` or its loop's end.

    A member that it has started itself leaves then. Any other belongs to the application.
    """

    def __init__(
        self,
        name: str,
        handle: Handler | None,
        missed: Callable[[], object],
        directory: str | os.PathLike[str] | None,
        cluster: GivenCluster | None,
        options: dict[str, Any],
    ) -> None:
        self._name = name
        self._handle = handle
        self._missed = missed
        self._find = _cluster_finder(directory, cluster, options)
        self._task: asyncio.Task[None] | None = None
        self._entered: asyncio.Future[rapid.messages] | None = None
        self.peers: rapid.messages | None = None
        """The block, while it is entered."""

    async def open(self) -> rapid.messages:
        """Return the block, once it is entered. After a failure the next call tries again."""
        if self.peers is not None:
            return self.peers
        if self._task is None or self._entered is None or self._task.done():
            self._entered = asyncio.get_running_loop().create_future()
            self._task = asyncio.create_task(self._hold(self._entered))
        return await asyncio.shield(self._entered)

    async def close(self) -> None:
        """Send what was published, and end the block. Idempotent."""
        if self._task is not None and not self._task.done():
            self._task.cancel()
            await asyncio.wait([self._task])

    def count(self, what: str) -> None:
        """Increment a counter of the member. Thread-safe."""
        if (peers := self.peers) is not None:
            peers._cluster._count(what)

    async def _hold(self, entered: asyncio.Future[rapid.messages]) -> None:
        async def handle(sender: rapid.Member, payload: bytes) -> None:
            # the adapters serve their own process directly
            if sender.endpoint != cluster.endpoint and self._handle is not None:
                result = self._handle(sender, payload)
                if inspect.isawaitable(result):
                    await result

        try:
            async with AsyncExitStack() as stack:
                found = self._find()
                cluster = found._cluster if isinstance(found, blocking.Cluster) else found
                if not isinstance(cluster, rapid.Cluster):
                    raise SettingsError("cluster", f"it returned {found!r}; expected a rapid.Cluster")
                if not cluster._started:
                    await stack.enter_async_context(cluster)
                block = rapid.messages(cluster, self._name, self._handle and handle, missed=self._missed)
                self.peers = await stack.enter_async_context(block)
                entered.set_result(block)
                try:
                    await asyncio.Future()
                finally:
                    self.peers = None
        except BaseException as error:
            if entered.done():
                raise
            closed = StateError("it was closed while it joined the cluster")
            entered.set_exception(error if isinstance(error, Exception) else closed)
            entered.exception()  # the caller may have stopped waiting


def _cluster_finder(
    directory: str | os.PathLike[str] | None, cluster: GivenCluster | None, options: dict[str, Any]
) -> Callable[[], AnyCluster]:
    """Return the function that gives the member. Mistakes are refused now, and not at the first message."""
    known = inspect.signature(rapid.Cluster).parameters
    if unknown := [name for name in options if name not in known]:
        raise SettingsError(
            unknown[0], "neither this adapter nor rapid.Cluster has such an option; remove it"
        )
    if cluster is not None:
        if directory is not None or options:
            raise SettingsError("cluster", "it excludes a directory and options; give those to the Cluster")
        if isinstance(cluster, rapid.Cluster | blocking.Cluster):
            return lambda: cluster
        if not callable(cluster):
            raise SettingsError(
                "cluster", f"{cluster!r}; give a rapid.Cluster, or a function that returns one"
            )
        return cluster
    if (directory is None) == ("seeds" not in options):
        raise SettingsError(
            "directory", "give one of a directory for the workers of this host, seeds or cluster"
        )
    if isinstance(directory, str) and "://" in directory:
        raise SettingsError("directory", "it is a URL, and there is no broker; give a path such as /run/chat")
    options = {"listen": "127.0.0.1:0", **options}
    if "tls" not in options:
        options["tls"] = rapid.TLS.from_environment(required=False)
    if directory is not None:
        options["seeds"] = discovery.directory(directory)
    rapid.Cluster(**options)
    return lambda: rapid.Cluster(**options)
