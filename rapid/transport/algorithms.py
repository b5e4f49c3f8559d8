"""Finds keys and signatures in a certificate chain that OpenSSL accepts and gRPC's BoringSSL does not.

Needs ``cryptography``. Without this check, such a chain fails at its first handshake with a peer.
"""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import pairwise

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.utils import CryptographyDeprecationWarning
from cryptography.x509 import Certificate, InvalidVersion, load_pem_x509_certificate
from cryptography.x509.oid import PublicKeyAlgorithmOID

MEMBER_KEYS = ("RSA", "P-256", "P-384")
"""The key types with which gRPC completes a handshake."""
AUTHORITY_KEYS = (*MEMBER_KEYS, "P-521", "P-224", "Ed25519")
"""The key types whose signatures gRPC verifies."""

_KEYS = {
    PublicKeyAlgorithmOID.RSAES_PKCS1_v1_5: "RSA",
    PublicKeyAlgorithmOID.RSASSA_PSS: "RSA-PSS",
    PublicKeyAlgorithmOID.ED25519: "Ed25519",
    PublicKeyAlgorithmOID.ED448: "Ed448",
    PublicKeyAlgorithmOID.DSA: "DSA",
}
_PSS_DIGESTS = (hashes.SHA256, hashes.SHA384, hashes.SHA512)
_DIGESTS = (*_PSS_DIGESTS, hashes.SHA224, hashes.SHA1)
_UNREADABLE = (ValueError, UnsupportedAlgorithm, InvalidVersion, CryptographyDeprecationWarning)
"""cryptography is stricter than OpenSSL and gRPC, so a certificate that it rejects may well work."""
_PEM = rb"(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----"


def find_unsupported(ca: bytes, certificate: bytes) -> tuple[str, str] | None:
    """Return the field of :class:`rapid.TLS` to blame and the problem, or None when gRPC accepts the chain.

    The arguments are the contents of the files, which OpenSSL has verified.
    """
    with suppress(*_UNREADABLE):
        own = [load_pem_x509_certificate(pem) for pem in re.findall(_PEM, certificate)]
        return _check_chain(own, _load_authorities(ca)) if own else None
    return None


def _load_authorities(bundle: bytes) -> list[Certificate]:
    found = []
    for pem in re.findall(_PEM, bundle):
        with suppress(*_UNREADABLE):
            found.append(load_pem_x509_certificate(pem))
    return found


def _check_chain(own: list[Certificate], trusted: list[Certificate]) -> tuple[str, str] | None:
    chain = own[:1]
    if (key := _key_type(chain[0])) not in MEMBER_KEYS:
        return (
            "certificate",
            f"has a kind of key that gRPC does not accept ({key}); take one of {', '.join(MEMBER_KEYS)}",
        )
    # the files may hold other authorities too, whose keys do not matter
    while chain[-1] not in trusted:
        issuers = [one for one in trusted + own if one not in chain and _has_issued(one, chain[-1])]
        if not issuers:
            break
        chain.append(issuers[0])
    for signed, issuer in pairwise(chain):
        if (key := _key_type(issuer)) not in AUTHORITY_KEYS:
            return "ca" if issuer in trusted else "certificate", (
                f"has an authority with a kind of key that gRPC does not accept ({key}); "
                f"take one of {', '.join(AUTHORITY_KEYS)}"
            )
        if not _is_verifiable(signed, issuer):
            return "certificate", (
                "has a signature that gRPC cannot verify; sign with SHA-256, SHA-384 or SHA-512, "
                "and give PSS padding a salt as long as the digest"
            )
    return None


def _has_issued(issuer: Certificate, signed: Certificate) -> bool:
    """Check the signature, because during a rotation two authorities have one name."""
    with suppress(InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
        signed.verify_directly_issued_by(issuer)
        return True
    return False


def _key_type(certificate: Certificate) -> str:
    with suppress(UnsupportedAlgorithm):
        if isinstance(key := certificate.public_key(), ec.EllipticCurvePublicKey):
            name = re.sub(r"^secp(\d+)r1$", r"P-\1", key.curve.name)
            return "brainpool" if name.startswith("brainpool") else name
    return _KEYS.get(certificate.public_key_algorithm_oid, "unknown")


def _is_verifiable(signed: Certificate, issuer: Certificate) -> bool:
    digest, key = signed.signature_hash_algorithm, issuer.public_key()
    if not isinstance(signed.signature_algorithm_parameters, padding.PSS):
        return digest is None or isinstance(digest, _DIGESTS)  # Ed25519 has none
    if isinstance(digest, _PSS_DIGESTS) and isinstance(key, rsa.RSAPublicKey):
        # the only padding that gRPC accepts
        accepted = padding.PSS(padding.MGF1(digest), digest.digest_size)
        with suppress(InvalidSignature):
            key.verify(signed.signature, signed.tbs_certificate_bytes, accepted, digest)
            return True
    return False
