"""Counts what a member has published under each name, for as long as that member runs.

A context that has ended cannot reveal that its last messages were lost. So listeners ask the ledger, which
runs on the library's thread.
"""

import asyncio
from collections.abc import Container
from contextlib import suppress
from dataclasses import dataclass, field

from rapid._base.concurrency.originals import Lock
from rapid._features.messaging.backlog import Backlog
from rapid._features.messaging.batch import ALARMS, FINAL, Batch
from rapid._member.process.environment import environment
from rapid.errors import CallError, StateError
from rapid.overlay.member import Endpoint
lazy from rapid._member.runtime.services import Services

LEDGER_SERVICE = "published"
"""The service that tells how many messages a member has published.

The request is a topic's service name. The response is a batch without messages if the member has exited a
context of that topic, and otherwise empty.
"""


@dataclass
class Account:
    """One member's outgoing messages on one topic. Each context continues its predecessor's numbering."""

    origin: int
    backlog: Backlog
    is_open: bool = True
    listeners: dict[Endpoint, None] = field(default_factory=dict)
    """The listeners that know of the last context's exit, and are to be told when the member leaves."""
    uninformed: dict[Endpoint, None] = field(default_factory=dict)
    """The listeners that have missed messages of an exited context, and do not know. Used by both threads."""

    def owes_count(self, view: Container[Endpoint]) -> bool:
        """Return whether a listener in the view has yet to learn that it missed messages."""
        for listener in list(self.uninformed):
            if listener not in view:  # it has called missed for its eviction
                self.uninformed.pop(listener, None)
        return bool(self.uninformed)

    def encode(self, flags: int = 0) -> bytes:
        return Batch(self.origin, 0, 0, self.backlog.end, flags).encode()


class Ledger:
    """Counts one member's published messages on each topic, even after the contexts exit. Thread-safe."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._accounts: dict[str, Account] = {}
        self._is_leaving = False
        self._lock = Lock()
        services.call(lambda: services.calls.serve(LEDGER_SERVICE, self._answer))
        services.before_leave(self._send_farewell)

    def open(self, service: str, queue_limit: int) -> Account:
        """Start counting a new context's messages on a topic, and return the record that holds the count.

        Raises StateError if the member already has a context for this topic, or is leaving.
        """
        with self._lock:
            if self._is_leaving:
                raise StateError("the member is leaving")
            if (last := self._accounts.get(service)) is None:
                account = Account(environment().random.getrandbits(64), Backlog(queue_limit))
            elif last.is_open:
                raise StateError(
                    "this member is already in a rapid.messages context with this name; share that context"
                )
            else:
                account = Account(last.origin, Backlog(queue_limit, last.backlog.end))
                account.uninformed = last.uninformed
            self._accounts[service] = account
            return account

    async def _send_farewell(self) -> None:
        """Before leaving, send the listeners the final message counts, so they report no false loss."""
        with self._lock:
            self._is_leaving = True
            ended = {service: account for service, account in self._accounts.items() if not account.is_open}

        async def tell(listener: Endpoint, service: str, batch: bytes) -> None:
            # without a timeout, which would make a listener with a busy event loop refuse the farewell
            with suppress(CallError):
                await self._services.calls.request(listener, service, batch)

        await asyncio.gather(
            *(
                tell(listener, service, account.encode(FINAL))
                for service, account in ended.items()
                for listener in account.listeners
            )
        )

    async def _answer(self, listener: Endpoint, service: bytes) -> bytes:
        is_leaving = self._is_leaving  # read first: until it is set, another context may be entered
        account = self._accounts.get(service.decode(errors="replace"))
        if account is None or account.is_open:
            return b""
        if listener not in account.listeners and (view := self._services.view) is not None:
            # without those that are gone, which a long-lived member would collect
            account.listeners = {one: None for one in (*account.listeners, listener) if one in view}
        account.uninformed.pop(listener, None)
        # without a context this member can raise no alarm; its neighbours do while the flag is missing
        flags = 0 if account.owes_count(self._services.view or ()) else ALARMS
        # a listener that enters during a slow leave is too late for the farewell
        return account.encode(flags | FINAL * is_leaving)
