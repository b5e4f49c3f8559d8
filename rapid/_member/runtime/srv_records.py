"""Looks up SRV records, and the addresses of their targets. Needs dnspython."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Any

from dns.asyncresolver import Resolver
from dns.exception import DNSException
from dns.name import Name, NameTooLong, from_text, root
from dns.rdatatype import AAAA, A
from dns.resolver import NXDOMAIN, Answer, NoAnswer, NoNameservers

from rapid._member.transport import resolver as system
from rapid.overlay.member import Endpoint


class SrvRecords:
    """The SRV records of a name, as one resolver knows them."""

    def __init__(self, name: Name, resolver: Resolver) -> None:
        self._name, self._resolver = name, resolver
        self._targets: dict[str, list[str]] = {}
        """The targets of the last answer, with the addresses that it carried."""

    async def list_targets(self) -> list[Endpoint]:
        """Return the targets by name, which is what certificates contain."""
        answer = await _resolve_srv(self._resolver, self._name)
        records = sorted(
            (record.priority, -record.weight, record.target.to_text(omit_final_dot=True), record.port)
            for record in answer
        )
        # a target of "." says that there is no such service
        targets = [Endpoint.checked(target, port) for _, _, target, port in records if target != "."]
        self._targets = {target.host.lower(): [] for target in targets}
        for extra in answer.response.additional:
            host = extra.name.to_text(omit_final_dot=True).lower()
            if extra.rdtype in (A, AAAA) and host in self._targets:
                self._targets[host] += [record.address for record in extra]
        return targets

    async def getaddrinfo(self, host: str, port: int) -> list[tuple[Any, ...]]:
        """Resolve a target by the last answer or the resolver, and all else by the system."""
        addresses, failure = self._targets.get(host.lower().removesuffix(".")), None
        if addresses == []:
            addresses, failure = await _resolve_target(self._resolver, from_text(host))
        if addresses:
            return [(0, socket.SOCK_STREAM, 0, "", (address, port)) for address in addresses]
        try:
            return await system.getaddrinfo(host, port)
        except socket.gaierror:
            if failure is None:
                raise
            # a witness takes a name that does not exist for a replica that is gone
            raise socket.gaierror(socket.EAI_AGAIN, str(failure)) from failure


async def _resolve_target(resolver: Resolver, name: Name) -> tuple[list[str], DNSException | None]:
    """Return the addresses of a name, and the error of a query that got no answer."""
    failures: list[DNSException] = []

    async def ask(kind: str) -> list[str]:
        try:
            return [record.address for record in await resolver.resolve(name, kind, search=False)]
        except (NXDOMAIN, NoAnswer):
            pass
        except DNSException as error:
            failures.append(error)
        return []

    ipv4, ipv6 = await asyncio.gather(ask("A"), ask("AAAA"))
    return ipv4 + ipv6, next(iter(failures), None)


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
    errors: list[Exception] = []
    for candidate in dict.fromkeys(candidates):
        try:
            return await resolver.resolve(candidate, "SRV", search=False)
        except (NXDOMAIN, NoAnswer, NoNameservers) as error:
            errors.append(error)
    raise errors[list(dict.fromkeys(candidates)).index(name.derelativize(root))]
