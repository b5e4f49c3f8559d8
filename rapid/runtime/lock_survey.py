"""Asks the members which locks they hold and await. It needs no grantor."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Protocol, cast

from rapid.errors import CallError
from rapid.views.lock_status import LockStatus

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint
    from rapid.runtime.lease_client import LeaseClient
    from rapid.transport.calls import Calls
    from rapid.views.view import View

PREFIX = "rapid.locks:"
"""The beginning of the name under which a block of locks offers its grantor."""


class LockBlock(Protocol):
    """A block of locks, as its member's status sees it. ``polled_at`` is when a grantor last reached it."""

    name: str
    polled_at: float

    def list_locks(self) -> list[LockStatus]: ...


def lock_blocks(lease: LeaseClient) -> list[LockBlock]:
    """Return the blocks of locks that a member has entered."""
    return [cast(LockBlock, block) for block in lease.blocks if hasattr(block, "list_locks")]


def find_grantor(view: View, block: str) -> Endpoint | None:
    """Return the member that grants the locks of a block in this view."""
    grantor = view.offering("singleton", PREFIX + block).leader(name=PREFIX + block)
    return None if grantor is None else grantor.endpoint


async def survey(calls: Calls, view: View, seconds: float) -> dict[Endpoint, tuple[LockStatus, ...] | None]:
    """Return the locks of each member that is in a block of locks; None without an answer in time."""
    import json  # every member loads this module, and few take part in surveys

    async def ask(at: Endpoint) -> tuple[LockStatus, ...] | None:
        try:
            answers = [await calls.request(at, f"list:{name}", b"", seconds) for name in blocks[at]]
        except CallError:
            return None
        return tuple(LockStatus(*row[:5]) for answer in answers for row in json.loads(answer))

    blocks = {
        at: names
        for at, offers in view.offers.items()
        if (names := [offer.name for offer in offers if offer.name.startswith(PREFIX)])
    }
    return dict(zip(blocks, await asyncio.gather(*map(ask, blocks)), strict=True))
