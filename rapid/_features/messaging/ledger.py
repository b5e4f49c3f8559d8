"""Counts what a member has published under each name, for as long as that member runs.

A block that has ended cannot reveal that its last messages were lost. So listeners ask the ledger, which runs
on the library's thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from rapid._base.concurrency.originals import Lock
from rapid._features.messaging.backlog import Backlog
from rapid._features.messaging.batch import ALARMS, FINAL, Batch
from rapid._member.runtime.services.environment import environment
from rapid.errors import CallError, StateError
from rapid.overlay.member import Endpoint

if TYPE_CHECKING:
    from rapid._member.runtime.services import Services

LEDGER_SERVICE = "published"
"""Takes the service name of a block. Answers with an empty batch, or with nothing unless that has ended."""


@dataclass
class Account:
    """The messages of one name. Each block continues the numbers of the block before it."""

    origin: int
    backlog: Backlog
    is_open: bool = True
    listeners: dict[Endpoint, None] = field(default_factory=dict)
    """The listeners that have heard of the last block's end, and so await the member's farewell."""
    uninformed: dict[Endpoint, None] = field(default_factory=dict)
    """The listeners that lack messages of an ended block, and have not learned that. Both threads use it."""

    def owes_count(self, view: Container[Endpoint]) -> bool:
        """Return whether a listener of this view must still learn how many messages there were."""
        for listener in list(self.uninformed):
            if listener not in view:  # it has called missed for its eviction
                self.uninformed.pop(listener, None)
        return bool(self.uninformed)

    def encode(self, flags: int = 0) -> bytes:
        return Batch(self.origin, 0, 0, self.backlog.end, flags).encode()


class Ledger:
    """The accounts of one member. Thread-safe."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._accounts: dict[str, Account] = {}
        self._is_leaving = False
        self._lock = Lock()
        services.call(lambda: services.calls.serve(LEDGER_SERVICE, self._answer))
        services.before_leave(self._send_farewell)

    def open(self, service: str, queue_limit: int) -> Account:
        """Return the account of a new block. Raises :class:`StateError` when it has one, or is final."""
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
        """Tell the listeners that the counts are final. One that is not told calls ``missed`` in vain."""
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
        is_leaving = self._is_leaving  # first: until then another block may follow the account's
        account = self._accounts.get(service.decode(errors="replace"))
        if account is None or account.is_open:
            return b""
        if listener not in account.listeners and (view := self._services.view) is not None:
            # without those that are gone, which a long-lived member would collect
            account.listeners = {one: None for one in (*account.listeners, listener) if one in view}
        account.uninformed.pop(listener, None)
        # without a block it can raise no alarm, so its neighbours do that while the flag is missing
        flags = 0 if account.owes_count(self._services.view or ()) else ALARMS
        # a listener that enters during a slow leave is too late for the farewell
        return account.encode(flags | FINAL * is_leaving)
