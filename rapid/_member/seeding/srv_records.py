"""Looks up SRV records, and the addresses of their targets. Needs dnspython."""

import asyncio
import socket
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from dns.asyncresolver import Resolver
from dns.exception import DNSException
from dns.name import Name, NameTooLong, from_text, root
from dns.rdatatype import AAAA, A
from dns.resolver import NXDOMAIN, Answer, NoAnswer, NoNameservers

from rapid._base.log import log
from rapid._member.transport import resolver as system
from rapid.overlay.member import Endpoint

FIRST_WAIT = 4.0
"""Seconds for which the look-up of a new SRV target waits for the system's resolver before it accepts another
answer. A joiner waits 5 s for a name."""
GRACE = 0.5
"""Seconds for which a look-up waits for a second source, which may never answer."""
ATTEMPTS = 16
"""The most sockets that one query opens."""

type Addresses = list[tuple[Any, ...]]


@dataclass
class _Target:
    patience: float | None
    """Seconds to wait for the system's resolver; None once that has resolved the name."""
    carried: list[str] = field(default_factory=list)
    """The addresses that came with the SRV records."""
    overdue: set[asyncio.Task[Addresses]] = field(default_factory=set)
    """The system's look-ups that continue after the resolver's answer was used."""

    def on_system_done(self, done: asyncio.Task[Addresses]) -> None:
        self.overdue.discard(done)
        if not done.cancelled() and done.exception() is None:
            self.patience = None


class SrvRecords:
    """The SRV records of a name, as one resolver knows them."""

    def __init__(self, name: Name, resolver: Resolver) -> None:
        self._name, self.resolver = name, resolver
        self._portless: set[str] = set()
        """The targets with port 0 in the last answer, each of which is logged once."""
        self._targets: dict[str, _Target] = {}
        """The targets of the last answer."""

    async def list_targets(self) -> list[Endpoint]:
        """Return the targets by name, which is what certificates contain."""
        answer = await _resolve_srv(self.resolver, self._name)
        records = sorted(
            (record.priority, -record.weight, record.target.to_text(omit_final_dot=True), record.port)
            for record in answer
        )
        # a target of "." says that there is no such service
        found = [(target, port) for _, _, target, port in records if target != "."]
        portless = {target for target, port in found if not port}
        for target in sorted(portless - self._portless):
            log.warning("an SRV record with port 0 is skipped", seed=target)
        self._portless = portless
        targets = [Endpoint.checked(target, port) for target, port in found if port]
        hosts = [target.host.lower() for target in targets]
        self._targets = {host: self._targets.get(host) or _Target(FIRST_WAIT) for host in hosts}
        for target in self._targets.values():
            target.carried = []
        for extra in answer.response.additional:
            host = extra.name.to_text(omit_final_dot=True).lower()
            if extra.rdtype in (A, AAAA) and host in self._targets:
                self._targets[host].carried += [record.address for record in extra]
        return targets

    async def getaddrinfo(self, host: str, port: int) -> Addresses:
        """Resolve a name with the system's resolver. For an SRV target, fall back to DNS itself.

        The fallback uses the addresses in the SRV response, or else asks this object's resolver.
        """
        target = self._targets.get(host.lower().removesuffix("."))
        if target is None:
            return await system.getaddrinfo(host, port)
        if target.patience is not None:
            return await self._ask_both(target, host, port)
        try:
            return await system.getaddrinfo(host, port)
        except socket.gaierror as error:
            # after a passing failure, the resolver's addresses would replace those that work
            if error.errno in system.DENIALS:
                with suppress(OSError):
                    found = await asyncio.wait_for(self._ask_resolver(target, host, port), 2 * GRACE)
                    if found:
                        target.patience = GRACE
                        return found
            raise

    async def _ask_both(self, target: _Target, host: str, port: int) -> Addresses:
        """Ask both resolvers for a target's addresses, and prefer the system's answer if it is in time.

        If it comes late, it is preferred from the next look-up on.
        """
        if target.overdue and (found := await self._ask_resolver(target, host, port)):
            return found  # a thread that hangs cannot be ended: one for each name is enough
        by_system = asyncio.create_task(system.getaddrinfo(host, port))
        by_system.add_done_callback(target.on_system_done)
        by_resolver = asyncio.create_task(self._ask_resolver(target, host, port))
        try:
            await asyncio.wait([by_system], timeout=target.patience)
            await asyncio.wait([by_system, by_resolver], return_when=asyncio.FIRST_COMPLETED)
            if by_system.done() and by_system.exception() is None:
                return by_system.result()
            with suppress(OSError):
                if found := await by_resolver:
                    target.patience = target.patience and GRACE
                    return found
            try:
                return await by_system
            except socket.gaierror:
                by_resolver.result()  # a witness takes a name that does not exist for a replica that is gone
                raise
        finally:
            _discard(by_resolver)
            if not by_system.done():
                target.overdue.add(by_system)

    async def _ask_resolver(self, target: _Target, host: str, port: int) -> Addresses:
        addresses = target.carried or await _resolve_target(self.resolver, from_text(host))
        return [(0, socket.SOCK_STREAM, 0, "", (address, port)) for address in addresses]


async def _resolve_target(resolver: Resolver, name: Name) -> list[str]:
    """Return the addresses of a name, or none if it has none. Raises OSError if that is unknown."""
    queries = [asyncio.create_task(_query(resolver, name, kind)) for kind in ("A", "AAAA")]
    failure = None
    try:
        for query in asyncio.as_completed(queries):
            try:
                await query
            except NXDOMAIN:
                failure = None
            except NoAnswer:
                continue
            except DNSException as error:
                failure = error
                continue
            await asyncio.wait(queries, timeout=GRACE)  # some servers drop all queries of one kind
            break
        answers = [query.result() for query in queries if query.done() and query.exception() is None]
    finally:
        _discard(*queries)
    if failure is not None and not answers:
        raise socket.gaierror(socket.EAI_AGAIN, str(failure)) from failure
    return [record.address for answer in answers for record in answer]


async def _query(resolver: Resolver, name: Name, kind: str) -> Answer:
    """Ask the next name server after each ``timeout``, but accept any answer within the ``lifetime``.

    dnspython closes a query's socket when it retries, so it never hears a server that is slower than that.
    """
    if type(resolver) is not Resolver or not resolver.nameservers:  # a subclass may not bear copying
        return await resolver.resolve(name, kind, search=False)
    servers, attempts = list(resolver.nameservers), []
    try:
        for turn in count():
            patient, first = copy(resolver), turn % len(servers)
            patient.nameservers, patient.timeout = servers[first:] + servers[:first], resolver.lifetime
            attempts.append(asyncio.create_task(patient.resolve(name, kind, search=False)))
            pause = max(resolver.timeout, resolver.lifetime / ATTEMPTS)
            done, _ = await asyncio.wait(attempts, timeout=pause, return_when=asyncio.FIRST_COMPLETED)
            if done:
                break
        return min(done, key=lambda attempt: attempt.exception() is not None).result()
    finally:
        _discard(*attempts)


def _discard(*tasks: asyncio.Task[Any]) -> None:
    for task in tasks:
        task.cancel()
        task.add_done_callback(lambda done: done.cancelled() or done.exception())


async def _resolve_srv(resolver: Resolver, name: Name) -> Answer:
    """Try the name in each search domain, in the order of the C library.

    dnspython's own search stops at a domain that answers without SRV records, as one with a wildcard does.
    """
    candidates = [name.derelativize(root)]
    if not name.is_absolute():
        searched = []
        for domain in resolver.search or [resolver.domain]:
            with suppress(NameTooLong):
                searched.append(name.derelativize(domain))
        has_enough_dots = len(name) > (1 if resolver.ndots is None else resolver.ndots)
        candidates = candidates + searched if has_enough_dots else searched + candidates
    errors: dict[Name, Exception] = {}
    for candidate in dict.fromkeys(candidates):
        try:
            return await _query(resolver, candidate, "SRV")
        except (NXDOMAIN, NoAnswer, NoNameservers) as error:
            errors[candidate] = error
    raise errors[name.derelativize(root)]
