"""Finds keys and signatures in a certificate chain that OpenSSL accepts and gRPC's BoringSSL does not.

It reads DER itself because the check must work without extras: it keeps a member on its old certificate when
an unusable one is rotated in. The dates are read here too, since ``ssl`` gives none for an authority.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from itertools import pairwise

# Algorithms are identified by the contents of their DER-encoded AlgorithmIdentifier, in hex.
_RSA = "06092a864886f70d0101"
_ECDSA = "06082a8648ce3d0403"
_CURVE = "06072a8648ce3d0201"
_SHA2 = "06096086480165030402"

KEYS = {
    _RSA + "01": "RSA",
    _CURVE + "06082a8648ce3d030107": "P-256",
    _CURVE + "06052b81040022": "P-384",
    _CURVE + "06052b81040023": "P-521",
    _CURVE + "06052b81040021": "P-224",
    "06032b6570": "Ed25519",
    "06032b6571": "Ed448",
    _RSA + "0a": "RSA-PSS",
    _CURVE + "06052b8104000a": "secp256k1",
    _CURVE + "06092b24030302080101": "brainpool",
    "06072a8648ce380401": "DSA",
}
"""The names of key types, by the beginning of their identifier."""
MEMBER_KEYS = ("RSA", "P-256", "P-384")
"""The key types with which gRPC completes a handshake."""
AUTHORITY_KEYS = (*MEMBER_KEYS, "P-521", "P-224", "Ed25519")
"""The key types whose signatures gRPC verifies."""

_SIGNATURES = (
    *(_RSA + digest for digest in ("05", "0b", "0c", "0d", "0e")),  # SHA-1 and SHA-2
    *(_ECDSA + digest for digest in ("01", "02", "03", "04")),  # SHA-2
    "06072a8648ce3d0401",  # ECDSA with SHA-1
    "06032b6570",  # Ed25519
)
_PSS_SALTS = {_SHA2 + "01": 32, _SHA2 + "02": 48, _SHA2 + "03": 64}
"""gRPC accepts PSS padding only with a salt as long as the digest."""


def find_unsupported(chain: Sequence[bytes]) -> tuple[str, str] | None:
    """Return the field of :class:`rapid.TLS` to blame and the problem, or None when gRPC accepts the chain.

    ``chain`` has the certificates in DER, from the member's to the trusted one, as OpenSSL verified them.
    """
    if (key := _key_type(chain[0])) not in MEMBER_KEYS:
        return (
            "certificate",
            f"has a kind of key that gRPC does not accept ({key}); use one of {', '.join(MEMBER_KEYS)}",
        )
    for certificate, issuer in pairwise(chain):
        if (key := _key_type(issuer)) not in AUTHORITY_KEYS:
            return "ca" if issuer is chain[-1] else "certificate", (
                f"has an authority with a kind of key that gRPC does not accept ({key}); use one of"
                f" {', '.join(AUTHORITY_KEYS)}"
            )
        if not _is_verifiable(certificate):
            return "certificate", (
                "has a signature that gRPC cannot verify; sign with SHA-256, SHA-384 or SHA-512, "
                "and give PSS padding a salt as long as the digest"
            )
    return None


def read_validity(certificate: bytes) -> tuple[float, float]:
    """Return the Unix times from which and until which a verified certificate in DER is valid."""
    start, end = map(_parse_time, _children(_signed_fields(certificate)[3]))
    return start, end


def _parse_time(value: bytes) -> float:
    text = value.decode()
    if len(text) == len("YYMMDDHHMMSSZ"):  # RFC 5280 has these years run from 1950 to 2049
        text = ("19" if text >= "50" else "20") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()


def _signed_fields(certificate: bytes) -> list[bytes]:
    """Return the serial number, signature algorithm, issuer, validity, subject, key, and what follows."""
    signed = _children(_children(certificate)[0])[0]
    # the version is absent in certificates of version 1
    return _children(signed)[1 if signed[0] == 0xA0 else 0 :]


def _key_type(certificate: bytes) -> str:
    key_info = _signed_fields(certificate)[5]
    algorithm = _children(key_info)[0].hex()
    return next((name for prefix, name in KEYS.items() if algorithm.startswith(prefix)), "unknown")


def _is_verifiable(certificate: bytes) -> bool:
    algorithm = _children(_children(certificate)[0])[1]
    if not algorithm.hex().startswith(_RSA + "0a"):
        return algorithm.hex().startswith(_SIGNATURES)
    parameters = _children(algorithm)[1].hex()
    # the digest is named twice: for the message, and for the mask
    return any(
        parameters.count(digest) == 2 and parameters.endswith(f"a2030201{salt:02x}")
        for digest, salt in _PSS_SALTS.items()
    )


def _children(der: bytes) -> list[bytes]:
    """Return the contents of each of the consecutive DER values."""
    values, at = [], 0
    while at < len(der):
        size, at = der[at + 1], at + 2
        if size > 0x80:
            length_size = size - 0x80
            size, at = int.from_bytes(der[at : at + length_size]), at + length_size
        values.append(der[at : at + size])
        at += size
    return values
