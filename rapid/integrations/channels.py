"""A channel layer for Django Channels that needs no broker. Needs the extra ``channels``."""

import os
from collections.abc import Mapping
from math import inf
from typing import Any

import rapid
from rapid._base.arguments import require_whole
from rapid._base.log import log
from rapid._features.messaging.context import require_name
from rapid._member.process.clock import clock
from rapid._member.process.environment import environment
from rapid.durations import Duration, require_seconds
from rapid.errors import MissingExtraError, SettingsError
from rapid.integrations.channel_queues import GAP, Queues
from rapid.integrations.topic import GivenCluster, Topic
lazy from rapid.integrations.asgi.messages import Receive, Scope, Send

try:
    import msgpack
    from channels.exceptions import ChannelFull
    from channels.layers import BaseChannelLayer
    from django.utils.module_loading import import_string
except ModuleNotFoundError as missing:
    raise MissingExtraError(__name__, "channels", missing.name) from missing

__all__ = ["MISSED", "RapidChannelLayer"]

MISSED = "rapid.missed"
"""A channel in this group gets ``{"type": "rapid.missed"}`` whenever it may have missed messages."""
_WARNING_INTERVAL = 10.0


class RapidChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # Channels has no types
    """Connects the consumers of several workers, in place of channels_redis.

    A channel and its groups live in the process that has created it, and end with that process. Messages have
    the guarantees of :class:`rapid.messages`. Any thread, event loop or forked child may send. Sending
    returns when the other workers have the message.

    Named channels, which ``runworker`` reads, would have to store messages: they raise
    ``NotImplementedError``. ``ChannelFull`` is raised only for a channel of the sending process.

    The layer sends each message to all workers, and reports lost messages to the group ``rapid.missed``. It
    works with ``gunicorn --preload`` if you send nothing during import.

    **Senders.** A process that only sends, through this layer or through Socket.IO's ``RapidManager``, is a
    *sender*. It does not vote. It joins with its first message, and stays until it exits; both change the
    view. It has the metadata key ``rapid.sender``, and is never a seed, a leader or an owner. It leaves
    immediately if it inherits the last vote. A sender becomes a worker when it gets a client or a channel,
    runs the adapter's start-up code, or calls Socket.IO's ``emit`` with a callback. A ``write_only`` manager
    always stays a sender.

    - If a worker does not answer, the call waits 2 s, and logs ``a message was not confirmed in time``. Later
      calls do not wait for that worker until it answers again. A sender takes up to 3 s more to warn the
      workers that its exit may lose messages.
    - If no worker is running, the call returns immediately, and logs ``a message has reached nobody`` with
      the directory's path. It does not create the directory. This warning and the previous one are printed
      even if logging is not configured.
    - If the sender cannot join, for example without a quorum, the first call raises :class:`rapid.JoinError`
      after ``join_timeout``.
    - If a sender exits, is killed or is suspended, the workers remove it. They call ``missed`` only if its
      last message was not confirmed. A worker that starts meanwhile waits a few seconds for a suspended
      sender's removal. The sender rejoins when it resumes.
    - When the last worker exits, the senders leave. They join the next cluster with their next message.
    - If the directory is emptied, the workers recreate their files within about 5 s. Until then, a new sender
      finds no workers, or only those of a second cluster (see :class:`rapid.messages`).

    If a process forks after joining, the child sends through a helper process, which exits with the child.
    Such a child always waits for confirmation, and cannot serve clients.

    The adapter uses your ``Cluster`` as configured, including its vote, if you pass it as an object, if it
    has already started, or if it is its own seed.

    Args:
        directory: Where the workers of this host find each other; see :func:`rapid.discovery.directory`.
        cluster: An alternative to ``directory``: the application's member, a function that returns one, or
            the dotted path of either. If the member has not started, the layer starts it and makes it leave
            on closing.
        prefix: Layers with the same prefix share their groups.
        expiry: Seconds after which an unread message is dropped.
        group_expiry: Seconds after which a channel that nobody reads leaves its groups.
        capacity: The maximum number of unread messages of a channel.
        channel_capacity: Overrides of ``capacity``, keyed by glob patterns of channel names.
        confirm: Whether sending waits for the other workers, which takes a round trip. With False it only
            queues the message, so a crash or ``os._exit`` can lose it; the workers are then told that they
            may have missed messages.
        options: Arguments of :class:`rapid.Cluster`, such as ``cluster_name``, or ``seeds`` and ``listen``
            for several hosts.

    Raises:
        SettingsError: An argument is not valid.
    """

    extensions = ("groups", "flush")
    """The optional parts of Channels' specification that this layer supports."""

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        *,
        cluster: GivenCluster | str | None = None,
        prefix: str = "asgi",
        expiry: Duration = 60,
        group_expiry: Duration = 86400,
        capacity: int = 10_000,
        channel_capacity: dict[Any, int] | None = None,
        confirm: bool = True,
        **options: Any,
    ) -> None:
        require_whole("capacity", capacity, 1)
        require_name("prefix", str(prefix), "channels:")
        expiry, group_expiry = (
            _require_positive("expiry", expiry),
            _require_positive("group_expiry", group_expiry),
        )
        if not isinstance(channel_capacity or {}, Mapping):
            raise SettingsError(
                "channel_capacity", f"expected a dict of patterns and capacities, got {channel_capacity!r}"
            )
        for pattern, most in (channel_capacity or {}).items():
            require_whole(f"channel_capacity[{pattern!r}]", most, 0)
        super().__init__(expiry=expiry, capacity=capacity)
        self.channel_capacity = self.compile_capacities(channel_capacity or {})
        self.group_expiry = group_expiry
        given = import_string(cluster) if isinstance(cluster, str) else cluster
        self._topic = Topic(
            f"channels:{prefix}", self._take, self._report_gap, directory, given, options, confirm=confirm
        )
        self._homes: dict[int, tuple[str, Queues]] = {}
        """By process id: the token in the process's channel names, and its queues. A fork gets new ones."""
        self._warned = -inf

    async def new_channel(self, prefix: str = "specific") -> str:
        """Return the name of a new channel of this process."""
        await self._topic.listen()
        return f"{prefix}.{self._home()[0]}!{environment().random.getrandbits(64):016x}"

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Send a message to a channel of any process."""
        self._require_specific(channel)
        if not await self._route("send", channel, _pack(message)):
            raise ChannelFull(channel)

    async def receive(self, channel: str) -> Any:
        """Wait for the next message of a channel of this process."""
        self._require_specific(channel)
        if not self._is_here(channel):
            raise NotImplementedError(
                f"{channel!r} belongs to another process, and only that process can receive on it"
            )
        message = await self._queues.get(channel)
        return {"type": MISSED} if message == GAP else msgpack.unpackb(message, strict_map_key=False)

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel of any process to a group."""
        self.require_valid_group_name(group)
        self._require_specific(channel)
        await self._route("add", channel, group)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel from a group, if it is there."""
        self.require_valid_group_name(group)
        self._require_specific(channel)
        await self._route("discard", channel, group)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send a message to all channels of a group."""
        self.require_valid_group_name(group)
        packed = _pack(message)
        self._queues.put_group(group, packed)
        await self._topic.send(msgpack.packb(("group", group, packed)))

    async def flush(self) -> None:
        """Drop the messages and the groups of this process."""
        self._queues.clear()

    async def close(self) -> None:
        """Send the remaining messages, and leave. This also happens at program exit. Idempotent."""
        await self._topic.close()

    async def lifespan(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Join when the server starts and leave when it stops: route ``"lifespan"`` to this.

        Otherwise a server that ends by a signal looks like a crash to the other workers.
        """
        for stage, step in (("startup", self._topic.listen), ("shutdown", self.close)):
            await receive()
            try:
                await step()
            except rapid.RapidError as error:
                await send({"type": f"lifespan.{stage}.failed", "message": str(error)})
                return
            await send({"type": f"lifespan.{stage}.complete"})

    def _require_specific(self, channel: str) -> None:
        self.require_valid_channel_name(channel)
        if "!" not in channel:
            raise NotImplementedError(
                f"{channel!r} is a named channel, which is a queue, and this layer stores nothing: use a "
                "group, rapid.singleton or a task queue in place of runworker"
            )

    def _is_here(self, channel: str) -> bool:
        return channel.partition("!")[0].endswith(f".{self._home()[0]}")

    def _home(self) -> tuple[str, Queues]:
        if (pid := os.getpid()) not in self._homes:
            queues = Queues(self.get_capacity, self.expiry, self.group_expiry, MISSED, self._warn)
            self._homes.setdefault(pid, (f"{environment().random.getrandbits(64):016x}", queues))
        return self._homes[pid]

    @property
    def _queues(self) -> Queues:
        return self._home()[1]

    async def _route(self, action: str, channel: str, argument: Any) -> bool:
        """Apply an action in the process that owns the channel. Return False if a local channel is full."""
        if self._is_here(channel):
            await self._topic.listen()  # again, after a close
            return self._apply(action, channel, argument)
        # Publish instead of calling, to keep the order relative to this sender's group messages.
        await self._topic.send(msgpack.packb((action, channel, argument)))
        return True

    def _take(self, sender: rapid.Member, payload: bytes) -> None:
        action, name, argument = msgpack.unpackb(payload)
        if action == "group":
            self._queues.put_group(name, argument)
        elif self._is_here(name):
            self._apply(action, name, argument)

    def _apply(self, action: str, channel: str, argument: Any) -> bool:
        if action == "send":
            return self._queues.put(channel, argument)
        (self._queues.add if action == "add" else self._queues.discard)(argument, channel)
        return True

    def _report_gap(self) -> None:
        self._queues.put_group(MISSED, GAP)

    def _warn(self, reason: str) -> None:
        self._topic.count("channel_messages_dropped")
        if (now := clock()) > self._warned + _WARNING_INTERVAL:
            self._warned = now
            log.warning("a channel has lost a message", reason=reason)


def _require_positive(field: str, duration: Duration) -> float:
    if not (seconds := require_seconds(field, duration)) > 0:
        raise SettingsError(field, f"must be greater than 0, got {seconds} s")
    return seconds


def _pack(message: dict[str, Any]) -> bytes:
    if not isinstance(message, dict):
        raise TypeError(f"a message must be a dict, not {type(message).__name__}")
    packed: bytes = msgpack.packb(message)
    return packed
