"""The lock as its holder sees it."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from rapid.runtime.lease import Lease
from rapid.work.on_thread import Stop

if TYPE_CHECKING:
    from rapid.runtime.lease_client import LeaseClient
    from rapid.views.token import LockToken


class HeldLock(Lease):
    """A lock that this member holds. It is the :class:`Lease` on that lock, and invalid after the release."""

    def __init__(self, name: str, token: LockToken, until: Callable[[], float], client: LeaseClient) -> None:
        super().__init__(until, client)
        self._token = token
        self.name: str = name
        """The name of the lock."""
        self.stop: threading.Event = Stop(Lease(until, client))
        """Is set shortly before the lock is lost. Threads cannot be cancelled, and must watch it."""

    @property
    def token(self) -> LockToken:
        """The fencing token of this grant, which is greater than all earlier ones for the name."""
        return self._token
