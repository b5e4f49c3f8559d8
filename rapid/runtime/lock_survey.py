"""Asks the members which locks they hold and await. It needs no grantor."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

from rapid.errors import CallError
from rapid.views.lock_status import LockStatus

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint
    from rapid.transport.calls import Calls
    from rapid.views.view import View

PREFIX = "rapid.locks:"
"""The beginning of the name under which a block of locks offers its grantor."""


async def survey(calls: Calls, view: View, seconds: float) -> dict[Endpoint, tuple[LockStatus, ...] | None]:
    """Return the locks of each member that is in a block of locks; None without an answer in time."""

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
