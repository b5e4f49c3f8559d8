"""Asks one member for its status, without joining."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from enum import StrEnum
from functools import partial
from ipaddress import ip_address

from rapid._base.grpc_import import grpc
from rapid._member.transport.failures import read_connection_failure, read_details
from rapid._member.transport.grpc_options import call_channel_options
from rapid._member.transport.handshake import REFUSED, is_tls_mismatch
from rapid._member.transport.outbound_stream import (
    UnresolvedError,
    await_greeting,
    has_connected,
    resolve,
)
from rapid._member.transport.resolver import explain_delay, is_address
from rapid._member.transport.status_service import (
    LISTING,
    NOT_A_MEMBER,
    STATUS_METHOD,
    TOO_MANY,
    WITH_MEMBERS,
)
from rapid._member.transport.streams import ENDED
from rapid.protocol.reasons import Cause, Reason
lazy from rapid._member.transport.transport import Transport
lazy from rapid.overlay.member import Endpoint

RUNS = ", although its process runs: its interpreter is busy, or waits for a disk"
"""The suffix of the reason for a member that does not answer, but is neither suspended nor cut off."""
RETRY_PAUSE = 0.1
"""Seconds before a member that has too many requests is asked again."""


class Failure(StrEnum):
    """The ways in which a request for a member's status fails."""

    SILENT = "silent"
    REFUSED = "refused"
    """The host has refused the connection: no process listens there."""
    TLS = "tls"
    CLOSED = "closed"
    """The connection was accepted and closed, and nothing shows that TLS is the cause."""
    BUSY = "busy"
    DENIED = "denied"
    """The member does not list the members for this certificate."""
    INVALID = "invalid"


class NoStatus(Exception):
    """The error for a member that gave no status. The message is the human-readable reason."""

    def __init__(self, failure: Failure, reason: Reason) -> None:
        super().__init__(str(reason))
        self.failure, self.reason = failure, reason


async def ask_status(transport: Transport, peer: Endpoint, seconds: float, *, with_members: bool) -> bytes:
    """Return a member's status report as JSON, within ``seconds``. Call it on the transport's event loop.

    Raises :class:`NoStatus`. The transport needs its credentials, but need not listen.
    """
    frames: list[bytes] = []

    def take(frame: bytes) -> bool:
        frames.append(frame)
        return True

    await _request(transport, peer, seconds, (WITH_MEMBERS,) if with_members else (), take)
    return frames[0]


async def ask_listing(
    transport: Transport, peer: Endpoint, seconds: float, take: Callable[[bytes], bool]
) -> None:
    """Request a member's report and member list, and pass each frame to ``take`` until it returns True.

    Each frame may take ``seconds``. Raises :class:`NoStatus`.
    """
    await _request(transport, peer, seconds, (WITH_MEMBERS, LISTING), take)


async def _request(
    transport: Transport,
    peer: Endpoint,
    seconds: float,
    metadata: tuple[tuple[str, str], ...],
    take: Callable[[bytes], bool],
) -> None:
    def take_and_extend(frame: bytes) -> bool:
        if not timeout.expired():
            timeout.reschedule(asyncio.get_running_loop().time() + seconds)
        return take(frame)

    last = NoStatus(Failure.SILENT, explain_delay(seconds))
    try:
        async with asyncio.timeout(seconds) as timeout:
            addresses = await resolve(transport.resolver, peer.host, seconds)
            last = NoStatus(Failure.SILENT, Reason(f"no answer within {seconds:g} s"))
            explain_handshake = partial(transport.explain_handshake, addresses=addresses, port=peer.port)
            while True:
                channel = transport.dial(peer, addresses, call_channel_options(2 * seconds))
                try:
                    return await _ask(channel, seconds, metadata, take_and_extend, explain_handshake)
                except NoStatus as problem:
                    if problem.failure is Failure.REFUSED and _is_mapped_to_loopback(peer.host, addresses):
                        hint = f"{peer.host} resolves to {addresses[0]} here, so try the host's IP address"
                        raise NoStatus(Failure.REFUSED, Reason(f"{problem}; {hint}")) from None
                    if problem.failure is not Failure.BUSY:
                        raise
                    last = problem
                except TimeoutError, asyncio.CancelledError:
                    if last.failure is Failure.SILENT and has_connected(channel):
                        last = NoStatus(
                            Failure.SILENT, Reason(f"no answer within {seconds:g} s{RUNS}", Cause.BUSY)
                        )
                    raise
                finally:
                    await channel.close()
                await asyncio.sleep(RETRY_PAUSE)
    except TimeoutError:
        raise last from None
    except (OSError, UnicodeError) as error:
        reason = error.reason if isinstance(error, UnresolvedError) else Reason(str(error))
        raise NoStatus(Failure.SILENT, reason) from None


def _is_mapped_to_loopback(host: str, addresses: Sequence[str]) -> bool:
    """Return whether a name leads to loopback, as a host's own one does on Debian and Ubuntu."""
    is_name = not is_address(host) and host.lower() != "localhost"
    return is_name and all(ip_address(address).is_loopback for address in addresses)


async def _ask(
    channel: grpc.aio.Channel,
    seconds: float,
    metadata: tuple[tuple[str, str], ...],
    take: Callable[[bytes], bool],
    explain_handshake: Callable[[str], Awaitable[Reason | None]],
) -> None:
    call = channel.stream_stream(STATUS_METHOD)(metadata=metadata)
    try:
        if await await_greeting(call, seconds):
            while isinstance(frame := await call.read(), bytes):
                if take(frame):
                    return
            raise NoStatus(Failure.INVALID, Reason("it ended the request without a complete answer"))
    except ENDED:
        pass  # the status says why
    code, details = await call.code(), str(await call.details() or "")
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and details == TOO_MANY:
        raise NoStatus(Failure.BUSY, Reason(details))
    if code is grpc.StatusCode.PERMISSION_DENIED and details == NOT_A_MEMBER:
        raise NoStatus(Failure.DENIED, Reason(details))
    if code is not grpc.StatusCode.UNAVAILABLE:
        raise NoStatus(
            Failure.INVALID, Reason(f"it does not answer as a member does: {read_details(details)}")
        )
    if "refused" in details.lower():
        raise NoStatus(Failure.REFUSED, REFUSED)
    if "http1" in details or "parsing HTTP/2" in details:
        raise NoStatus(Failure.INVALID, Reason("it does not speak gRPC"))
    if problem := await explain_handshake(details):
        raise NoStatus(Failure.TLS if is_tls_mismatch(problem) else Failure.CLOSED, problem)
    raise NoStatus(Failure.SILENT, read_connection_failure(details))
