"""Finds keys, signatures and extensions in a chain that OpenSSL accepts and BoringSSL does not.

These rules reject no certificate. They let an ordinary chain skip the handshake of :mod:`.trial`. When that
handshake fails, they name the cause, which gRPC does not.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import pairwise

from rapid._member.transport.tls.der import Certificate, children, read_certificate, split

Doubt = tuple[str, str]
"""A reason why gRPC may reject a chain: the field of :class:`rapid.TLS` to blame, and the problem."""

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
"""The key types with which BoringSSL completes a handshake."""
AUTHORITY_KEYS = (*MEMBER_KEYS, "P-521", "P-224", "Ed25519")
"""The key types whose signatures BoringSSL verifies."""

_SIGNATURES = (
    *(_RSA + digest for digest in ("05", "0b", "0c", "0d", "0e")),  # SHA-1 and SHA-2
    *(_ECDSA + digest for digest in ("01", "02", "03", "04")),  # SHA-2
    "06072a8648ce3d0401",  # ECDSA with SHA-1
    "06032b6570",  # Ed25519
)
_PSS_SALTS = {_SHA2 + "01": 32, _SHA2 + "02": 48, _SHA2 + "03": 64}
"""BoringSSL accepts PSS padding only with a salt as long as the digest."""

_KEY_USAGE, _ALTERNATIVE_NAMES, _NAME_CONSTRAINTS = "551d0f", "551d11", "551d1e"
_NEVER_CRITICAL = {"551d1f": "CRL distribution points", "2b0601050507300105": "OCSP no check"}
_IP_ADDRESS = 0x87
"""The DER tag of an IP address among a certificate's names."""
_DIGITAL_SIGNATURE = b"\x80"
"""The bit for digitalSignature in a certificate's key usage."""


def list_doubts(chain: Sequence[bytes], trusted: Container[bytes]) -> Iterator[Doubt]:
    """Yield each reason for which gRPC may reject a chain.

    ``chain`` has the certificates in DER, from the member's to the trusted one, as OpenSSL verified them.
    ``trusted`` has those in the file ``ca``.
    """
    fields = {one: "ca" if one in trusted else "certificate" for one in chain} | {chain[0]: "certificate"}
    if (key := _key_type(chain[0])) not in MEMBER_KEYS:
        remedy = f"use one of {', '.join(MEMBER_KEYS)}"
        yield "certificate", f"has a kind of key that gRPC does not accept ({key}); {remedy}"
    usage = read_certificate(chain[0]).extensions.get(_KEY_USAGE)
    if usage and usage.content[1:2] < _DIGITAL_SIGNATURE:
        yield "certificate", "lacks the key usage digitalSignature, which gRPC requires; issue it with that"
    for certificate, issuer in pairwise(chain):
        if (key := _key_type(issuer)) not in AUTHORITY_KEYS:
            problem = f"has an authority with a kind of key that gRPC does not accept ({key})"
            yield fields[issuer], f"{problem}; use one of {', '.join(AUTHORITY_KEYS)}"
        if not _is_verifiable(certificate):
            whose = "a" if certificate is chain[0] else "an authority with a"
            remedy = (
                "sign with SHA-256, SHA-384 or SHA-512, and give PSS padding a salt as long as the digest"
            )
            yield fields[certificate], f"has {whose} signature that gRPC cannot verify; {remedy}"
        extensions = read_certificate(certificate).extensions
        for name, title in _NEVER_CRITICAL.items():
            if name in extensions and extensions[name].is_critical:
                problem = f"has a critical extension that gRPC rejects ({title}); make it non-critical"
                yield fields[certificate], problem
    has_address = False
    for link, field in ((read_certificate(one), fields[one]) for one in chain):
        subtrees = (one for kind in children(_content(link, _NAME_CONSTRAINTS)) for one in children(kind))
        if has_address and any(subtree[0] == _IP_ADDRESS for subtree in subtrees):
            problem = "has an authority with name constraints on IP addresses, which gRPC cannot verify"
            remedy = "use an authority without them, or issue the members' certificates for DNS names only"
            yield field, f"{problem}; {remedy}"
        has_address |= any(tag == _IP_ADDRESS for tag, _ in split(_content(link, _ALTERNATIVE_NAMES)))


def _content(certificate: Certificate, extension: str) -> bytes:
    return certificate.extensions[extension].content if extension in certificate.extensions else b""


def _key_type(certificate: bytes) -> str:
    algorithm = children(read_certificate(certificate).key)[0].hex()
    return next((name for prefix, name in KEYS.items() if algorithm.startswith(prefix)), "unknown")


def _is_verifiable(certificate: bytes) -> bool:
    algorithm = children(children(certificate)[0])[1]
    if not algorithm.hex().startswith(_RSA + "0a"):
        return algorithm.hex().startswith(_SIGNATURES)
    parameters = children(algorithm)[1].hex()
    # the digest is named twice: for the message, and for the mask
    return any(
        parameters.count(digest) == 2 and parameters.endswith(f"a2030201{salt:02x}")
        for digest, salt in _PSS_SALTS.items()
    )
