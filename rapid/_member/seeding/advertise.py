"""Finds the address that a member advertises with ``advertise="auto"``."""

import asyncio
import socket
import sys
from collections import Counter
from contextlib import closing, suppress
from ipaddress import ip_address

from rapid._base.log import log
from rapid._member.parsing import is_loopback
from rapid._member.seeding.own_host import (
    is_own_name,
    is_wildcard,
    list_interface_addresses,
    resolve_host,
)
from rapid._member.seeding.seeds import Discovery, SeedProvider, Witnessing, lookup_timeout
from rapid._member.transport.resolver import LookUp
from rapid.errors import BindError
from rapid.overlay.member import Endpoint, as_endpoint
from rapid.settings import Settings

AUTO = Endpoint("", 0)
"""The placeholder endpoint for ``advertise="auto"``. No valid address has an empty host."""
DETECTION_TIMEOUT = 25.0
"""The most seconds to wait for a seed to which this host has a route. It is below ``BIND_TIMEOUT``."""
_ANYWHERE = ("198.51.100.1", "2001:db8::1")
"""Addresses that are reserved for documentation, so that only a default route leads to them."""
_IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC = 72, 2  # of Linux


def as_advertised(value: object) -> Endpoint | None:
    """Parse the argument ``advertise``. Raises :class:`EndpointError`."""
    if isinstance(value, str) and value.strip().lower() == "auto":
        return AUTO
    return None if value is None else as_endpoint(value)


async def detect_address(
    bound: Endpoint, seeds: SeedProvider | None, settings: Settings, stopping: asyncio.Event
) -> Endpoint:
    """Return the local address that routes to the seeds, with the port of ``bound``.

    Seeds may appear late, as the DNS records of new pods do, so look-ups are repeated until ``stopping`` is
    set. Raises :class:`BindError` when there is no address that the seeds could reach.
    """
    if seeds is None:
        host, reason = await _detect_without_seeds(bound)
    else:
        host, reason = await _detect_by_seeds(bound, seeds, settings, stopping)
    found = Endpoint(host, bound.port)
    log.info("the advertised address was detected", local=str(found), reason=reason)
    return found


async def _detect_without_seeds(bound: Endpoint) -> tuple[str, str]:
    if not is_wildcard(bound.host):
        return bound.host, "the only address that the member listens on"
    name = socket.gethostname()
    if await _is_mapped_to_loopback(name):
        return _choose_interface(bound, name)
    hosts = [host for host in await resolve_host(name) if _source_for(host) == host and not is_loopback(host)]
    hosts = [host for host in hosts if (":" in host) == (":" in bound.host)] or hosts
    if len(hosts) != 1:
        raise _refusal(
            f"there are no seeds, and the host name {name} has {len(hosts)} addresses besides loopback",
            "give seeds, or the address to advertise",
        )
    return hosts[0], f"the address of the host name {name}"


async def _detect_by_seeds(
    bound: Endpoint, seeds: SeedProvider, settings: Settings, stopping: asyncio.Event
) -> tuple[str, str]:
    provider = seeds.provide if isinstance(seeds, Witnessing) else seeds
    discovery = Discovery(provider, lookup_timeout(settings), Counter(), as_written=True)
    timeout, problem = min(settings.join_timeout, DETECTION_TIMEOUT), "no seed was found"
    with closing(discovery), suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while not stopping.is_set():
                listed = await discovery.addresses(AUTO)
                if found := await _choose(bound, listed, discovery.look_up):
                    return found
                if listed and all([await _is_mapped_to_loopback(seed.host) for seed in listed]):
                    return _choose_interface(bound, listed[0].host)
                names = ", ".join(map(str, listed[:5]))
                unroutable = f"no seed resolves to an address with a route, other than loopback ({names})"
                problem = "; ".join(map(str, discovery.seed_errors().values())) or unroutable
                await asyncio.sleep(settings.join_attempt_timeout / 2)
    raise _refusal(
        f"{problem} (tried for {timeout:g} s)", "check the seeds, or give the address to advertise"
    )


async def _choose(bound: Endpoint, seeds: list[Endpoint], look_up: LookUp | None) -> tuple[str, str] | None:
    """Return the host to advertise and the reason, or None if none of these seeds has a usable route."""
    # a host's own name often resolves to loopback, so only localhost and loopback addresses count as local
    remote = [seed for seed in seeds if not is_loopback(seed.host)]
    for seed in remote or seeds:
        found = await resolve_host(seed.host, look_up)
        hosts = [host for host in found if not (remote and is_loopback(host))]
        for host in sorted(hosts, key=lambda host: (":" in host) != (":" in bound.host)):
            source = _source_for(host)
            if source is None or (remote and is_loopback(source)):
                continue
            if is_wildcard(bound.host):
                return source, f"the route to the seed {seed}"
            if remote and all(map(is_loopback, await resolve_host(bound.host))):
                raise _refusal(
                    f"the seed {seed} cannot reach the loopback address {bound}", "listen on 0.0.0.0 or [::]"
                )
            return bound.host, "the only address that the member listens on"
    return None


async def _is_mapped_to_loopback(name: str) -> bool:
    """Return whether ``name`` is this machine's own name, and resolves only to loopback addresses."""
    hosts = await resolve_host(name) if is_own_name(name) else []
    return bool(hosts) and all(map(is_loopback, hosts))


def _choose_interface(bound: Endpoint, name: str) -> tuple[str, str]:
    """Choose the host to advertise from the network interfaces, because ``name`` resolves to loopback.

    Returns the host and the reason for the choice.
    """
    if not is_wildcard(bound.host):
        return bound.host, "the only address that the member listens on"
    hosts = list_interface_addresses()
    if len(hosts) == 1:
        return hosts[0], f"the only network interface, since {name} resolves to loopback"
    for target in sorted(_ANYWHERE, key=lambda host: (":" in host) != (":" in bound.host)):
        if (source := _source_for(target)) is not None and not is_loopback(source):
            return source, f"the default route, since {name} resolves to loopback"
    raise _refusal(
        f"the host name {name} resolves to loopback, and without a default route the machine has {len(hosts)}"
        " addresses besides loopback",
        "give a seed on another host, or the address to advertise",
    )


def _source_for(host: str) -> str | None:
    """Return the local address of the route to a host, or None when there is no usable one."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            if sys.platform == "linux" and ":" in host:
                with suppress(OSError):  # by default it may choose a temporary address, which expires in days
                    probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
            probe.connect((host, 9))  # only selects a route: nothing is sent
            source = ip_address(probe.getsockname()[0])
    except OSError:
        return None
    if source.version == 6 and source.is_link_local:
        return None  # it needs a zone, which differs from host to host
    return str(getattr(source, "ipv4_mapped", None) or source)


def _refusal(problem: str, remedy: str) -> BindError:
    return BindError(f'cannot detect the address for advertise="auto": {problem}; {remedy}')
