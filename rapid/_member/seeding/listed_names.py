"""Resolves the host names in a witness's list to the addresses of replicas."""

import asyncio
from collections.abc import Iterable
from functools import partial

from rapid._member.parsing import normalize_address
from rapid._member.seeding.seeds import resolve
from rapid._member.transport.resolver import DENIALS, LookUp, explain_delay, explained, is_address
from rapid.overlay.member import Endpoint
from rapid.protocol.reasons import Reason


class ListedNames:
    """Resolves the names in each of a witness's lists anew, because a cached address proves nothing.

    A name that does not exist is left out. A name whose look-up fails stays in the list unresolved, so the
    replicas behind it do not count as gone. ``errors`` has the reasons for both.
    """

    def __init__(self, timeout: float, look_up: LookUp | None = None) -> None:
        self.errors: dict[Endpoint, Reason] = {}
        self._timeout, self._getaddrinfo = timeout, look_up
        self._running: dict[Endpoint, asyncio.Task[list[Endpoint]]] = {}
        self._failing: set[Endpoint] = set()
        self._nameless: dict[tuple[Endpoint, ...], list[Endpoint]] = {}
        """The result for this member's address and the last list, if they have no name to look up."""

    async def expand(self, entries: Iterable[Endpoint], me: Endpoint) -> list[Endpoint]:
        """Return the listed addresses in an order that all replicas share, or none if the look-up has failed.

        ``me`` replaces each spelling of this member's address.
        """
        key = (me, *entries)
        if (known := self._nameless.get(key)) is not None:
            return known.copy()
        own, listed = normalize_address(me), sorted(set(map(normalize_address, key[1:])))
        names = [one for one in dict.fromkeys((*listed, own)) if not is_address(one.host)]
        resolved = await self._resolve(names)
        mine = {own, *resolved.get(own, ())}
        # members that advertise names are dialled by name, as their certificates require
        keeps_names = own in names and own in listed
        found: list[Endpoint] = []
        for entry in listed:
            addresses = resolved.get(entry, []) if entry in names else [entry]
            found += [entry] if keeps_names and addresses else sorted(addresses)
        found = list(dict.fromkeys(me if one in mine else one for one in found))
        self._nameless = {} if names else {key: found}
        failed = [name for name in names if name not in resolved]
        # /etc/hosts knows a member's own name even while its host is cut off
        knows_only_itself = len(resolved) == 1 and not mine.isdisjoint(*resolved.values())
        if failed and (me not in found or knows_only_itself):
            return []
        return found + failed

    def close(self) -> None:
        """Cancel all look-ups. A thread that resolves a name ends by itself."""
        for task in self._running.values():
            task.cancel()

    async def _resolve(self, names: list[Endpoint]) -> dict[Endpoint, list[Endpoint]]:
        """Look up the names now, and return the addresses of those that are answered in time."""
        self.errors = {name: why for name, why in self.errors.items() if name in names}
        self._failing.intersection_update(names)
        # a thread that hangs cannot be ended: one for each name is enough
        tasks = {
            name: asyncio.create_task(self._look_up(name)) for name in names if name not in self._running
        }
        for name, task in tasks.items():
            self._running[name] = task
            task.add_done_callback(partial(self._running.pop, name))
        # waiting for a failing name each time would make this member's own listing lapse
        awaited = [task for name, task in tasks.items() if name not in self._failing] or tasks.values()
        if awaited:
            await asyncio.wait(awaited, timeout=self._timeout)
        for name, task in tasks.items():
            if not task.done() and name not in self._failing:
                self._failing.add(name)
                self.errors[name] = explain_delay(self._timeout)
        return {name: task.result() for name, task in tasks.items() if name not in self._failing}

    async def _look_up(self, name: Endpoint) -> list[Endpoint]:
        addresses: list[Endpoint] = []
        try:
            addresses = await resolve(name, self._getaddrinfo)
            self.errors.pop(name, None)
        except (OSError, UnicodeError) as error:  # the latter for a label that is empty or too long
            self.errors[name] = explained(error)
            if isinstance(error, OSError) and error.errno not in DENIALS:
                self._failing.add(name)
                return []
        self._failing.discard(name)
        return addresses
