"""Finds out why an address cannot be bound, before gRPC tries it."""

import errno
import socket
import sys
from contextlib import suppress
from ipaddress import ip_address
from logging import WARNING
from typing import Any

from rapid._base.log import log
from rapid._member.transport.resolver import getaddrinfo
from rapid._member.transport.tcp_check import tcp_listens
from rapid.errors import BindError
from rapid.overlay.member import Endpoint

IN_USE = (errno.EADDRINUSE, errno.EACCES)
"""The errors of an address that is in use. EACCES is for Windows; elsewhere it concerns privileged ports."""


async def try_bind(listen: Endpoint) -> list[str]:
    """Bind the address and free it again, because gRPC prints the reason of a failure only on standard error.

    Return the host's IP addresses. At least one of them must belong to this machine, and none may be in use:
    gRPC accepts any that it can bind, and peers would reach another process at the others.
    """
    try:
        try:
            # an address is parsed without a thread; and as bytes it also needs no Unicode tables
            host = listen.host.encode() if listen.host.isascii() else listen.host
            found = socket.getaddrinfo(
                host, listen.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
            )
        except socket.gaierror:
            found = await getaddrinfo(*listen)
        problems = [problem for at in found if (problem := _bind_error(*at)) is not None]
        in_use = [problem for problem in problems if problem.errno in IN_USE]
        if in_use or len(problems) == len(found):
            raise (in_use or problems)[0]
    except (OSError, UnicodeError) as error:
        raise BindError(f"cannot listen on {listen}: {explain_failure(error)}") from error
    addresses = [str(at[4][0]) for at in found]
    if sys.platform == "darwin" and listen.port:
        await _warn_if_shared(listen, addresses)
    return addresses


async def _warn_if_shared(listen: Endpoint, addresses: list[str]) -> None:
    """Warn of another listener: on macOS, one on all addresses does not block one on a single address."""
    loopback = {4: "127.0.0.1", 6: "::1"}
    targets = [loopback[ip.version] if ip.is_unspecified else str(ip) for ip in map(ip_address, addresses)]
    with suppress(OSError):  # a refusal is the usual case
        if await tcp_listens(targets, listen.port):
            log.report(
                WARNING,
                "another process listens on the same port",
                listen=str(listen),
                consequence="the process with the more specific address gets the connections to that address",
                remedy="give each process its own port",
            )


def explain_failure(error: BaseException) -> str:
    """Return why a bind has failed. A port that is in use gets the same text on every system."""
    if getattr(error, "errno", None) == errno.EADDRINUSE:
        return "Address already in use"
    return str(getattr(error, "strerror", None) or error)


def is_free(address: Endpoint) -> bool:
    """Return whether no process listens at an IP address of this machine."""
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    problem = _bind_error(family, socket.SOCK_STREAM, 0, "", tuple(address))
    return problem is None or problem.errno not in IN_USE


def _bind_error(family: int, kind: int, protocol: int, _: str, address: Any) -> OSError | None:
    """Try to bind this address exclusively, and return the error, or None on success."""
    # On Windows other sockets may share a port unless it is bound exclusively. Elsewhere none can share an
    # address at which another socket listens, and with SO_REUSEADDR, which gRPC sets as well, connections
    # that linger do not block it.
    alone = getattr(socket, "SO_EXCLUSIVEADDRUSE", socket.SO_REUSEADDR)
    try:
        with socket.socket(family, kind, protocol) as trial:
            trial.setsockopt(socket.SOL_SOCKET, alone, 1)
            trial.bind(address)
    except OSError as problem:
        return problem
    return None
