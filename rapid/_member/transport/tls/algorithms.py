"""Finds what is unusual in a chain: OpenSSL has accepted it, but gRPC's BoringSSL may not.

These rules reject no certificate. They let an ordinary chain skip the handshake of :mod:`.trial`. When that
handshake fails, they name the likely cause, which gRPC does not.
"""

import re
from collections.abc import Iterator

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import SignatureAlgorithmOID

from rapid._member.transport.tls.bundle import UNREADABLE

MEMBER_KEYS = ("RSA", "P-256", "P-384")
AUTHORITY_KEYS = (*MEMBER_KEYS, "P-521", "Ed25519")
_DIGESTS = ("SHA256", "SHA384", "SHA512")
_SIGNATURES = {
    SignatureAlgorithmOID.ED25519,
    *(getattr(SignatureAlgorithmOID, f"{key}_WITH_{one}") for key in ("RSA", "ECDSA") for one in _DIGESTS),
}
_MAY_BE_CRITICAL = (x509.BasicConstraints, x509.ExtendedKeyUsage, x509.SubjectAlternativeName)


def list_doubts(certificate: x509.Certificate, *, is_member: bool, is_trusted: bool) -> Iterator[str]:
    """Yield each reason for which gRPC may reject this link of a chain, with its remedy."""
    if not is_trusted and certificate.signature_algorithm_oid not in _SIGNATURES:
        yield "a signature that gRPC may not verify; sign with SHA-256, and give PSS a salt of 32 bytes"
    try:
        key, extensions = _name_key(certificate), certificate.extensions
    except UNREADABLE as error:
        yield f"a key or an extension that is malformed or unknown ({error})"
        return
    if key not in (usual := MEMBER_KEYS if is_member else AUTHORITY_KEYS):
        yield f"a kind of key that gRPC may not accept ({key}); use one of {', '.join(usual)}"
    for extension in extensions:
        match extension.value:
            case x509.KeyUsage(digital_signature=may_sign):
                if is_member and not may_sign:
                    yield "no key usage digitalSignature, which gRPC requires; issue it with that"
            case x509.NameConstraints(permitted_subtrees=permitted, excluded_subtrees=excluded):
                if not all(isinstance(one, x509.DNSName) for one in (*(permitted or ()), *(excluded or ()))):
                    yield "name constraints on IP addresses or the like; remove those, or certify only names"
            case value if extension.critical and not isinstance(value, _MAY_BE_CRITICAL):
                yield f"a critical extension ({type(value).__name__}); make it non-critical"


def _name_key(certificate: x509.Certificate) -> str:
    key = certificate.public_key()
    name = key.curve.name if hasattr(key, "curve") else type(key).__name__.removesuffix("PublicKey")
    # an RSA-PSS key, or a curve that is spelled out, is read as the plain one
    plain = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    suffix = "" if plain in certificate.tbs_certificate_bytes else " with parameters"
    return re.sub(r"secp(\d+)r1", r"P-\1", name) + suffix
