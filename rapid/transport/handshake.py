"""Explains failed TLS handshakes from the texts of gRPC's errors. Does not import the modules for TLS."""

from __future__ import annotations

import re

_UNVERIFIED = r"certificate_verify_failed(?:: (?P<why>[^:]+))?"
_ONLY_TLS = (
    "it closed the connection at once; perhaps it speaks only TLS, and needs a secret or a certificate"
)


def handshake_problem(details: str, *, secure: bool, secret: bool = False) -> str | None:
    """Explain why a connection failed; None when TLS was not the reason.

    gRPC has no error codes for this, only texts, and not even a text when the other end rejected the
    handshake. ``secret`` says whether this member's TLS is derived from a secret.
    """
    text = details.lower()
    if not secure:
        closed = "socket closed" in text
        return _ONLY_TLS if closed else None
    if "wrong_version_number" in text:
        return "TLS handshake failed: it does not speak TLS"
    if unverified := re.search(_UNVERIFIED, details, re.IGNORECASE):
        if secret:
            return "TLS handshake failed: the secrets differ, or it uses certificate files and no secret"
        why = f": {unverified['why'].strip()}" if unverified["why"] else ""
        return f"TLS handshake failed: its certificate is not valid under this member's ca{why}"
    if "hostname verification" in text or "peer name" in text:
        return "TLS handshake failed: its certificate does not name it"
    if "handshake" in text:
        return f"TLS handshake failed: {details}"
    if "socket closed" in text or "reset by peer" in text or "broken pipe" in text:
        cause = (
            "the secrets differ, and it does not accept this member's first one"
            if secret
            else "this member's certificate is not valid under its ca"
        )
        return f"it closed the connection during the TLS handshake; perhaps {cause}"
    return None
