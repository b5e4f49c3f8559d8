"""The member of a Channels or Socket.IO adapter. It only sends, without a vote, until it has clients."""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple

import rapid
from rapid._features.messaging.context import Handler
from rapid._features.messaging.peer import CONFIRMED, UNCONFIRMED
from rapid._member.runtime.services import Services, services_of
from rapid._member.runtime.services.setup import DirectoryReader, Setup
from rapid.errors import BindError, StateError, WaitTimeout
from rapid.overlay.member import SKIPPED_KEY

CONFIRM_TIMEOUT = 2.0
"""Seconds that a send waits for the listeners to confirm the message."""
ANNOUNCE_TIMEOUT = 3.0
"""Seconds that a sender, after a missing confirmation, waits for the view that marks it as unconfirmed."""
_LOOK_INTERVAL = 0.25
"""Seconds between a sender's checks of the discovery directory, while it joins or has no quorum."""


class Outcome(NamedTuple):
    """The result of sending a message: whether there were listeners, and which did not confirm it."""

    has_listeners: bool
    silent: tuple[str, ...] = ()
    """The addresses of the listeners that have not confirmed it."""
    where: str = ""
    """Where this process has looked for listeners, if it has found none."""


class TopicMember:
    """Manages an adapter's messages context, and its member unless the application owns that.

    A *listener* receives messages. A *sender* is a non-voting member that only publishes. Use this object on
    a single event loop.

    Args:
        name: The name of the messages context.
        find: Returns a member. A sender replaces one that has not started with one of its own, unless
            ``is_given``.
        handle: Takes the messages of other members, after :meth:`open` with ``listens``.
        missed: As for :class:`rapid.messages`.
        is_given: Whether the application holds the member that ``find`` returns.
        metadata: The metadata of a sender.
        confirms: Whether :meth:`send` waits for the listeners.
    """

    def __init__(
        self,
        name: str,
        find: Callable[[], rapid.Cluster],
        handle: Handler | None = None,
        missed: Callable[[], object] | None = None,
        *,
        is_given: bool = False,
        metadata: dict[str, str] | None = None,
        confirms: bool = True,
    ) -> None:
        self.peers: rapid.messages | None = None
        """The messages context, while it is entered."""
        self.is_listening = False
        self._name = name
        self._find = find
        self._handle = handle
        self._missed = missed
        self._is_given = is_given
        self._metadata = metadata or {}
        self._confirms = confirms
        self._wants_to_listen = self._is_leaving = False
        self._services: Services | None = None
        self._sender: rapid.Cluster | None = None
        self._directory: DirectoryReader | None = None
        self._kept: rapid.Cluster | None = None
        self._started = AsyncExitStack()
        self._where = ""
        self._opening: asyncio.Task[None] | None = None
        self._holding: asyncio.Task[None] | None = None
        self._announced: asyncio.Task[None] | None = None
        self._sending: dict[asyncio.Task[Outcome], None] = {}

    async def open(self, *, listens: bool = False) -> None:
        """Enter the messages context, as a listener if ``listens``. A sender that finds no cluster does not.

        After a failure the next call tries again.
        """
        self._wants_to_listen |= listens
        if self._opening is not None and not self._opening.done():
            await self._await_opening(self._opening)  # one attempt serves all callers, and keeps their order
            if self.is_listening or not listens:
                return
        if self._opening is None or self._opening.done():
            if self.peers is not None and self.is_listening == self._wants_to_listen and not self._is_stale():
                return
            self._opening = asyncio.create_task(self._reopen())
        await self._await_opening(self._opening)

    async def send(self, payload: bytes) -> Outcome:
        """Publish a message. If ``confirms`` is set, wait until the listeners confirm it or a timeout passes.

        After a timeout, a sender marks itself as unconfirmed, so that listeners report a loss if it ends.
        """
        await self.open()
        if self.peers is None:
            return Outcome(has_listeners=False, where=self._where)
        if not self._confirms:
            self.peers.publish(payload)
            return Outcome(bool(self.peers.members), where=self._where)
        # a task, so that a cancelled caller cannot leave a loss unannounced
        task = asyncio.create_task(self._confirm(self.peers, self.peers._send(payload)))
        self._sending[task] = None
        task.add_done_callback(self._sending.pop)
        return await asyncio.shield(task)

    def count(self, what: str) -> None:
        """Increment a counter of the member, if the messages context is entered. Thread-safe."""
        if (services := self._services) is not None and self.peers is not None:
            services.count(what)

    async def close(self) -> None:
        """Send the pending messages, exit the context, and stop any member started here. Idempotent."""
        self._wants_to_listen = False
        if self._opening is not None and not self._opening.done():
            self._opening.cancel()
            await asyncio.wait([self._opening])
        await self._end()
        self._kept = None
        # Exit as if cancelled, which limits the leave to exit_timeout: a stopping server must not wait long.
        await self._started.__aexit__(asyncio.CancelledError, asyncio.CancelledError(), None)

    async def _await_opening(self, opening: asyncio.Task[None]) -> None:
        await asyncio.wait([opening])
        if opening.cancelled():
            raise StateError("it was closed while it joined the cluster")
        opening.result()

    def _is_stale(self) -> bool:
        """Return whether to replace the send-only member: it was removed, lost all workers, or votes."""
        if (sender := self._sender) is None:
            return False
        return not self._has_cluster(sender) or _votes(sender)

    async def _reopen(self) -> None:
        await self._end()
        entered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        holding = self._holding = asyncio.create_task(self._hold(entered, listens=self._wants_to_listen))
        while not entered.done():
            await asyncio.wait(
                [entered, holding], timeout=_LOOK_INTERVAL, return_when=asyncio.FIRST_COMPLETED
            )
            if holding.done():
                return holding.result()
            if not entered.done() and self._directory is not None and not await self._directory():
                return await self._end()  # the last worker has ended meanwhile
        return None

    async def _end(self) -> None:
        if self._sending:
            await asyncio.wait(list(self._sending))
        if (holding := self._holding) is not None and not holding.done():
            if not self._is_leaving:  # a second cancellation would cut the leave short
                holding.cancel()
            await asyncio.wait([holding])

    def _has_cluster(self, sender: rapid.Cluster) -> bool:
        if sender.me is None:
            return False
        return _votes(sender) or self._directory is None or self._directory.has_voter_of(sender.view)

    async def _hold(self, entered: asyncio.Future[None], *, listens: bool) -> None:
        async def handle(sender: rapid.Member, payload: bytes) -> None:
            # the adapters serve their own process directly
            if sender.endpoint != cluster.endpoint and self._handle is not None:
                result = self._handle(sender, payload)
                if inspect.isawaitable(result):
                    await result

        async with AsyncExitStack() as stack:
            stack.callback(self._reset)
            cluster = self._kept or self._find()
            found = services_of(cluster)
            if not (listens or found.has_started or self._is_given) and await self._has_others(found.setup):
                if (sender := await self._create_sender(found.setup)) is None:
                    return
                cluster = self._sender = sender
            self._where = self._where or "the cluster of this process"
            self._services = services_of(cluster)
            if not self._services.has_started:
                # Keep any member but a sender for when this process begins to listen: a member can start only
                # once.
                await (self._started if self._sender is None else stack).enter_async_context(cluster)
                self._kept = cluster if self._sender is None else None
            context = rapid.messages(cluster, self._name, handle if listens else None, missed=self._missed)
            self.peers, self.is_listening = await stack.enter_async_context(context), listens
            entered.set_result(None)
            try:
                await (asyncio.Future() if self._sender is None else self._await_staleness(cluster))
            finally:
                self.peers, self.is_listening, self._is_leaving = None, False, True
                if self._sender is not None and not self._has_cluster(cluster):
                    await cluster.close()  # no voter is left to agree on a leave

    async def _await_staleness(self, sender: rapid.Cluster) -> None:
        """Wait until the send-only member must stop: it was removed, has lost all workers, or has a vote.

        A sender must not keep a cluster alive after all workers have left. The last voter of a cluster hands
        its vote to any member, and the protocol lets none refuse it.
        """
        with suppress(StateError):  # the member has failed, and has logged why
            async for _ in sender.changes():
                # a message that is under way may still arrive after an eviction
                while not (_votes(sender) or (self._is_stale() and not self._sending)):
                    if sender.status.state is rapid.MemberState.HEALTHY:
                        break
                    await asyncio.sleep(_LOOK_INTERVAL)
                else:
                    return

    def _reset(self) -> None:
        if self._directory is not None:
            self._directory.close()
        self._services = self._sender = self._directory = self._announced = None
        self._is_leaving = False

    async def _has_others(self, setup: Setup) -> bool:
        """Return whether a cluster can exist without this member. It cannot if this member is its seed."""
        if not setup.has_seeds:
            return False
        if self._handle is None or setup.directory is not None or not setup.listen.port:
            return True
        with suppress(Exception):  # the member reports a provider that fails
            return (setup.advertise or setup.listen) not in await setup.list_seeds()
        return True

    async def _create_sender(self, like: Setup) -> rapid.Cluster | None:
        """Create a send-only member from the setup ``like``. Return None if the directory lists no worker."""
        self._where = "the cluster of the seeds"
        if like.directory is not None:
            self._where = str(like.directory)
            self._directory = like.read_directory()
            try:
                if not await self._directory():
                    return None
            except OSError as error:
                raise BindError(f"cannot read the directory {like.directory}: {error}") from error
        options = like.sender_options(has_joined=lambda: sender.status.view is not None)
        # the listeners must call `missed` at the crash of a sender that does not wait for them
        state = CONFIRMED if self._confirms else UNCONFIRMED
        sender: rapid.Cluster = rapid.Cluster(**options, metadata={**self._metadata, SKIPPED_KEY: state})
        return sender

    async def _confirm(self, peers: rapid.messages, number: int) -> Outcome:
        sender = self._sender
        node_id = sender and sender.node_id
        silent = await peers._confirm(number, CONFIRM_TIMEOUT)
        if silent and sender is not None:
            await self._announce(sender)
            # If the sender was suspended and has rejoined, its message can still arrive, so wait again.
            silent = await peers._confirm(number, CONFIRM_TIMEOUT * (sender.node_id != node_id), again=True)
        if sender is not None and self._announced and self._announced.done() and peers._is_confirmed():
            self._announced = None  # before the update, so that a later timeout announces itself again
            await self._update(sender, CONFIRMED)
        return Outcome(bool(peers.members), tuple(str(one.endpoint) for one in silent), self._where)

    async def _announce(self, sender: rapid.Cluster) -> None:
        """Note in a send-only member's metadata that listeners have not confirmed one of its messages.

        If that member then ends, the listeners call their ``missed`` callback.
        """
        if self._announced is None:  # once, so that only the first callers wait for a lost quorum
            self._announced = asyncio.create_task(self._update(sender, UNCONFIRMED))
        await asyncio.wait([self._announced])

    async def _update(self, sender: rapid.Cluster, state: str) -> None:
        with suppress(WaitTimeout, StateError):  # the member goes on asking, or has ended
            await sender.update(metadata={**self._metadata, SKIPPED_KEY: state}, timeout=ANNOUNCE_TIMEOUT)


def _votes(cluster: rapid.Cluster) -> bool:
    return (me := cluster.me) is not None and me.votes
