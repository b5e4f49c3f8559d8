"""A client manager for python-socketio that needs no message queue. Needs the extra ``socketio``."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from typing import Any

import rapid
from rapid._base.arguments import require_bool
from rapid._base.callables import require_function
from rapid._base.concurrency.calling import attempt_apart
from rapid._base.concurrency.mailbox import Mailbox
from rapid._features.messaging.context import require_name
from rapid.errors import MissingExtraError, SettingsError
from rapid.integrations.topic import GivenCluster, Topic

try:
    from socketio.async_pubsub_manager import AsyncPubSubManager
except ModuleNotFoundError as missing:
    raise MissingExtraError(__name__, "socketio", missing.name) from missing

__all__ = ["RapidManager"]

_HANDED_OVER = 64
"""The most messages queued for the server. Others wait in the messages context, which reports overflow."""


class _Inbox:
    """Passes payloads from the event loop of the messages context to the server's. None marks a loss."""

    def __init__(self) -> None:
        self._server = Mailbox(asyncio.get_running_loop())
        self._mailbox: Mailbox | None = None
        self._queue: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._room = asyncio.Semaphore(_HANDED_OVER)

    async def put(self, payload: bytes | None) -> None:
        self._mailbox = self._mailbox or Mailbox(asyncio.get_running_loop())
        await self._room.acquire()
        if not self._server.post(self._queue.put_nowait, payload):  # the server has ended
            self._room.release()

    async def get(self) -> bytes | None:
        payload = await self._queue.get()
        assert self._mailbox is not None, "put() has run"
        self._mailbox.post(self._room.release)
        return payload


class RapidManager(AsyncPubSubManager):  # type: ignore[misc]  # python-socketio has no types
    """Connects the servers of several workers: ``AsyncServer(client_manager=RapidManager("/run/chat"))``.

    It replaces ``AsyncRedisManager``, with the guarantees of :class:`rapid.messages`. A worker joins at its
    first connection. Call :meth:`close` at the shutdown, as in ``ASGIApp(sio, on_shutdown=manager.close)``;
    otherwise the others see a crash.

    Any thread, event loop or forked child may ``emit``, which returns when the other servers have the event.
    A process without clients is a *sender*, as :class:`rapid.integrations.channels.RapidChannelLayer`
    describes.

    Rooms, acknowledgements and ``write_only=True`` work as with Redis, and each message goes to all workers.
    Clients must connect with ``transports: ["websocket"]``. The manager works with ``gunicorn --preload`` if
    you send nothing during import.

    Args:
        directory, cluster: As for ``RapidChannelLayer``, except that ``cluster`` cannot be a dotted path.
        channel: Servers with the same channel share their rooms.
        write_only: Whether this process only emits, as a script does.
        missed: A function without arguments, async or plain, that is called when the clients of this server
            may have missed events.
        logger, json: As for the other managers.
        confirm: Whether ``emit`` waits for the other workers, as for ``RapidChannelLayer``. With False, a
            crash can lose the event.
        options: Arguments of :class:`rapid.Cluster`, such as ``cluster_name``, or ``seeds`` and ``listen``
            for several hosts.

    Raises:
        SettingsError: An argument is not valid, or the server is not an ``AsyncServer``.
    """

    name = "rapid"
    """The name of this manager in python-socketio's log."""

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        *,
        cluster: GivenCluster | None = None,
        channel: str = "socketio",
        write_only: bool = False,
        missed: Callable[[], object] | None = None,
        logger: Any = None,
        json: Any = None,
        confirm: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(channel=channel, write_only=write_only, logger=logger, json=json)
        require_bool("write_only", write_only or False)
        require_name("channel", channel if isinstance(channel, str) else str(channel), "socketio:")
        if missed is not None:
            require_function("missed", missed, 0, "a function without arguments")
        self._missed = missed
        self._inbox: _Inbox | None = None
        """Created when the server starts to listen, at its first client."""
        handle = None if write_only else self._take
        self._topic = Topic(
            f"socketio:{channel}", handle, self._take, directory, cluster, options, confirm=confirm
        )

    @property
    def host_id(self) -> str:
        """Distinguishes this server's events from those of other servers, including forked workers."""
        return f"{self._host_id}-{os.getpid():x}"

    @host_id.setter
    def host_id(self, value: str) -> None:
        self._host_id = value

    async def start(self) -> None:
        """Join now, so that the first client or event need not wait for it. Idempotent."""
        await (self._topic.prepare() if self.write_only else self._topic.listen())

    async def close(self) -> None:
        """Send the remaining events, and leave. Idempotent."""
        await self._topic.close()

    def set_server(self, server: Any) -> None:
        """Called by the server. Refuses one that runs on threads."""
        if not server.is_asyncio_based():
            raise SettingsError(
                "client_manager", "RapidManager runs on the server's event loop; use socketio.AsyncServer"
            )
        super().set_server(server)

    async def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        """Called by the server. A client is accepted once the events of the other servers arrive here."""
        await self.start()
        return await super().pre_connect(eio_sid, namespace)

    async def _publish(self, data: dict[str, Any]) -> None:
        if data.get("callback") and not self.write_only:  # the acknowledgement comes back as a message
            await self._topic.listen()
        await self._topic.send(self.json.dumps(data).encode())

    async def _take(self, sender: rapid.Member | None = None, payload: bytes | None = None) -> None:
        if self._inbox is not None:
            await self._inbox.put(payload)

    async def _listen(self) -> AsyncIterator[str]:
        inbox = self._inbox = self._inbox or _Inbox()
        while True:
            if (payload := await inbox.get()) is not None:
                yield payload.decode()
            elif self._missed is not None:
                _, error = await attempt_apart(self._missed)
                if isinstance(error, asyncio.CancelledError):  # Socket.IO would stop listening
                    raise RuntimeError(f"{self._missed!r} was cancelled") from error
                if error is not None:
                    raise error
