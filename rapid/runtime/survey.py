"""Asks the members which work they do, for pages and tables."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import asdict, fields
from typing import TYPE_CHECKING, Any

from rapid.errors import CallError
from rapid.views.work_status import WorkStatus

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint
    from rapid.transport.calls import Calls

SERVICE = "survey"
AT_ONCE = 32
"""Members that are asked at the same time."""


def serve_survey(calls: Calls, statuses: Callable[[], list[WorkStatus]]) -> None:
    """Answer surveys on the running loop. On the library's loop, a hung application is reported too."""
    import json  # every member loads this module, and few take part in surveys

    async def answer(sender: Endpoint, payload: bytes) -> bytes:
        return json.dumps([asdict(status) for status in statuses()]).encode()

    calls.serve(SERVICE, answer)


async def survey(
    calls: Calls, members: Iterable[Endpoint], seconds: float
) -> dict[Endpoint, tuple[WorkStatus, ...] | None]:
    """Return the blocks of each member; None for a member that gives no valid answer in time."""
    import json

    found: dict[Endpoint, tuple[WorkStatus, ...] | None] = dict.fromkeys(members)
    loop, waiting = asyncio.get_running_loop(), iter(tuple(found))
    deadline = loop.time() + seconds

    async def ask() -> None:
        for endpoint in waiting:
            try:
                answer = await calls.request(endpoint, SERVICE, b"", deadline - loop.time())
                found[endpoint] = tuple(map(_read_status, json.loads(answer)))
            except (CallError, ValueError, TypeError, KeyError):
                continue

    await asyncio.gather(*(ask() for _ in range(min(AT_ONCE, len(found)))))
    return found


def _read_status(row: dict[str, Any]) -> WorkStatus:
    """Return the status in an answer, without the fields that a later version has added."""
    row["sample"] = tuple(row["sample"])
    return WorkStatus(**{field.name: row[field.name] for field in fields(WorkStatus)})
