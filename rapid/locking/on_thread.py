"""Holds a lock on a thread without an event loop."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from rapid.durations import Duration
from rapid.runtime.no_loop import require_no_loop

if TYPE_CHECKING:
    from rapid.locking.held import HeldLock
    from rapid.locking.service import Service


@contextmanager
def hold_on_thread(
    service: Service, name: str, timeout: Duration | None, limit: int, *, optional: bool = False
) -> Iterator[HeldLock | None]:
    require_no_loop()
    changed = threading.Event()
    claim = service.claim(name, timeout, limit, changed.set)
    try:
        service.claims.add(claim)
        changed.wait(min(claim.timeout, threading.TIMEOUT_MAX))
        with service.claims.use(claim, optional=optional) as held:
            yield held
    finally:
        if service.cluster._is_mine:
            changed.clear()
            changed.wait(service.claims.release(claim))
