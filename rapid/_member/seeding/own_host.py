"""The names and addresses of this machine, whose own name Debian and Ubuntu map to 127.0.1.1."""

import socket
import sys
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from rapid._member.parsing import is_loopback, parse_ip
from rapid._member.transport import resolver
from rapid._member.transport.free_port import is_free
from rapid._member.transport.resolver import LookUp, is_address
from rapid.overlay.member import Endpoint

_SIOCGIFFLAGS, _SIOCGIFADDR, _IFF_RUNNING = 0x8913, 0x8915, 0x40
"""Linux's requests for the flags and the IPv4 address of an interface, and the flag of a working link."""


class Listener:
    """A member's listening socket: the endpoint that it is ``bound`` to, and that host's IP addresses."""

    def __init__(self, bound: Endpoint, hosts: Sequence[str]) -> None:
        self.bound = bound
        self._hosts = hosts
        self.is_loopback = bool(hosts) and all(map(is_loopback, hosts))
        """Whether the socket listens only on loopback, so that no other host can connect."""

    @classmethod
    async def locate(cls, bound: Endpoint) -> Listener:
        return cls(bound, await resolve_host(bound.host))

    def recognise(self, seed: Endpoint, addresses: list[Endpoint], me: Endpoint) -> list[Endpoint]:
        """Return a seed's resolved addresses, with ``me`` in place of those that mean this member.

        This machine may resolve its own name to a loopback address, whereas other hosts reach this machine by
        that name. So a seed with that name and this member's port is this member.
        """
        if not is_own_name(seed.host):
            return addresses
        return list(dict.fromkeys(me if self._is_me(address, me) else address for address in addresses))

    def explain_loopback(self, seeds: Iterable[Endpoint]) -> str | None:
        """Return the problem and its remedy, if this socket is on loopback and a seed is on another host."""
        remote = (seed for seed in seeds if is_address(seed.host) and not is_local(seed.host))
        if not self.is_loopback or (seed := next(remote, None)) is None:
            return None
        host, port = self.bound
        why = "" if is_loopback(host) else f" ({host} resolves to {self._hosts[0]} here; see /etc/hosts)"
        return (
            f"it listens only on loopback{why}, so the seed {seed} cannot reach it at {self.bound}; listen on"
            f' this host\'s IP address, or on 0.0.0.0:{port} with advertise="auto"'
        )

    def _is_me(self, address: Endpoint, me: Endpoint) -> bool:
        if not is_loopback(address.host):
            return False
        if address.port == self.bound.port and (address.host in self._hosts or is_wildcard(self.bound.host)):
            return True
        return address.port == me.port and is_free(address)  # otherwise another member listens there


def is_own_name(host: str) -> bool:
    """Return whether a host may be this machine's short or full name. Only its address can confirm that."""
    if is_address(host) or is_loopback(host):
        return False
    return host.lower().partition(".")[0] == socket.gethostname().lower().partition(".")[0]


def is_wildcard(host: str) -> bool:
    """Return whether the host is ``0.0.0.0`` or ``::``, which cannot be dialled."""
    return (address := parse_ip(host)) is not None and address.is_unspecified


def is_local(host: str) -> bool:
    """Return whether the address belongs to this machine. With ``ip_nonlocal_bind``, any can be bound."""
    if is_loopback(host):
        return True
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as trial:
            trial.bind((host, 0))
            trial.connect((host, 9))  # sends nothing. IPv4 has no route from a foreign address
            bound = trial.getsockname()[0]
        with socket.socket(trial.family, socket.SOCK_DGRAM) as unbound:
            unbound.connect((host, 9))  # IPv6 has, but reaches each of its own addresses from that address
            return "." in bound or unbound.getsockname()[0] == bound
    except OSError:
        return False


def count_own_duplicates(seeds: Collection[Endpoint]) -> int:
    """Count the ports at which these seeds list this machine with both an IPv4 and an IPv6 address.

    Nothing shows the duplicates of other hosts. Without its own, a list has fewer than two entries for each
    host, so all hosts together are a majority of it.
    """
    ports = {seed.port for seed in seeds if ":" in seed.host and is_local(seed.host)}
    ipv4 = (seed for seed in seeds if seed.port in ports and is_address(seed.host) and ":" not in seed.host)
    return len({seed.port for seed in ipv4 if is_local(seed.host)})


async def resolve_host(host: str, look_up: LookUp | None = None) -> list[str]:
    """Return the addresses of a host, in the system's order; none if its name does not resolve."""
    if is_address(host):
        return [host]
    try:
        found = await (look_up or resolver.getaddrinfo)(host, 0)
        return list(dict.fromkeys(str(each[0]) for *_, each in found))
    except OSError, UnicodeError:
        return []


def list_interface_addresses() -> list[str]:
    """Return the IPv4 address of each connected interface besides loopback; none on systems but Linux."""
    found: list[str] = []
    if sys.platform == "linux":
        from fcntl import ioctl

        with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as handle:
            for _, name in socket.if_nameindex():
                request = name.encode().ljust(40, b"\0")
                with suppress(OSError):  # it has no address
                    flags = int.from_bytes(ioctl(handle, _SIOCGIFFLAGS, request)[16:18], sys.byteorder)
                    if flags & _IFF_RUNNING:
                        found.append(socket.inet_ntoa(ioctl(handle, _SIOCGIFADDR, request)[20:24]))
    return [host for host in found if not is_loopback(host)]
