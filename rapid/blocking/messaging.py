"""The context manager ``rapid.blocking.messages``."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Self

from rapid._base.callables import require_function
from rapid._base.concurrency.waiting import Event
from rapid._base.values import named_in
from rapid.blocking.member import Cluster, unwrap
from rapid.blocking.work import ThreadContext, on_thread
from rapid.durations import Duration
from rapid.errors import CallError
from rapid.overlay.member import Endpoint, Member
lazy from rapid._features.messaging import context


@named_in("rapid.blocking")
class messages:  # noqa: N801 - it reads like a function: with blocking.messages(...)
    """Exchange messages with other members: ``with blocking.messages(cluster, "cache", handle) as peers:``.

    This is :class:`rapid.messages` for threads, with the same arguments and guarantees. ``handle`` and
    ``missed`` are plain functions. Each call runs on its own thread, so protect shared state with a lock. One
    sender's published messages are handled one after the other, and may share a thread.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        handle: Callable[[Member, bytes], bytes | None] | None = None,
        *,
        missed: Callable[[], object] | None = None,
        queue_limit: int = 64 * 1024 * 1024,
    ) -> None:
        member, self._has_entered = unwrap(cluster), Event()
        handler, on_loss = self._wrap("handle", handle, 2), self._wrap("missed", missed, 0)
        self._messages = context.messages(member, name, handler, missed=on_loss, queue_limit=queue_limit)
        self._context = ThreadContext(member, self._messages)

    def _wrap(self, field: str, function: Callable[..., object] | None, count: int) -> Any:
        """Return an async function that calls ``function`` on a thread, once ``with`` has bound its name."""
        if function is None:
            return None
        require_function(field, function, count, "a plain function")  # the async context sees only a wrapper
        on_thread(field, function)  # refuses an async function
        return on_thread(field, partial(self._call_after_entry, function), stops=False)

    def _call_after_entry(self, function: Callable[..., object], *arguments: object) -> object:
        self._has_entered.wait()
        return function(*arguments)

    def __enter__(self) -> Self:
        try:
            self._context.__enter__()
            return self
        finally:
            self._has_entered.set()

    def __exit__(self, *exception: Any) -> None:
        """Send what was published, and wait for the handlers. Nothing happens in a forked child."""
        self._context.__exit__(*exception)

    @property
    def members(self) -> tuple[Member, ...]:
        """As :attr:`rapid.messages.members`; it never blocks."""
        return self._messages.members

    def publish(self, payload: bytes) -> None:
        """As :meth:`rapid.messages.publish`; it never blocks."""
        self._messages.publish(payload)

    def flush(self, timeout: Duration | None = 10.0) -> None:
        """As :meth:`rapid.messages.flush`."""
        self._context._call(lambda: self._messages.flush(timeout))

    def call(self, member: Member | Endpoint | str, payload: bytes, timeout: Duration | None = 10.0) -> bytes:
        """As :meth:`rapid.messages.call`."""
        return self._context._call(lambda: self._messages.call(member, payload, timeout))

    def gather(
        self, payload: bytes, timeout: Duration | None = 10.0, *, members: Iterable[Member] | None = None
    ) -> dict[Member, bytes | CallError]:
        """As :meth:`rapid.messages.gather`."""
        return self._context._call(lambda: self._messages.gather(payload, timeout, members=members))
