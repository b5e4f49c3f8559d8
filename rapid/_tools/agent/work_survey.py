"""Queries which exclusive work each member runs, and shares the result among the admin endpoint's clients."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import asdict
from typing import Any

from rapid._base.concurrency.originals import RLock
from rapid._member.runtime.services.survey import LOCKS_PREFIX
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint
from rapid.protocol.lease.offers import Offer
from rapid.views.view import View
from rapid.views.work_status import WorkStatus

REUSED = 1.0
"""Seconds for which a survey's result is cached, unless the view changes."""
ABANDONED = 100
"""The maximum number of remembered contexts that no member offers any more. The latest are kept."""

type Survey = Callable[[str], Awaitable[Mapping[Endpoint, tuple[WorkStatus, ...] | None]]]


class Workers:
    """Remembers the contexts that no member offers any more, which a view does not list. Thread-safe."""

    def __init__(self) -> None:
        self.view: View | None = None
        self._lock = RLock()
        self._offered: dict[tuple[str, str], Endpoint] = {}
        self._abandoned = BoundedDict[tuple[str, str], dict[str, Any]](ABANDONED)

    @property
    def abandoned(self) -> list[dict[str, Any]]:
        """The contexts that no member offers any more, each with its last member and the time of the loss."""
        with self._lock:
            now, rows = time.time(), [self._abandoned[key] for key in sorted(self._abandoned)]
            return [row | {"age": round(now - row["t"])} for row in rows]

    def follow(self, view: View) -> None:
        """Record the offers of the next view, and mark the contexts that have lost their last member."""
        with self._lock:
            self.view, before, self._offered = view, self._offered, {}
            for endpoint, offers in view.offers.items():
                self.add(endpoint, offers)
            for (kind, name), endpoint in before.items():
                if (kind, name) not in self._offered:
                    context = {"kind": kind, "name": name, "endpoint": str(endpoint), "t": time.time()}
                    self._abandoned[kind, name] = context

    def add(self, endpoint: Endpoint, contexts: Iterable[Offer | WorkStatus]) -> None:
        """Record that a member has entered these contexts."""
        with self._lock:
            for context in contexts:
                if context.kind == "locks" or context.name.startswith(LOCKS_PREFIX):
                    continue  # nobody waits for a lock once no member has the context
                self._offered[context.kind, context.name] = endpoint
                self._abandoned.pop((context.kind, context.name), None)


class WorkSurvey:
    """Queries the members' work one survey at a time and caches it, so that more clients add no requests."""

    def __init__(self, survey: Survey, workers: Workers) -> None:
        self._workers = workers
        self._survey = survey
        self._lock = asyncio.Lock()
        self._view: View | None = None
        self._search = ""
        self._expires = 0.0
        self._answer: dict[str, Any] = {}

    async def read(self, view: View, search: str = "") -> dict[str, Any]:
        """Return the status of each member's contexts, by address; None for a member that did not answer."""
        clock = asyncio.get_running_loop().time
        async with self._lock:
            if view is not self._view or search != self._search or clock() >= self._expires:
                found = await self._survey(search)
                self._answer = {
                    str(endpoint): None if contexts is None else [asdict(context) for context in contexts]
                    for endpoint, contexts in found.items()
                }
                if view is self._workers.view:  # an older answer would revive work that has gone since
                    for endpoint, contexts in found.items():
                        self._workers.add(endpoint, contexts or ())
                self._view, self._search, self._expires = view, search, clock() + REUSED
            return self._answer
