"""Polls a witness for its list of replicas."""

import asyncio
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from math import inf
from typing import NoReturn, override

from rapid._member.process.clock import clock
from rapid._member.seeding.listed_names import ListedNames
from rapid._member.seeding.seeds import (
    FAILED,
    PROVIDER,
    CurrentProvider,
    Discovery,
    Reuse,
    Witnessing,
)
from rapid.overlay.member import Endpoint
from rapid.protocol.clearance.listing import LOOKUPS, listing_validity
from rapid.protocol.clearance.siblings import SEARCH_VALIDITY, Sibling, SiblingSearch
from rapid.protocol.clearance.witness import NO_DETAILS, Details
from rapid.protocol.lease.drift import at_most
from rapid.protocol.reasons import Cause, Reason
from rapid.settings import Settings

WITNESS = "the witness"
RETRY_PAUSES = (0.05, 0.1, 0.1)
"""The pauses before the retries of a look-up that failed quickly, as fractions of the polling interval."""
NAMED = 5
"""The most addresses that an error names."""
LOOKUP_SHARE = 2 / 7
"""The fraction of the witness's ``wait`` that a look-up may take. A later answer would come too late to count
as part of an unbroken series of answers."""
SHORTEST_PAUSE = 1.0
"""Seconds between the look-ups of a process that is joining, or whose last listing by the witness is about to
expire."""
LONGEST_PAUSE = 10.0
"""The most seconds between two look-ups at a :class:`Platform`. Each second of this pause shortens the outage
of the platform that exclusive work survives."""
SEARCH = f"{PROVIDER}'s search for other releases"

type OnList = Callable[[Sequence[Endpoint], float, Details], bool]
"""Receives a witness's list, the start time of its look-up, and its details. Returns whether the witness
blocks the member's work."""


class Platform(ABC):
    """A seed provider, such as Kubernetes, that also describes its replicas. Its methods raise OSError."""

    searches: bool = True
    """Whether to call :meth:`find_siblings`."""

    @abstractmethod
    async def __call__(self) -> list[Endpoint]:
        """Return the listed addresses."""

    @abstractmethod
    async def describe(self, me: Endpoint, seconds: float) -> tuple[list[Endpoint], Details]:
        """Return the listed addresses, and the details for the replica at ``me``."""

    @abstractmethod
    async def find_siblings(self, me: Endpoint, seconds: float) -> list[Sibling]:
        """Return the addresses that the witness's list omits, but at which this service may also run."""


def find_platform(seeds: object) -> Platform | None:
    while isinstance(seeds, Witnessing | CurrentProvider):
        seeds = seeds.provide
    return seeds if isinstance(seeds, Platform) else None


class WitnessedDiscovery(Discovery):
    """Passes every list of a witness to the node. The seeds are the last list that included this member.

    So a process joins only once it is listed, and never gets work that it may not do.
    """

    def __init__(self, witness: Witnessing, settings: Settings, timeout: float, stats: Counter[str]) -> None:
        wait = witness.choose_wait(settings)
        self._validity = listing_validity(wait, settings)
        self._platform = find_platform(witness)
        super().__init__(witness.provide if self._platform is None else self._describe, timeout, stats)
        self._uses_late_records = False  # an old answer is no evidence
        self._shortest_timeout = timeout
        self._lapses_at = -inf
        # unlike a provider, a name cannot be asked again while its look-up hangs
        self._names = ListedNames(max(timeout, LOOKUP_SHARE * wait), self.look_up)
        self._wait = wait
        self._interval = min(wait / LOOKUPS, inf if self._platform is None else LONGEST_PAUSE)
        self._details = NO_DETAILS
        self._search = SiblingSearch(-inf, ()) if self._platform and self._platform.searches else None
        self._searching: asyncio.Task[None] | None = None
        self._search_error: Reason | None = None
        self._me: Endpoint
        self._listed: list[Endpoint] = []
        self._problem: Reason | None = None
        self._has_answered = asyncio.Event()
        self._asking: asyncio.Task[NoReturn] | None = None

    def start(self, me: Endpoint, on_list: OnList, has_joined: Callable[[], bool]) -> None:
        """Call ``on_list`` after each look-up, until :meth:`close`."""
        self._me = me
        self._asking = asyncio.get_running_loop().create_task(self._keep_asking(on_list, has_joined))

    @override
    async def addresses(self, me: Endpoint, reuse: Reuse | None = None) -> list[Endpoint]:
        await self._has_answered.wait()
        return self._listed

    @override
    def seed_errors(self) -> dict[str, Reason]:
        problems = {WITNESS: self._problem, SEARCH: self._search_error}
        return super().seed_errors() | {what: why for what, why in problems.items() if why is not None}

    @override
    def close(self) -> None:
        for task in filter(None, (self._asking, self._searching)):
            task.cancel()
        self._names.close()
        super().close()

    async def _keep_asking(self, on_list: OnList, has_joined: Callable[[], bool]) -> NoReturn:
        me, started_at, resumed_at = self._me, clock(), -inf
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
                if self._listed and clock() >= self._lapses_at:
                    resumed_at = asked_at
                self._listed, self._lapses_at = found, asked_at + at_most(self._validity)
            elif found:
                some = ", ".join(map(str, found[:NAMED])) + (", ..." if len(found) > NAMED else "")
                self._problem = Reason(f"it lists {some}, but not this member's address {me}", Cause.WITNESS)
            is_blocked = on_list(found, asked_at, self._details._replace(search=self._search))
            self._has_answered.set()
            if is_blocked and me in found and has_joined():
                self._begin_search()
            pause = inf
            if not has_joined():  # a platform lists a replica some time after its start
                pause = (asked_at - started_at) / 10
            elif asked_at < self._lapses_at:  # an outage may end in the last moment
                pause = (self._lapses_at - asked_at) / 2
            if is_blocked and self._search is not None:  # the search after a lapse takes a few rounds
                pause = min(pause, (asked_at - resumed_at) / 4)
            await asyncio.sleep(asked_at + min(max(pause, SHORTEST_PAUSE), self._interval) - clock())

    def _choose_timeout(self) -> float:
        """Return the timeout for reading the witness's list.

        It leaves time for a retry before the last list that included this member is too old to rely on.
        """
        left = self._lapses_at - clock()
        return min(LOOKUP_SHARE * self._wait, 2 * left / 3 if left > 0 else inf)

    async def _describe(self) -> list[Endpoint]:
        assert self._platform is not None, "only a platform has details"
        found, self._details = await self._platform.describe(self._me, self._choose_timeout())
        return found

    def _begin_search(self) -> None:
        """Search for unlisted replicas of this service, in a task that does not delay the look-ups."""
        if self._platform and self._platform.searches and (self._searching is None or self._searching.done()):
            self._searching = asyncio.get_running_loop().create_task(self._search_once(self._platform))

    async def _search_once(self, platform: Platform) -> None:
        began = clock()
        try:
            found = await platform.find_siblings(self._me, LOOKUP_SHARE * self._wait)
            self._search, self._search_error = SiblingSearch(began, found), None
        except Exception as error:
            self._stats[FAILED] += 1
            self._search_error = Reason(f"{type(error).__name__}: {error}", Cause.LOOKUP)
            return
        await asyncio.sleep(began + SEARCH_VALIDITY * self._wait / 2 - clock())

    async def _look_up(self, me: Endpoint) -> list[Endpoint]:
        """Return the listed addresses, or none if the look-up fails."""
        self._details, self._timeout = NO_DETAILS, max(self._shortest_timeout, self._choose_timeout())
        entries = await self._ask()
        if PROVIDER in self._errors:
            return []
        found = await self._names.expand(entries, me)
        errors = {str(name): why for name, why in self._names.errors.items()}
        for name, why in errors.items():
            self._report(name, why)
        self._errors = {name: self._errors[name] for name in errors}
        return found
