"""Explains connections that end before a stream opens: by a difference in TLS, or for another cause."""

import asyncio
import re
from collections.abc import Sequence
from contextlib import closing
lazy import ssl

from rapid.protocol.reasons import Cause, Reason

HELLO_TIMEOUT = 1.0
"""Seconds for the connection that finds out whether a peer speaks TLS."""
CLOSED = Reason(
    "it closed the connection at once: it is at its limit of connections, is ending, or is a proxy with no"
    " process behind it",
    Cause.CLOSED,
)
CLOSED_UNEXPLAINED = Reason(f"{CLOSED}; or its TLS differs", Cause.CLOSED_UNEXPLAINED)
REFUSED = Reason("connection refused", Cause.CONNECTION_REFUSED)

_FAILED = "TLS handshake failed"
_REJECTED = "it closed the connection during the TLS handshake"
_ONLY_TLS = (
    "it closed the connection at once; perhaps it speaks only TLS, and needs a secret or a certificate"
)
_UNVERIFIED = r"certificate_verify_failed(?:: (?P<why>[^:]+))?"
_CLOSURES = (
    "socket closed",
    "reset by peer",
    "broken pipe",
    "handshake read",
    "handshake write",
    "end of tcp",
)
_TLS_RECORDS = (b"\x15\x03", b"\x16\x03")
"""The first bytes of an alert, and of a handshake."""


def is_tls_mismatch(reason: Reason) -> bool:
    """Return whether the reason for a failed connection shows a running peer whose secret or TLS differs."""
    return Cause.TLS in reason.causes


def is_closure(details: str) -> bool:
    """Return whether a gRPC error text says only that the peer has closed the connection."""
    return any(sign in details.lower() for sign in _CLOSURES)


def is_misnamed(details: str) -> bool:
    """Return whether gRPC says that the peer's certificate lacks the expected name."""
    return "hostname verification" in details.lower() or "peer name" in details.lower()


async def explain_closure(addresses: Sequence[str], port: int, *, secure: bool, secret: bool) -> Reason:
    """Explain a connection that the peer has closed at once, by beginning a handshake on a second one.

    A full server, a proxy without a process and a rejected handshake all look the same to gRPC.
    """
    try:
        async with asyncio.timeout(HELLO_TIMEOUT):
            answer = await _say_hello(addresses, port)
    except ConnectionRefusedError:  # the process ended while the first connection was opening
        return REFUSED
    except OSError, ImportError:  # also a timeout, or a Python without ssl
        return CLOSED_UNEXPLAINED
    if answer not in _TLS_RECORDS:
        return Reason(f"{_FAILED}: it does not speak TLS", Cause.TLS) if answer and secure else CLOSED
    if not secure:
        return Reason(_ONLY_TLS, Cause.TLS)
    if secret:
        return Reason(
            f"{_REJECTED}; perhaps the secrets differ, and it does not accept the caller's first secret",
            Cause.TLS,
        )
    return Reason(f"{_REJECTED}; perhaps this member's certificate is not valid under its ca", Cause.TLS)


async def _say_hello(addresses: Sequence[str], port: int) -> bytes:
    """Send the first message of TLS, and return the first bytes of the answer; none if the peer closes."""
    context, hello = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    context.check_hostname = False  # the handshake is never completed
    context.set_alpn_protocols(["h2"])
    try:
        context.wrap_bio(ssl.MemoryBIO(), hello).do_handshake()
    except ssl.SSLWantReadError:
        message = hello.read()
    refused = 0
    for address in addresses:
        try:
            reader, writer = await asyncio.open_connection(address, port)
            with closing(writer):
                writer.write(message)
                return await reader.readexactly(2)
        except (ConnectionError, EOFError) as error:
            refused += isinstance(error, ConnectionRefusedError)
    if 0 < refused == len(addresses):
        raise ConnectionRefusedError
    return b""


def handshake_problem(details: str, *, secure: bool, secret: bool = False) -> Reason | None:
    """Explain a handshake that this side has ended; None when TLS was not the reason.

    gRPC has no error codes for this, only texts. ``secret`` says whether this member's TLS is derived from a
    secret.
    """
    text = details.lower()
    if not secure:
        return None
    if "wrong_version_number" in text:
        return Reason(f"{_FAILED}: it does not speak TLS", Cause.TLS)
    if unverified := re.search(_UNVERIFIED, details, re.IGNORECASE):
        if secret:
            return Reason(
                f"{_FAILED}: the secrets differ, or it uses certificate files and no secret", Cause.TLS
            )
        return Reason(f"{_FAILED}: {_explain_unverified((unverified['why'] or '').strip())}", Cause.TLS)
    if is_misnamed(details):
        return Reason(f"{_FAILED}: its certificate does not name it", Cause.TLS)
    # a handshake also times out with a suspended process
    if "handshake" in text and ("ssl" in text or "tsi_" in text) and not is_closure(details):
        return Reason(f"{_FAILED}: {details}", Cause.TLS)
    return None


def _explain_unverified(why: str) -> str:
    """Explain why a peer's certificate chain was not verified. ``why`` is gRPC's reason, or empty."""
    invalid = "is not valid under this member's ca"
    if "name constraint" in why and "unsupported" in why:
        return f"gRPC cannot verify the name constraints of its authority, so its chain {invalid}: {why}"
    if "expired" in why or "not yet valid" in why:
        return f"its chain {invalid}: {why}; check the dates of its authorities too, and the clocks"
    if not why:
        return f"its certificate {invalid}, or an authority has expired or has IP name constraints"
    return f"its certificate {invalid}: {why}"
