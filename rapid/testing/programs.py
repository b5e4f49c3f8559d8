"""The programs that run on the hosts of a virtual network, and how each is stopped and restarted."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from signal import SIGTERM
from typing import Any, Protocol, override

from rapid.cluster import Cluster
from rapid.errors import JoinError, StateError
from rapid.overlay.member import Endpoint, as_endpoint
lazy from rapid.testing.engine.wires import VirtualHost

type App = Callable[[Cluster], Awaitable[object]]

BACKOFF = 1.0
"""Seconds before a supervised program tries again to join."""


class _Network(Protocol):
    """The part of ``VirtualHosts`` that its programs use."""

    _programs: dict[VirtualHost, Program]

    async def until(self, condition: Callable[[], bool], seconds: None, /) -> bool: ...
    def note(self, text: str, **fields: object) -> None: ...
    def spawn(self, member: str | Program, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]: ...
    async def _join(self, listen: str, options: dict[str, Any]) -> Cluster: ...
    def _check_task(self, task: asyncio.Task[Any]) -> None: ...
    def _is_running(self, host: VirtualHost) -> bool: ...
    def _host(self, member: Program) -> VirtualHost: ...
    def name(self, member: Program) -> str: ...


class Program:
    """Your program on one host, as :meth:`VirtualNetwork.launch` returns it. It can be a fault's target."""

    def __init__(self, network: _Network, address: str, main: Callable[[str], Awaitable[object]]) -> None:
        self._network, self._address, self._main = network, address, main
        self._task: asyncio.Task[Any] | None = None

    @property
    def endpoint(self) -> Endpoint:
        """The address on which its member must listen."""
        return as_endpoint(self._address)

    @override
    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._address})"

    @property
    def _is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    @property
    def _is_started(self) -> bool:
        """Whether the program's start-up is over, apart from the join of its member."""
        return True

    def _spawn(self, *, supervised: bool = False) -> None:
        """Start the program. If ``supervised``, restart it when it cannot join, as systemd would."""
        self._watch(self._run(supervised))

    async def _restart(self) -> Any:
        """Start the program again, wait for its start-up, and return the test's handle for it."""
        self._spawn()
        await self._network.until(lambda: self._is_started, None)
        return self

    async def _stop(self, handler: object) -> None:
        """Call the program's handler of SIGTERM, and wait for the program's end. This runs in its process."""
        try:
            if callable(handler):
                handler(SIGTERM, None)
        except SystemExit, KeyboardInterrupt:
            if self._task is not None:
                self._task.cancel()  # as asyncio.run() does
        if self._task is not None:
            await asyncio.wait([self._task])

    async def _run(self, supervised: bool) -> None:
        while True:
            try:
                await self._main(self._address)
            except JoinError as error:
                if not supervised:
                    raise
                self._network.note("could not join, and starts again", reason=str(error))
                await asyncio.sleep(BACKOFF)
            else:
                return

    def _watch(self, run: Coroutine[Any, Any, object]) -> None:
        self._task = self._network.spawn(self._address, run)
        self._task.add_done_callback(self._network._check_task)


class MemberProgram(Program):
    """A member that the network itself creates, with its ``app``."""

    def __init__(
        self, network: _Network, listen: str | Endpoint, app: App | None, options: dict[str, Any]
    ) -> None:
        super().__init__(network, str(listen), lambda _: self._restart())
        self.options = options
        self._is_joining = False
        self.cluster: Cluster | None = None
        self._app = app

    @property
    @override
    def _is_running(self) -> bool:
        """Whether the member is open or starting. The member stays open after its ``app`` returns."""
        if self.cluster is None:
            return self._is_joining or super()._is_running
        return self.cluster.status.state.is_live

    @property
    @override
    def _is_started(self) -> bool:
        return self.cluster is not None

    @override
    def _spawn(self, *, supervised: bool = False) -> None:
        self.cluster = None
        super()._spawn(supervised=supervised)

    async def start(self, seeds: object) -> Cluster:
        """Start the member, with these seeds unless it has its own, and then its ``app``."""
        self._is_joining, self.cluster = True, None
        try:
            cluster = await self._network._join(self._address, {"seeds": seeds, **self.options})
        finally:
            self._is_joining = False
        self.cluster = cluster
        if self._app is not None:
            self._watch(_call(self._app, cluster))
        return cluster

    @override
    async def _restart(self) -> Cluster:
        return await self.start(self._find_seeds)

    async def _find_seeds(self) -> list[str]:
        """Return the addresses of the running members, including this one, as a name service would.

        Voters come first, because the first seed founds the cluster when all members have restarted.
        """
        network = self._network
        peers = [one for host, one in network._programs.items() if one is self or network._is_running(host)]
        peers = [one for one in peers if not (isinstance(one, MemberProgram) and one.options.get("client"))]
        peers.sort(key=lambda one: not self._may_found(one))
        return [one._address for one in peers]

    def _may_found(self, other: Program) -> bool:
        if not isinstance(other, MemberProgram):
            return False
        is_ours = other.options.get("cluster_name", "") == self.options.get("cluster_name", "")
        return is_ours and bool(other.options.get("votes", True))

    @override
    async def _stop(self, handler: object) -> None:
        await super()._stop(handler)
        if self.cluster is not None:
            with suppress(StateError):  # the app has closed it
                await self.cluster.__aexit__(None, None, None)


async def _call(app: App, cluster: Cluster) -> None:
    await app(cluster)
