"""Turns the error texts of gRPC and of the system into reasons. gRPC has no codes for these errors."""

import errno
import os

from rapid._member.transport.handshake import REFUSED
from rapid.protocol.reasons import Cause, Reason

STOPPED = "it was stopped in good order"
"""The details of the gRPC status with which a durable member ends its streams at a planned stop."""
CLOSING = "it is closing"
"""The details of the gRPC status with which a member ends its streams otherwise."""
DISMISSED = "closed to make room for another joiner; the request stands"
"""The details of the gRPC status with which a seed ends the stream of a waiting joiner."""
TIMED_OUT = Reason("timed out")
BROKEN = Reason("the stream broke")

_SENT_BY_PEERS = {STOPPED: Cause.STOPPED, DISMISSED: Cause.DISMISSED}
"""These details are part of the wire format, so never reword them."""
_EXHAUSTION = (errno.EMFILE, errno.ENFILE, errno.EADDRNOTAVAIL, errno.ENOBUFS, errno.ENOMEM)
_PLAIN = {
    "keepalive": "timed out",
    "ping timeout": "timed out",
    "timed out": "timed out",
    "no route": "no route to host",
    "is unreachable": "no route to host",
    "reset by peer": "connection reset",
}
"""Short texts for gRPC's, which differ between its versions and name its internals."""


def read_details(details: str) -> Reason:
    """Return the reason that the details of a gRPC status give."""
    if "execute_batch" in details:
        return BROKEN  # when a write fails because the stream has ended, grpc.aio does not report the reason
    if "onnection refused" in details:
        return REFUSED
    if any(os.strerror(code) in details for code in _EXHAUSTION):
        return Reason(details, Cause.OUT_OF_RESOURCES)
    return Reason(details or "closed by the peer", _SENT_BY_PEERS.get(details))


def read_connection_failure(details: str) -> Reason:
    """Return the reason for a failed connection, with a short text if one fits."""
    reason, text = read_details(details), details.lower()
    if reason.causes or reason is BROKEN:
        return reason
    return next((Reason(plain) for sign, plain in _PLAIN.items() if sign in text), reason)
