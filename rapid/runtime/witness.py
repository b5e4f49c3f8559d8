"""Asks a witness for its list of replicas, again and again."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NoReturn

from rapid.errors import SettingsError
from rapid.overlay.member import Endpoint
from rapid.protocol.recovery.listing import DEFAULT_WAIT, LOOKUPS, SHORTEST_WAIT, wait_unit
from rapid.runtime.listed_names import ListedNames
from rapid.runtime.seeds import PROVIDER, CurrentProvider, Discovery, SeedProvider
from rapid.runtime.services.clock import clock
from rapid.settings import Settings

WITNESS = "the witness"
RETRY_PAUSES = (0.05, 0.1, 0.1)
"""The pauses before a look-up that has failed at once is repeated, as fractions of the interval."""
NAMED = 5
"""The most addresses that an error names."""


@dataclass(frozen=True)
class Witnessing:
    """A provider that lists all replicas; see :func:`rapid.discovery.witness`."""

    provide: SeedProvider
    wait: float | None = None

    async def __call__(self) -> Iterable[str | Endpoint]:
        return await self.provide()

    @property
    def is_current(self) -> bool:
        return isinstance(self.provide, CurrentProvider)

    def choose_wait(self, settings: Settings) -> float:
        """Return the seconds for which a voter must be unlisted. Raises :class:`SettingsError`."""
        unit = wait_unit(settings)
        if self.wait is None:
            return DEFAULT_WAIT * unit
        if self.wait < SHORTEST_WAIT * unit:
            raise SettingsError(
                "wait",
                f"{self.wait:g} s is too short for an unlisted member to end its lease; with these settings "
                f"give at least {SHORTEST_WAIT * unit:g} s",
            )
        return self.wait


class WitnessedDiscovery(Discovery):
    """Gives the node every answer of a witness, and as seeds the last one that had this member.

    So a process joins only once it is listed, and never gets work that it may not do.
    """

    def __init__(self, witness: Witnessing, wait: float, timeout: float, stats: Counter[str]) -> None:
        super().__init__(witness.provide, timeout, stats)
        self._names = ListedNames(timeout)
        self._interval = wait / LOOKUPS
        self._listed: list[Endpoint] = []
        self._problem: str | None = None
        self._has_answered = asyncio.Event()
        self._asking: asyncio.Task[NoReturn] | None = None

    def start(self, me: Endpoint, on_list: Callable[[Sequence[Endpoint], float], None]) -> None:
        """Call ``on_list(addresses, asked_at)`` after each look-up, until :meth:`close`."""
        self._asking = asyncio.get_running_loop().create_task(self._keep_asking(me, on_list))

    async def addresses(self, me: Endpoint) -> list[Endpoint]:
        await self._has_answered.wait()
        return self._listed

    def seed_errors(self) -> dict[str, str]:
        return super().seed_errors() | ({} if self._problem is None else {WITNESS: self._problem})

    def close(self) -> None:
        if self._asking is not None:
            self._asking.cancel()
        self._names.close()
        super().close()

    async def _keep_asking(
        self, me: Endpoint, on_list: Callable[[Sequence[Endpoint], float], None]
    ) -> NoReturn:
        found: list[Endpoint] = []
        while True:
            # each failure restarts the wait of a census, but an outage must not multiply the requests
            asked_at, pauses = clock(), RETRY_PAUSES if found else ()
            found = await self._look_up(me)
            for pause in pauses:
                if found or clock() > asked_at + self._interval / 3:
                    break
                await asyncio.sleep(pause * self._interval)
                found = await self._look_up(me)
            self._problem = None
            if me in found:
                self._listed = found
            elif found:
                some = ", ".join(map(str, found[:NAMED])) + ", ..." * (len(found) > NAMED)
                self._problem = f"it lists {some}, but not this member's address {me}"
            on_list(found, asked_at)
            self._has_answered.set()
            await asyncio.sleep(asked_at + self._interval - clock())

    async def _look_up(self, me: Endpoint) -> list[Endpoint]:
        """Return the listed addresses, or none if the look-up fails."""
        entries = await self._ask()
        if PROVIDER in self._errors:
            return []
        found = await self._names.expand(entries, me)
        errors = {str(name): why for name, why in self._names.errors.items()}
        for name, why in errors.items():
            self._report(name, why)
        self._errors = errors
        return found
